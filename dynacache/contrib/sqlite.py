"""A store for ``backed_by`` in a SQLite database."""

import os
import sqlite3
from collections.abc import Sequence
from typing import Any, Final
from uuid import UUID

from dynacache.contrib.sql import SqlStore
from dynacache.errors import InvalidRequest

__all__ = ["SQLiteStore"]

_LOCK_TIMEOUT_S: Final = 30.0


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
        connection = sqlite3.connect(self._path, _LOCK_TIMEOUT_S, isolation_level=None, check_same_thread=False)
        connection.execute("PRAGMA foreign_keys = ON")
        return connection

    def _quoted(self, name: object, separator: str = "\0") -> str:
        # SQLite takes an unknown name in double quotes for a string, and would return that as the column's value.
        super()._quoted(name)
        return "`" + str(name).replace("`", "``") + "`"

    def _is_refusal(self, error: Exception) -> bool:
        return isinstance(error, sqlite3.IntegrityError | sqlite3.DataError | sqlite3.ProgrammingError | OverflowError)

    def _adapted(self, value: Any) -> Any:
        return str(value) if isinstance(value, UUID) else value
