"""Sees the writes and locks that an application sends through a PostgreSQL driver itself, such as a ``COPY``.

The drivers have no hook for that, so public methods are wrapped. Those of psycopg 2 are written in C, and cannot be.
"""

import sys
import weakref
from collections.abc import Callable
from functools import cache
from typing import Any, Final

from dynacache.caching.transactions.integrations.commits import DriverTransaction
from dynacache.caching.transactions.integrations.hooks import guarded, wrap
from dynacache.caching.transactions.statements import WRITE, Statement, classify

_by_driver: Final["weakref.WeakValueDictionary[int, DriverTransaction]"] = weakref.WeakValueDictionary()
"""The latest transaction of each driver's connection, by its id."""


def follow(transaction: DriverTransaction) -> None:
    """Report the statements on a transaction's connection to it."""
    if (driver := transaction.driver) is not None:
        _by_driver[id(driver)] = transaction
        kind: type = type(driver)
        _wrap_driver(kind)


def statement_of(query: Any, driver: Any) -> Statement:
    """Classify a query, which psycopg may have composed."""
    try:
        text = query if isinstance(query, str | bytes) else query.as_string(driver)
    except Exception:  # the driver reports what is wrong with it
        return WRITE
    return classify(text)


@cache
def _wrap_driver(kind: type) -> None:
    packages = {each.__module__.partition(".")[0] for each in kind.__mro__}
    if "psycopg" in packages:
        psycopg = sys.modules["psycopg"]
        for name in ("copy", "execute", "executemany", "stream"):
            wrap(psycopg.Cursor, name, _on_cursor)
        wrap(psycopg.AsyncCursor, "copy", _on_cursor)
    if "asyncpg" in packages:
        for name in ("copy_to_table", "copy_records_to_table"):
            wrap(sys.modules["asyncpg"].Connection, name, _on_copy)


def _on_cursor(original: Callable[..., Any], cursor: Any, /, *args: Any, **kwargs: Any) -> Any:
    _note(cursor.connection, args[0] if args else kwargs.get("query"))
    return original(cursor, *args, **kwargs)


def _on_copy(original: Callable[..., Any], driver: Any, /, *args: Any, **kwargs: Any) -> Any:
    _note(driver, "COPY")
    return original(driver, *args, **kwargs)


def _note(driver: Any, query: object) -> None:
    """The library may have reported the same statement already, which does no harm."""
    transaction = _by_driver.get(id(driver))
    if transaction is not None and transaction.in_transaction():
        _note_in(transaction, driver, query)


@guarded
def _note_in(transaction: DriverTransaction, driver: Any, query: object) -> None:
    if (statement := statement_of(query, driver)).locks:
        transaction.note_driver_statement(statement)
