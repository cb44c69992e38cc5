"""Reports the transactions of Django's connections to the client, for cached functions and the app ``Transactions``.

Statements are seen by an execute wrapper. Django has no signal for the start or end of a transaction, and ``on_commit``
drops a hook when a savepoint is rolled back. So four public methods of connections are wrapped, and so are those of
cursors that bypass the execute wrappers. Each wrapper passes on Django's result or error, and raises none of its own.
"""

import sys
import weakref
from collections.abc import Callable, Iterable
from functools import cache, partial
from typing import Any, Final

import attrs
from django.db import DEFAULT_DB_ALIAS, connections
from django.db.backends.base.base import BaseDatabaseWrapper
from django.db.backends.utils import CursorWrapper

from dynacache.caching.transactions.failures import FAILURES
from dynacache.caching.transactions.integrations import driver_statements
from dynacache.caching.transactions.integrations.commits import DriverTransaction, can_commit, settle
from dynacache.caching.transactions.integrations.hooks import guarded, wrap
from dynacache.caching.transactions.statements import WRITE, Control, Statement
from dynacache.caching.transactions.tracking import ADOPTERS, Transaction
from dynacache.client.io.memory.clock import real_s

_DIRECT_WRITES: Final = frozenset({"callproc", "copy_expert", "copy_from"})
"""The methods of a cursor that may write without passing the execute wrappers."""


@cache  # once for each process
def install() -> None:
    """Follow every connection, from now on."""
    for name in ("set_autocommit", "commit", "rollback", "close"):
        wrap(BaseDatabaseWrapper, name, partial(_through_tracker, name))
    wrap(CursorWrapper, "__getattr__", _cursor_attribute)
    _wrap_direct_writes(CursorWrapper)
    if not connections.settings[DEFAULT_DB_ALIAS]["AUTOCOMMIT"]:
        ADOPTERS.append(_before_connecting)
    for connection in connections.all(initialized_only=True):
        if connection.connection is not None:
            _Tracker.of(connection).join()


def _through_tracker(name: str, original: Callable[..., Any], connection: Any, /, *args: Any, **kwargs: Any) -> Any:
    return getattr(_Tracker.of(connection), name)(partial(original, connection, *args, **kwargs))


def _wrap_direct_writes(kind: type) -> None:
    for name in _DIRECT_WRITES.intersection(vars(kind)):
        wrap(kind, name, _direct_write)


def _direct_write(original: Callable[..., Any], cursor: Any, /, *args: Any, **kwargs: Any) -> Any:
    return _Tracker.of(cursor.db).run(WRITE, original, cursor, *args, **kwargs)


def _cursor_attribute(original: Callable[..., Any], cursor: Any, name: str) -> Any:
    found = original(cursor, name)
    return partial(_Tracker.of(cursor.db).run, WRITE, found) if name in _DIRECT_WRITES else found


def _before_connecting() -> Iterable[Transaction]:
    """Without ``AUTOCOMMIT``, a transaction begins before its connection. Other aliases may never be used at all."""
    connection = connections[DEFAULT_DB_ALIAS]
    return [_Tracker.of(connection).begin()] if connection.connection is None else []


@attrs.define(eq=False, slots=False, kw_only=True)
class _Transaction(DriverTransaction):
    connection: "weakref.ref[Any]"

    @property
    def driver(self) -> Any:
        return getattr(self.connection(), "connection", None)

    @property
    def is_open(self) -> bool:
        connection = self.connection()
        if self.has_ended or connection is None:
            return False
        # A TestCase never commits, so nothing would ever be cached in it.
        return not any(block._from_testcase for block in connection.atomic_blocks[:1])


class _Tracker:
    """Follows one connection. Each method with an ``original`` stands for Django's method of that name."""

    def __init__(self, connection: Any) -> None:
        self._connection = connection
        self._transaction: _Transaction | None = None

    @classmethod
    def of(cls, connection: Any) -> "_Tracker":
        for each in connection.execute_wrappers:
            if isinstance(each, cls):
                return each
        if debugging := getattr(sys.modules.get("django.db.backends.postgresql.base"), "CursorDebugWrapper", None):
            _wrap_direct_writes(debugging)
        tracker = cls(connection)
        connection.execute_wrappers.insert(0, tracker)  # `execute_wrapper` removes the last one when its block ends
        return tracker

    def __call__(self, execute: Callable[..., Any], text: object, *arguments: Any) -> Any:
        return self.run(self._classify(text) or WRITE, execute, text, *arguments)

    def run(self, statement: Statement, execute: Callable[..., Any], /, *args: Any, **kwargs: Any) -> Any:
        """Run a statement."""
        if self._transaction is None and statement.control is not Control.BEGIN:
            return execute(*args, **kwargs)
        self._before(statement)
        if statement.ends_transaction:
            commits = statement.control is Control.COMMIT
            return self._ending(partial(execute, *args, **kwargs), commits=commits)
        try:
            result = execute(*args, **kwargs)
        except BaseException:
            self._after_failure()
            raise
        if statement.control is not None:
            self._after_control(statement)
        return result

    def set_autocommit(self, original: Callable[[], Any]) -> Any:
        connection = self._connection
        had_autocommit = connection.autocommit
        transaction = self._transaction
        is_unused = transaction is not None and transaction.began_s is None and not transaction.changes.invalidations
        if is_unused and not connection.in_atomic_block:
            self._end(may_have_committed=False)  # first, because the on_commit hooks run within the call
        try:
            return original()
        finally:
            if connection.autocommit and not had_autocommit:
                self._end(may_have_committed=True)  # some databases commit here
            self.begin_if_due()

    def commit(self, original: Callable[[], Any]) -> Any:
        return original() if self._connection.in_atomic_block else self._ending(original, commits=True)

    def rollback(self, original: Callable[[], Any]) -> Any:
        return original() if self._connection.in_atomic_block else self._ending(original, commits=False)

    def close(self, original: Callable[[], Any]) -> Any:
        try:
            return original()
        finally:
            if not self._is_connected:
                self._end(may_have_committed=False)

    @property
    def _is_connected(self) -> bool:
        return self._connection.connection is not None and not self._connection.closed_in_transaction

    def in_transaction(self) -> bool:
        """Return whether Django or the driver says that a transaction is open."""
        return self._is_connected and bool(not self._connection.autocommit or can_commit(self._connection.connection))

    def begin(self) -> _Transaction:
        """Return the transaction, which may be a new one."""
        if self._transaction is None:
            self._transaction = _Transaction(clock=real_s, connection=weakref.ref(self._connection))
            self._transaction.enter()
        driver_statements.follow(self._transaction)
        return self._transaction

    @guarded
    def begin_if_due(self) -> None:
        """Without autocommit, or after ``COMMIT AND CHAIN``, one transaction follows another at once."""
        if self.in_transaction():
            self.begin()

    def join(self) -> None:
        """Follow a transaction that may be open already, and may have written."""
        self.begin_if_due()
        self._before(WRITE)

    def _ending(self, original: Callable[[], Any], *, commits: bool) -> Any:
        is_certain = commits and self._is_healthy()
        try:
            result = original()
        except BaseException:
            if not can_commit(self._connection.connection):  # else it goes on, as when SQLite is busy
                self._end(may_have_committed=commits)
            raise
        else:
            self._end(may_have_committed=commits, is_committed=bool(is_certain))
            return result
        finally:
            self.begin_if_due()

    @guarded
    def _classify(self, text: object) -> Statement:
        return driver_statements.statement_of(text, self._connection.connection)

    @guarded
    def _is_healthy(self) -> bool:
        return self._transaction is not None and not self._transaction.is_aborted

    @guarded
    def _before(self, statement: Statement) -> None:
        if self._transaction is not None:
            self._transaction.note_statement(statement)

    @guarded
    def _after_failure(self) -> None:
        if self._transaction is not None:
            self._transaction.note_failure()

    @guarded
    def _after_control(self, statement: Statement) -> None:
        if self._transaction is None:
            self.begin().note_statement(statement)
        else:
            settle(self._transaction.note_success(statement))

    @guarded
    def _end(self, *, may_have_committed: bool, is_committed: bool = False) -> None:
        FAILURES.note_end(self)
        transaction = self._transaction
        self._transaction = None
        if transaction is not None:
            transaction.is_committed = is_committed
            settle(transaction.end(may_have_committed=may_have_committed))
