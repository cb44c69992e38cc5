"""Keeps uncommitted rows of SQLAlchemy out of the cache, if the application has not turned tracking on.

A result is not stored if its loader ran a statement in a transaction that has written. A transaction that both first
writes and ends within the loader does not count: what the loader does with it is part of the result.

It only listens to statements, so loaders that run none are not affected, and nothing is held or repeated. A transaction
that wrote before `listen` was called is not known. SQLAlchemy is looked up in `sys.modules`, and never imported.
"""

import sys
import weakref
from contextvars import ContextVar
from typing import Any, Final

import attrs

from dynacache.caching.transactions.changes import tick
from dynacache.caching.transactions.sqlalchemy_connections import is_autocommit
from dynacache.caching.transactions.statements import classify
from dynacache.caching.transactions.tracking import FINDERS

_EVENTS: Final = ("do_execute", "do_executemany", "do_execute_no_params")
"""These are a dialect's. Listening to any event of an engine would slow down each of its connections."""

_first_writes: Final["weakref.WeakKeyDictionary[Any, int]"] = weakref.WeakKeyDictionary()
"""The tick of each transaction's first write."""
_listened_to: Final[set[type]] = set()


@attrs.define(eq=False)
class UncommittedReads:
    """The transactions with writes in which one loader has run statements."""

    _began_at: int = attrs.field(factory=tick)
    _first_writes: dict[Any, int] = attrs.field(factory=dict)

    def add(self, transaction: Any, written_at: int) -> None:
        """Note a transaction, and forget those that no longer count: a task that the loader starts may never end."""
        if transaction not in self._first_writes:
            for each, at in list(self._first_writes.items()):
                if not self._counts(each, at):
                    self._first_writes.pop(each, None)
            self._first_writes[transaction] = written_at

    def transaction(self) -> int:
        """Return a tick that identifies a transaction whose writes the result may outlive, or 0 if there is none."""
        found = list(self._first_writes.items())  # a thread that the loader started may still add to them
        return next((at for each, at in found if self._counts(each, at)), 0)

    def _counts(self, transaction: Any, written_at: int) -> bool:
        return bool(transaction.is_active) or written_at < self._began_at


OF_LOADERS: Final[ContextVar[tuple[UncommittedReads, ...]]] = ContextVar("dynacache.uncommitted_reads", default=())
"""Those of each running loader. Its child tasks and worker threads add to them too."""


def listen() -> bool:
    """Start to listen, if SQLAlchemy 2 is in use without tracking. Return whether that is so."""
    sqlalchemy: Any = sys.modules.get("sqlalchemy")
    engine = getattr(sqlalchemy, "Engine", None)  # earlier releases do not export it
    if FINDERS or not isinstance(engine, type):
        return False
    if engine not in _listened_to:
        _listened_to.add(engine)
        for name in _EVENTS:
            sqlalchemy.event.listen(engine, name, _before_statement)
    return True


def _before_statement(cursor: object, text: str, *others: Any) -> None:
    """It must return None, or SQLAlchemy would take the statement as executed."""
    context = others[-1]
    if FINDERS or context is None:
        return
    connection = context.root_connection
    transaction = connection.get_transaction()
    if transaction is None:
        return
    statement = classify(text)
    if statement.ends_transaction:
        _first_writes.pop(transaction, None)
    elif statement.writes and transaction not in _first_writes and not is_autocommit(connection):
        _first_writes[transaction] = tick()
    if (loaders := OF_LOADERS.get()) and (written_at := _first_writes.get(transaction)):
        for reads in loaders:
            reads.add(transaction, written_at)
