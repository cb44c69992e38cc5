"""Savepoints that are set at a loader's own first statement in a transaction, however it found its session.

A rollback to one must undo only the loader's own statements. So it is set again after each flush, which may hold the
caller's changes, and given up once another thread or task has run a statement. The error is then not hidden.
"""

from collections.abc import Callable, Hashable, Sequence
from contextvars import ContextVar
from functools import partial
from typing import Any, Final, TypeVar

import attrs
from sqlalchemy.engine import Connection
from sqlalchemy.util import greenlet_spawn

from dynacache.caching.io.callers import current_caller
from dynacache.caching.transactions.changes import tick
from dynacache.caching.transactions.integrations.commits import has_aborted
from dynacache.caching.transactions.integrations.sqlalchemy_transactions.ownership import among
from dynacache.caching.transactions.integrations.sqlalchemy_transactions.registry import (
    OfConnection,
    OfSession,
    user_of,
)
from dynacache.caching.transactions.savepoints.base import NAME_PREFIX, Savepoint, new_name
from dynacache.caching.transactions.savepoints.for_sqlalchemy import WITH_SAVEPOINTS
from dynacache.caching.transactions.sqlalchemy_connections import is_connected
from dynacache.caching.transactions.statements import Control, Statement
from dynacache.caching.transactions.tracking import Transaction, current, in_effect
from dynacache.client.steps import Invoke, Steps, within

T = TypeVar("T")

_enclosing: Final["ContextVar[tuple[LoaderSavepoints, ...]]"] = ContextVar("dynacache.savepoints", default=())
_running: Final["set[LoaderSavepoints]"] = set()


@attrs.define(eq=False)
class _Use:
    """One loader's use of one transaction."""

    transaction: OfConnection
    connection: Connection
    user: OfSession | None
    name: str = ""
    is_shared: bool = False
    """Another thread or task has run a statement since the loader's first."""
    is_in_child: bool = False
    """The last statement came from a thread or task that the loader has started, and that may outlive it."""

    @property
    def has_savepoint(self) -> bool:
        """Whether it exists, and neither a savepoint of the application nor another caller's work depends on it."""
        if self.is_shared or self.transaction.has_ended or not is_connected(self.connection):
            return False
        for each in reversed(self.transaction.savepoints):
            if each.name == self.name or not each.name.startswith(NAME_PREFIX):
                return each.name == self.name
        return False

    @property
    def needs_savepoint(self) -> bool:
        if self.is_shared or self.has_savepoint or self.transaction.is_aborted:
            return False
        # SQLite's driver begins a transaction at the first write. Before that, the release of a savepoint would commit.
        has_begun = getattr(self.transaction.driver, "in_transaction", True) is not False
        return has_begun and self.connection.dialect.name in WITH_SAVEPOINTS

    def note_own(self, statement: Statement, *, is_in_child: bool) -> bool:
        """Note a statement of the loader, and return whether to `set` the savepoint first."""
        self.is_in_child = is_in_child
        if is_in_child and statement.locks:  # it writes or locks, and its task may rely on that
            self.name = ""
            return False
        return statement.control is None and self.needs_savepoint

    def set(self) -> None:
        self.name = new_name()
        self.connection.dialect.do_savepoint(self.connection, self.name)

    def release(self) -> None:
        if self.has_savepoint and not self.is_in_child:
            self.connection.dialect.do_release_savepoint(self.connection, self.name)

    def restore(self, loader_began_at: int) -> bool:
        session = None if self.user is None or self.user.has_ended else self.user.session()
        if session is not None and not session.is_active:  # a flush has failed
            return False
        if self.transaction.has_ended or (self.is_in_child and not self.transaction.has_failed):
            return True
        if self.has_savepoint:
            self.connection.dialect.do_rollback_to_savepoint(self.connection, self.name)
            self.release()
        if is_connected(self.connection):
            return not self.transaction.is_aborted
        began_at = min(self.transaction.created_at, (self.user or self.transaction).created_at)
        if self.is_shared or began_at < loader_began_at:
            return False
        (session or self.connection).rollback()  # the transaction held nothing of the caller's
        return True


@attrs.define(eq=False)
class LoaderSavepoints(Savepoint):
    """Protects every transaction of SQLAlchemy that one loader uses."""

    _objects: Sequence[Any]
    _in_task: bool
    began_at: int = attrs.field(factory=tick)
    caller: Hashable = attrs.field(factory=current_caller)
    uses: dict[OfConnection, _Use] = attrs.field(factory=dict)
    has_lost_work: bool = False
    """The loader has rolled back what its caller had done."""

    def begin(self) -> Steps[None]:
        """Do not wait for a statement in the transactions of the call's arguments: it may be on the driver's cursor."""
        _running.add(self)
        try:
            for each in in_effect(among(self._objects)):
                if isinstance(each, OfConnection) and (connection := each.connection()) is not None:
                    yield from self._set_early(_Use(each, connection, user_of(connection)))
        except BaseException:
            self._end()
            raise

    def _set_early(self, use: _Use) -> Steps[None]:
        transaction = use.transaction
        is_taken = any(transaction in other.uses for other in _running.difference(_own()))
        may_send = (self._in_task or not transaction.is_async) and is_connected(use.connection) and not is_taken
        if may_send and transaction.began_s is not None and use.needs_savepoint:
            self.uses[transaction] = use
            yield self._step(use, use.set)

    def around(self, loader: Steps[T]) -> Steps[T]:
        """Run a loader, so that its statements are known as its own."""
        try:
            return (yield from within(_enclosing, self, loader))
        except GeneratorExit:
            _running.discard(self)
            raise

    def release(self) -> Steps[None]:
        """Keep what the loader has done."""
        try:
            for use in list(self.uses.values()):
                yield self._step(use, use.release)
        finally:
            self._end()

    def restore(self, error: BaseException) -> Steps[bool]:
        """Undo a failed loader. Return whether the caller can still commit all that it had done before."""
        is_restored = not self.has_lost_work
        try:
            for use in list(self.uses.values()):
                is_restored &= yield self._step(use, partial(use.restore, self.began_at))
        finally:
            self._end()
        # A statement on the driver's own cursor is not reported, so it may have failed without a savepoint.
        known = in_effect([*current(), *among(self._objects)])
        return is_restored and not any(isinstance(each, OfConnection) and has_aborted(each.driver) for each in known)

    def _end(self) -> None:
        _running.discard(self)
        self.uses = {}

    def _step(self, use: _Use, method: Callable[[], Any]) -> Invoke:
        return Invoke(partial(greenlet_spawn, method) if use.transaction.is_async and self._in_task else method)


def of_loader(objects: Sequence[Any], in_task: bool) -> Savepoint:
    """Return the savepoints of a loader that is about to run."""
    return LoaderSavepoints(object(), objects, in_task)


def _own() -> list[LoaderSavepoints]:
    return [each for each in _enclosing.get() if each in _running]


def before_statement(
    transaction: OfConnection, connection: Connection, statement: Statement
) -> list[Callable[[], None]]:
    """Note a statement, and return the functions that set the savepoints which it needs, outermost first."""
    if not _running or statement.savepoint.startswith(NAME_PREFIX):
        return []
    own = _own()
    for other in _running.difference(own):
        if (use := other.uses.get(transaction)) is not None:
            use.is_shared = True
    if statement.control is Control.ROLLBACK_TO:
        note_undone(max((at for name, at in transaction.savepoints if name == statement.savepoint), default=0))
    due = []
    for loader in own:
        use = loader.uses.setdefault(transaction, _Use(transaction, connection, user_of(connection)))
        if use.note_own(statement, is_in_child=loader.caller != current_caller()):
            due.append(use.set)
    return due


def note_flush(session: OfSession) -> None:
    """Keep a flush from being undone."""
    for loader in _own():
        for transaction in session.connections:
            if (use := loader.uses.get(transaction)) is not None:
                use.name = ""


def note_end(transaction: Transaction) -> None:
    """Note the end of the transaction of a session or connection."""
    if not transaction.is_committed:
        note_undone(transaction.created_at)


def note_undone(since: int) -> None:
    """Note a rollback of everything since a tick."""
    for loader in _own():
        loader.has_lost_work |= since < loader.began_at
