"""A store for ``backed_by`` in a SQLite database.

SQLite remembers a process's file locks in memory. A child that inherits an open connection takes them for its own, even
on new connections, and loses commits. So a connection lasts for one operation, and a fork waits for those under way.
"""

import contextlib
import os
import sqlite3
import threading
from collections.abc import Callable, Iterator, Sequence
from typing import Any, Final, TypeVar
from uuid import UUID

from dynacache.caching.io.sql import SqlStore
from dynacache.client.io.forks import register_at_fork
from dynacache.errors import InvalidRequest

__all__ = ["SQLiteStore"]

T = TypeVar("T")

_LOCK_TIMEOUT_S: Final = 30.0


class _ForkGate:
    """Keeps operations and forks apart."""

    def __init__(self) -> None:
        self._reset()
        register_at_fork(before=self._shut, after_in_parent=self._open, after_in_child=self._reset)

    @contextlib.contextmanager
    def operation(self) -> Iterator[None]:
        with self._changed:
            self._changed.wait_for(lambda: not self._forks)
            self._threads.append(thread := threading.get_ident())
        try:
            yield
        finally:
            with self._changed:
                if thread in self._threads:  # not in the child of a signal handler
                    self._threads.remove(thread)
                self._changed.notify_all()

    def _reset(self) -> None:
        self._changed, self._forks = threading.Condition(), 0
        self._threads: list[int] = []

    def _shut(self) -> None:
        with self._changed:
            self._forks += 1
            self._changed.wait_for(lambda: set(self._threads) <= {threading.get_ident()})

    def _open(self) -> None:
        with self._changed:
            self._forks -= 1
            self._changed.notify_all()


_GATE: Final = _ForkGate()


class SQLiteStore(SqlStore):
    """A table in a SQLite file. Threads and processes can share it.

    :param path: The database file.
    :param table: The table. Without ``key`` and ``columns`` it is created, and holds any value that the client can
        store without a serializer.
    :param key: The key column of a table of your own.
    :param columns: Its other columns. A row's value is a dict with exactly these.
    :param ordered: Keep the time of each key's last write in the table ``<table>_write_times``, which is created if
        necessary. It orders the write-behind queues of several processes.
    :param connections: The most connections of this process.
    """

    _MARK, _BLOB, _BEGIN = "?", "BLOB", "BEGIN IMMEDIATE"
    _UNREADABLE = sqlite3.OperationalError

    def __init__(
        self,
        path: str | os.PathLike[str],
        table: str = "dynacache",
        *,
        key: str | None = None,
        columns: Sequence[str] = (),
        ordered: bool = True,
        connections: int = 4,
    ) -> None:
        if os.fspath(path) in ("", ":memory:"):
            raise InvalidRequest("path: expected a file, because connections do not share an in-memory database")
        self._path = os.path.abspath(os.path.expanduser(path))
        super().__init__(table, key, columns, ordered, connections)

    def _connect(self) -> sqlite3.Connection:
        connection = sqlite3.connect(self._path, timeout=_LOCK_TIMEOUT_S, isolation_level=None, check_same_thread=False)
        connection.execute("PRAGMA foreign_keys = ON")
        return connection

    def _use(self, work: Callable[[Any], T]) -> T:
        with _GATE.operation():
            return super()._use(work)

    def _put_back(self, connection: Any) -> None:
        connection.close()

    def _quoted(self, name: object, separator: str = "\0") -> str:
        # SQLite takes an unknown name in double quotes for a string, and would return that as the column's value.
        super()._quoted(name)
        return "`" + str(name).replace("`", "``") + "`"

    def _is_refusal(self, error: Exception) -> bool:
        return isinstance(error, sqlite3.IntegrityError | sqlite3.DataError | sqlite3.ProgrammingError | OverflowError)

    def _adapted(self, value: Any, type_code: Any = None) -> Any:
        return str(value) if isinstance(value, UUID) else value
