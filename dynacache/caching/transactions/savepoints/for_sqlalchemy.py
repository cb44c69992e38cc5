"""Savepoints for the sessions and connections of SQLAlchemy.

``Session.begin_nested`` would flush objects that the caller has not finished, and its rollback would discard changes.
So the savepoints are set on the session's connections, and set again after each flush. A rollback to one therefore
never undoes a flush, and the session's objects stay as they are.
"""

import sys
from collections.abc import Callable, Iterator, Sequence
from functools import partial
from typing import Any, Final

import attrs

from dynacache.caching.transactions.savepoints.base import Savepoint, new_name
from dynacache.caching.transactions.sqlalchemy_connections import is_autocommit
from dynacache.client.steps import Invoke, Steps

WITH_SAVEPOINTS: Final = {"cockroachdb", "mariadb", "mssql", "mysql", "oracle", "postgresql", "sqlite"}
TRACKERS: Final[list[Callable[[Sequence[Any], bool], Savepoint]]] = []
"""With ``track_transactions``: what protects a loader's sessions, given its objects and whether it is in a task."""


def find(objects: Sequence[Any], *, in_task: bool) -> Iterator[Savepoint]:
    """Yield a savepoint for each session and connection among some objects, and for Flask-SQLAlchemy's session."""
    if TRACKERS:
        yield from (protect([*objects, *_flask_sessions()], in_task) for protect in TRACKERS)
        return
    for resource, async_form in resources_in([*objects, *_flask_sessions()]):
        if async_form is None or in_task:
            kind = _OfConnection if hasattr(resource, "dialect") else _OfSession
            yield kind(resource, async_form)


def resources_in(objects: Sequence[Any]) -> Iterator[tuple[Any, Any]]:
    """Yield each session and connection among some objects: its synchronous form, and its async one or None."""
    if "sqlalchemy" not in sys.modules:
        return
    scoped = _classes("sqlalchemy.orm", "scoped_session") + _classes("sqlalchemy.ext.asyncio", "async_scoped_session")
    plain = _classes("sqlalchemy.orm", "Session") + _classes("sqlalchemy.engine", "Connection")
    for given in objects:
        each = given() if issubclass(type(given), scoped) else given
        if issubclass(type(each), plain):
            yield each, None
        elif issubclass(type(each), _classes("sqlalchemy.ext.asyncio", "AsyncSession")):
            yield each.sync_session, each
        elif issubclass(type(each), _classes("sqlalchemy.ext.asyncio", "AsyncConnection")) and each.sync_connection:
            yield each.sync_connection, each


def _classes(module: str, name: str) -> tuple[type, ...]:
    found = getattr(sys.modules.get(module), name, None)
    return () if found is None else (found,)


def _flask_sessions() -> list[Any]:
    flask = sys.modules.get("flask")
    if "flask_sqlalchemy" not in sys.modules or flask is None or not flask.has_app_context():
        return []
    extension = flask.current_app.extensions.get("sqlalchemy")
    holder = extension if hasattr(extension, "session") else getattr(extension, "db", None)  # before release 3
    return [getattr(holder, "session", None)]


def _takes_savepoints(connection: Any) -> bool:
    if connection.dialect.name not in WITH_SAVEPOINTS or is_autocommit(connection):
        return False
    # SQLite's driver begins a transaction at the first write. Before that, the release of a savepoint would commit.
    return getattr(connection.connection.driver_connection, "in_transaction", True) is not False


@attrs.define(eq=False)
class _OfSqlAlchemy(Savepoint):
    """Runs the synchronous methods of its subclass, in a greenlet if the resource is async."""

    _async_form: Any
    _names: dict[Any, str] = attrs.field(factory=dict, init=False)
    """The latest savepoint of each connection."""
    _root: Any = attrs.field(default=None, init=False)
    """The caller's transaction, if it has one."""

    def begin(self) -> Steps[None]:
        self._root = self.resource.get_transaction()
        yield self._step(self._begin)

    def release(self) -> Steps[None]:
        yield self._step(self._release)

    def restore(self, error: BaseException) -> Steps[bool]:
        is_restored: bool = yield self._step(self._restore)
        return is_restored

    def _step(self, method: Callable[[], Any]) -> Invoke:
        return Invoke(method if self._async_form is None else partial(self._async_form.run_sync, lambda _: method()))

    def _set(self, connection: Any) -> None:
        self._names.pop(connection, None)
        if _takes_savepoints(connection):
            name = new_name()
            connection.dialect.do_savepoint(connection, name)
            self._names[connection] = name

    def _roll_back(self) -> None:
        for connection, name in self._names.items():
            connection.dialect.do_rollback_to_savepoint(connection, name)

    def _release_all(self) -> None:
        for connection, name in self._names.items():
            connection.dialect.do_release_savepoint(connection, name)

    def _begin(self) -> None:
        raise NotImplementedError

    def _release(self) -> None:
        raise NotImplementedError

    def _restore(self) -> bool:
        raise NotImplementedError


class _OfConnection(_OfSqlAlchemy):
    def _begin(self) -> None:
        if self._root is not None:
            self._set(self.resource)

    def _release(self) -> None:
        if self.resource.get_transaction() is self._root:
            self._release_all()

    def _restore(self) -> bool:
        if self._root is None:
            self.resource.rollback()
            return True
        if self.resource.get_transaction() is not self._root or self.resource.invalidated:
            return False
        self._roll_back()
        self._release_all()
        return True


@attrs.define(eq=False)
class _OfSession(_OfSqlAlchemy):
    _nested: Any = attrs.field(default=None, init=False)
    """The caller's own savepoint, if it has one."""
    _has_moved: bool = attrs.field(default=False, init=False)
    """A savepoint has been set again. Releasing it could remove that of an enclosing load, so it is left."""
    _has_failed_flush: bool = attrs.field(default=False, init=False)

    def _listeners(self) -> dict[str, Callable[..., None]]:
        return {
            "after_begin": self._on_connection,
            "after_commit": self._on_commit,
            "after_soft_rollback": self._on_rollback,
            "after_transaction_end": self._on_end,
        }

    def _begin(self) -> None:
        self._nested = self.resource.get_nested_transaction()
        if self.resource.is_active:
            self._set_all()
        for name, listener in self._listeners().items():
            sys.modules["sqlalchemy.event"].listen(self.resource, name, listener)

    def _stop_listening(self) -> None:
        for name, listener in self._listeners().items():
            sys.modules["sqlalchemy.event"].remove(self.resource, name, listener)

    def _set_all(self) -> None:
        for connection in self._connections():
            self._set(connection)

    def _on_connection(self, session: Any, transaction: Any, connection: Any) -> None:
        if transaction.parent is None or transaction is self._nested:
            self._has_moved |= connection in self._names
            self._set(connection)

    def _on_commit(self, session: Any) -> None:
        if session.get_nested_transaction() is None:
            self._root = None  # the caller's changes are safe

    def _on_rollback(self, session: Any, transaction: Any) -> None:
        self._has_failed_flush |= transaction.parent is not None and not transaction.nested

    def _on_end(self, session: Any, transaction: Any) -> None:
        """Follow the end of a flush, of a savepoint or of the whole transaction."""
        if transaction.parent is None or transaction is self._nested:
            self._names.clear()
            self._nested = session.get_nested_transaction()
        is_in_place = session.is_active and session.get_nested_transaction() is self._nested
        if transaction.parent is not None and is_in_place:
            self._has_moved = True
            self._set_all()

    def _release(self) -> None:
        self._stop_listening()
        is_in_place = self.resource.is_active and self.resource.get_nested_transaction() is self._nested
        if is_in_place and not self._has_moved:
            self._release_all()

    def _restore(self) -> bool:
        self._stop_listening()
        session = self.resource
        if self._has_failed_flush or not session.is_active or session.get_nested_transaction() is not self._nested:
            return False
        if self._root is not None and session.get_transaction() is not self._root:  # the loader has rolled it back
            return False
        try:
            self._roll_back()
            if not self._has_moved:
                self._release_all()
            is_lost = any(connection.invalidated for connection in self._connections())
        except Exception:
            is_lost = True
        if is_lost and self._root is None:  # the transaction holds nothing of the caller's
            session.rollback()
            return True
        return not is_lost

    def _connections(self) -> set[Any]:
        root = self.resource.get_transaction()
        return set() if root is None else {connection for connection, *_ in root._connections.values()}
