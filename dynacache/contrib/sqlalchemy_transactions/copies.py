"""Counts PostgreSQL's ``COPY`` as a write. SQLAlchemy has no interface for it, so applications call the driver."""

import sys
import weakref
from collections.abc import Callable
from typing import Any, Final

from dynacache.client.patterns.transactions.statements import WRITE
from dynacache.contrib.hooks import guarded, wrap
from dynacache.contrib.sqlalchemy_transactions import savepoints
from dynacache.contrib.sqlalchemy_transactions.registry import OfConnection

_METHODS: Final = {
    "psycopg": [("Cursor", "copy"), ("AsyncCursor", "copy")],
    "asyncpg": [("Connection", "copy_to_table"), ("Connection", "copy_records_to_table")],
}
"""By driver. The cursors of psycopg 2 are written in C, and cannot be wrapped."""

_by_driver: Final["weakref.WeakValueDictionary[int, OfConnection]"] = weakref.WeakValueDictionary()
"""The latest transaction of each driver's connection, by its id."""


def follow(transaction: OfConnection, driver_name: str) -> None:
    """Report the copies on a transaction's connection to it."""
    if driver_name in _METHODS:
        _by_driver[id(transaction.driver)] = transaction
        for kind, name in _METHODS[driver_name]:
            wrap(getattr(sys.modules[driver_name], kind), name, _copy)


def _copy(original: Callable[..., Any], cursor_or_driver: Any, /, *args: Any, **kwargs: Any) -> Any:
    _note_copy(cursor_or_driver)
    return original(cursor_or_driver, *args, **kwargs)


@guarded
def _note_copy(cursor_or_driver: Any) -> None:
    transaction = _by_driver.get(id(getattr(cursor_or_driver, "connection", cursor_or_driver)))
    if transaction is not None and transaction.is_open and (connection := transaction.connection()) is not None:
        savepoints.before_statement(transaction, connection, WRITE)  # none can be set outside SQLAlchemy's greenlet
        transaction.note_statement(WRITE)
