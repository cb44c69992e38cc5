"""A store for ``backed_by`` in a PostgreSQL database. It needs ``pip install 'dynacache[postgres]'``."""

from collections.abc import Sequence
from typing import Any, Final

from dynacache.contrib.sql import SqlStore
from dynacache.errors import InvalidRequest

try:
    import psycopg
    from psycopg.conninfo import conninfo_to_dict
    from psycopg.types.json import Jsonb
except ModuleNotFoundError as missing:
    raise ModuleNotFoundError("PostgresStore needs psycopg 3: pip install 'dynacache[postgres]'") from missing

__all__ = ["PostgresStore"]

_DEFAULTS: Final = {"connect_timeout": 10, "tcp_user_timeout": 30_000, "keepalives_idle": 10}
"""Without these, a database that vanishes would hold up its callers for minutes."""
_REFUSALS: Final = ("22", "23", "44", "54", "P0", "42804")
"""SQLSTATE prefixes: bad data, a constraint, a view's check, a size limit, a trigger's exception, a wrong type."""
_CREATE_LOCK: Final = int.from_bytes(b"dynacach", "big")


class PostgresStore(SqlStore):
    """A table in PostgreSQL. Threads can share it, and it reconnects after a restart of the database or a fork.

    :param conninfo: A connection string, such as ``postgresql://app@db/shop``.

    The other parameters are those of `dynacache.contrib.sqlite.SQLiteStore`. ``table`` can name a schema, as in
    ``shop.products``. A dict in a row is written as ``jsonb``.
    """

    _MARK, _BLOB, _BEGIN = "%s", "BYTEA", "BEGIN"

    def __init__(
        self,
        conninfo: str,
        table: str = "dynacache",
        *,
        key: str | None = None,
        columns: Sequence[str] = (),
        ordered: bool = True,
        connections: int = 8,
    ) -> None:
        try:
            self._parameters: dict[str, Any] = _DEFAULTS | conninfo_to_dict(conninfo)
        except (psycopg.Error, AttributeError, TypeError):  # the driver's message could show the password
            raise InvalidRequest("conninfo: expected a connection string such as postgresql://app@db/shop") from None
        super().__init__(table, key, columns, ordered, connections)

    def _connect(self) -> "psycopg.Connection[Any]":
        return psycopg.connect(autocommit=True, **self._parameters)

    def _quoted(self, name: object, separator: str = "\0") -> str:
        return super()._quoted(name, separator).replace("%", "%%")

    def _create(self, connection: Any, table: str, column: str) -> None:
        """Look first, because the role may not be allowed to create tables. Concurrent creations need a lock."""
        if connection.execute("SELECT to_regclass(%s)", [table.replace("%%", "%")]).fetchone()[0] is None:
            with connection.transaction():
                connection.execute("SELECT pg_advisory_xact_lock(%s)", [_CREATE_LOCK])
                super()._create(connection, table, column)

    def _is_refusal(self, error: Exception) -> bool:
        if isinstance(error, psycopg.Error) and error.sqlstate is not None:
            return error.sqlstate.startswith(_REFUSALS)
        return isinstance(error, psycopg.DataError | psycopg.ProgrammingError | TypeError)  # it cannot be encoded

    def _is_broken(self, connection: Any) -> bool:
        return bool(connection.broken)

    def _adapted(self, value: Any) -> Any:
        return Jsonb(value) if isinstance(value, dict) else value
