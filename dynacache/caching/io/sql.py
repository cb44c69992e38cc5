"""What the SQLite and PostgreSQL stores share: the statements, the order of writes, and a small connection pool.

In a row that exists, only the columns that differ from what a load returns are written. Python cannot tell some values
apart, such as JSON's null and SQL's, or a month and 30 days, and they must survive a change of another column.

A second table holds the time of each key's last write, including deletes. It is updated in the same transaction, so a
change that waited in a write-behind queue is skipped if another process has written a later one.
"""

import contextlib
import itertools
import os
import threading
from collections.abc import Callable, Iterator, Mapping, Sequence
from types import TracebackType
from typing import Any, ClassVar, Final, Self, TypeVar

from dynacache.caching.backing.stores import Change, RowRefused
from dynacache.caching.results.builtin_types import encode_exact
from dynacache.common.encoding.values import decode_value, listed
from dynacache.errors import InvalidRequest

__all__ = ["SqlStore"]

T = TypeVar("T")

_KEYS_PER_QUERY: Final = 500


class SqlStore:
    """A `dynacache.Store` for one table. A subclass supplies the driver."""

    _MARK: ClassVar[str]
    """The driver's parameter placeholder."""
    _BLOB: ClassVar[str]
    _BEGIN: ClassVar[str]
    _LOCKING: ClassVar[str] = ""
    """Makes a SELECT lock its rows."""
    _OVERRIDING: ClassVar[str] = ""
    """Lets an INSERT set an identity column."""
    _UNREADABLE: ClassVar[type[Exception]]
    """What the driver raises for a stored value that Python cannot hold."""

    def __init__(self, table: str, key: str | None, columns: Sequence[str], ordered: bool, connections: int) -> None:
        self._columns = listed("columns", columns)
        if (key is None) != (not self._columns) or key in self._columns:
            raise InvalidRequest("for a table of your own, give its key column as key= and the others as columns=")
        if type(connections) is not int or connections < 1:
            raise InvalidRequest(f"connections: got {connections!r:.80}, expected a whole number, 1 or more")
        self._key = key
        rows, key_column = self._quoted(table, "."), self._quoted(key or "key")
        names, mark = [self._quoted(name) for name in self._columns or ["value"]], self._MARK
        self._table, self._key_column, self._names = rows, key_column, names
        self._select = f"SELECT {', '.join(names)}, {key_column} FROM {rows} WHERE {key_column}"
        self._delete = f"DELETE FROM {rows} WHERE {key_column} = {mark}"
        self._upsert = (
            f"INSERT INTO {rows} ({key_column}, {', '.join(names)}){self._OVERRIDING}"
            f" VALUES {self._marks(len(names) + 1)}"
            f" ON CONFLICT ({key_column}) DO UPDATE SET {', '.join(f'{name} = excluded.{name}' for name in names)}"
        )
        self._times = self._quoted(f"{table}_write_times", ".") if ordered else None
        self._unmade = {} if key else {rows: f"value {self._BLOB}"}
        """The tables that may have to be created, with their second column."""
        self._connections = connections
        self._process = 0
        self._idle: list[Any] = []
        self._inherited: list[Any] = []
        self._has_times = False
        self._start_pool()

    def load(self, key: Any, /) -> Any:
        """Return a row's value, or None if there is no such row."""

        def select(connection: Any) -> Any:
            return connection.execute(f"{self._select} = {self._MARK}", [self._key_of(key)]).fetchall()

        rows = self._use(select)
        if not rows:
            return None
        if self._columns:
            _check_spelling([rows[0][-1]], [key])
            return dict(zip(self._columns, rows[0][:-1], strict=True))
        return decode_value(rows[0][0][0], rows[0][0][1:])

    def write(self, changes: Sequence[Change[Any, Any]], /) -> None:
        """Apply changes in one transaction. Raises RowRefused if the database refuses one, or the driver's error."""
        in_order = sorted(changes, key=lambda change: str(change.key))  # so that two transactions cannot deadlock

        def transact(connection: Any) -> None:
            if self._times is not None and not self._has_times:
                self._create(connection, self._times, "time_ns BIGINT")
                self._has_times = True
            connection.execute(self._BEGIN)
            try:
                self._apply(connection, in_order)
                connection.execute("COMMIT")
            except Exception as error:
                if not isinstance(error, RowRefused | InvalidRequest | UnicodeError) and not self._is_refusal(error):
                    raise
                connection.rollback()
                raise RowRefused(str(error)) from error

        self._use(transact)

    def close(self) -> None:
        """Close the idle connections. The store opens new ones if it is used again."""
        self._start_pool()
        with contextlib.suppress(IndexError):
            while True:
                self._idle.pop().close()

    def __enter__(self) -> Self:
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, traceback: TracebackType | None
    ) -> None:
        self.close()

    def _connect(self) -> Any:
        """Return a new connection in autocommit mode."""
        raise NotImplementedError

    def _is_refusal(self, error: Exception) -> bool:
        """Return whether an error is about the rows, and not about the database."""
        raise NotImplementedError

    def _is_broken(self, connection: Any) -> bool:
        return False

    def _put_back(self, connection: Any) -> None:
        self._idle.append(connection)

    def _adapted(self, value: Any, type_code: Any = None) -> Any:
        """Return a value as the driver takes it for a column of some type."""
        return value

    def _prepare(self, connection: Any) -> None:
        """Do what must precede the first use of the table."""
        for table, column in self._unmade.items():
            self._create(connection, table, column)
        self._unmade = {}

    def _create(self, connection: Any, table: str, column: str) -> None:
        connection.execute(f"CREATE TABLE IF NOT EXISTS {table} (key TEXT PRIMARY KEY, {column} NOT NULL)", [])

    def _quoted(self, name: object, separator: str = "\0") -> str:
        if not isinstance(name, str) or not name or "\0" in name:
            raise InvalidRequest(f"got {name!r:.80}, expected the name of a table or column")
        return ".".join('"' + part.replace('"', '""') + '"' for part in name.split(separator))

    def _key_of(self, key: Any) -> Any:
        return self._adapted(key) if self._columns else str(key)

    def _marks(self, count: int) -> str:
        return f"({', '.join([self._MARK] * count)})"

    def _fields(self, value: Any) -> list[Any]:
        if not isinstance(value, Mapping) or value.keys() != set(self._columns):
            shown = list(value) if isinstance(value, Mapping) else type(value).__name__
            raise RowRefused(f"got {shown!s:.200}, expected a dict with the columns {self._columns}")
        return [value[name] for name in self._columns]

    def _apply(self, connection: Any, changes: Sequence[Change[Any, Any]]) -> None:
        cursor = connection.cursor()
        if self._times is not None:
            times = self._record_times(cursor, changes)
            changes = [each for each in changes if not each.deferred or times[str(each.key)] == each.time_ns]
        if deleted := [[self._key_of(each.key)] for each in changes if each.value is None]:
            self._check_keys(cursor, [key for (key,) in deleted])
            cursor.executemany(self._delete, deleted)
        written = [each for each in changes if each.value is not None]
        if self._columns:
            for some in _chunks(written):
                self._write_rows(cursor, some)
        elif written:
            encoded = [(str(each.key), *encode_exact(each.value)) for each in written]
            cursor.executemany(self._upsert, [[key, bytes([flags]) + payload] for key, flags, payload in encoded])

    def _write_rows(self, cursor: Any, changes: Sequence[Change[Any, Any]]) -> None:
        """Write to a table of the application's."""
        keys = [self._key_of(each.key) for each in changes]
        cursor.execute(f"{self._select} IN {self._marks(len(keys))} ORDER BY {self._key_column}{self._LOCKING}", keys)
        types = [column[1] for column in cursor.description]
        try:
            stored = {str(row[-1]): row for row in cursor.fetchall()}
        except self._UNREADABLE:
            if len(changes) > 1:
                for change in changes:
                    self._write_rows(cursor, [change])
                return
            stored = {}
        _check_spelling(list(stored), keys)
        statements = []
        for key, change in zip(keys, changes, strict=True):
            fields, old = self._fields(change.value), stored.get(str(key))
            places = [at for at, field in enumerate(fields) if old is None or repr(field) != repr(old[at])]
            values = [self._adapted(fields[at], types[at]) for at in places]
            if old is None:
                statements.append((self._upsert, [key, *values]))
            elif places:
                assigned = ", ".join(f"{self._names[at]} = {self._MARK}" for at in places)
                update = f"UPDATE {self._table} SET {assigned} WHERE {self._key_column} = {self._MARK}"
                statements.append((update, [*values, key]))
        for statement, run in itertools.groupby(statements, key=lambda each: each[0]):
            cursor.executemany(statement, [parameters for _, parameters in run])
        self._check_keys(cursor, [key for key in keys if str(key) not in stored])

    def _check_keys(self, cursor: Any, keys: Sequence[Any]) -> None:
        column = self._key_column
        for some in _chunks(keys if self._columns else ()):
            cursor.execute(f"SELECT {column} FROM {self._table} WHERE {column} IN {self._marks(len(some))}", some)
            _check_spelling([key for (key,) in cursor.fetchall()], some)

    def _record_times(self, cursor: Any, changes: Sequence[Change[Any, Any]]) -> dict[str, int]:
        """Return the time of each deferred key's latest write. A direct write is the latest whatever its clock says."""
        mark = self._MARK
        cursor.executemany(
            f"INSERT INTO {self._times} AS known (key, time_ns) VALUES ({mark}, {mark}) ON CONFLICT (key) DO UPDATE SET"
            f" time_ns = CASE WHEN known.time_ns < excluded.time_ns THEN excluded.time_ns"
            f" ELSE known.time_ns + {mark} END",
            [[str(each.key), each.time_ns, int(not each.deferred)] for each in changes],
        )
        keys, times = [str(each.key) for each in changes if each.deferred], dict[str, int]()
        for some in _chunks(keys):
            cursor.execute(f"SELECT key, time_ns FROM {self._times} WHERE key IN {self._marks(len(some))}", some)
            times.update(cursor.fetchall())
        return times

    def _start_pool(self) -> None:
        if self._process != os.getpid():
            self._inherited += self._idle  # the parent process still uses them, so they must not be closed
            self._idle, self._slots = [], threading.Semaphore(self._connections)
            self._process = os.getpid()

    def _use(self, work: Callable[[Any], T]) -> T:
        """Do work on a pooled connection. If the database has closed that, as in a restart, take the next."""
        self._start_pool()
        with self._slots:
            while True:
                try:
                    connection, is_new = self._idle.pop(), False
                except IndexError:
                    connection, is_new = self._connect(), True
                try:
                    self._prepare(connection)
                    result = work(connection)
                except RowRefused:
                    self._put_back(connection)
                    raise
                except BaseException as error:
                    is_stale = not is_new and isinstance(error, Exception) and self._is_broken(connection)
                    connection.close()
                    if not is_stale:
                        raise
                else:
                    self._put_back(connection)
                    return result


def _chunks(items: Sequence[T]) -> Iterator[Sequence[T]]:
    return (items[start : start + _KEYS_PER_QUERY] for start in range(0, len(items), _KEYS_PER_QUERY))


def _check_spelling(stored: Sequence[Any], given: Sequence[Any]) -> None:
    """Refuse a key that finds a row with another key, as "07" finds 7. The cache would hold that row twice."""
    if others := set(map(str, stored)).difference(map(str, given)):
        raise InvalidRequest(f"the database spells this row's key {min(others)!r:.80}; use exactly that key")
