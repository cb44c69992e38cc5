"""A store for ``backed_by`` in a PostgreSQL database. It needs ``pip install 'dynacache[postgres]'``."""

import os
import weakref
from collections.abc import Sequence
from typing import Any, Final
from uuid import UUID

from dynacache.caching.io.sql import SqlStore
from dynacache.client.io.forks import register_at_fork
from dynacache.errors import InvalidRequest

try:
    import psycopg
    from psycopg.conninfo import conninfo_to_dict
    from psycopg.types.json import Json, Jsonb
except ModuleNotFoundError as missing:
    raise ModuleNotFoundError("PostgresStore needs psycopg 3: pip install 'dynacache[postgres]'") from missing

__all__ = ["PostgresStore"]

_DEFAULTS: Final = {"connect_timeout": 10, "tcp_user_timeout": 30_000, "keepalives_idle": 10}
"""Without these, a database that vanishes would hold up its callers for minutes."""
_REFUSALS: Final = ("22", "23", "44", "54", "P0", "42804", "428C9")
"""SQLSTATE prefixes: bad data, a constraint, a view's check, a size limit, a trigger's exception, a wrong type, a value
for a generated column."""
_REFUSES_BY_SOURCE: Final = {
    "ExecWithCheckOptions": True,  # row-level security has the SQLSTATE of a missing privilege
    "GetNewTransactionId": False,  # these counters run out for all rows
    "GetNewMultiXactId": False,
    "nextval_internal": False,
}
"""The exceptions, by the server's function that reports the error. Unlike the message, that is never translated."""
_CREATE_LOCK: Final = int.from_bytes(b"dynacach", "big")
_TYPES: Final = psycopg.postgres.types
_NUMBERS: Final = {_TYPES[name].oid for name in ("int2", "int4", "int8", "numeric", "float4", "float8")}
_JSON: Final = {_TYPES["json"].oid: Json, _TYPES["jsonb"].oid: Jsonb}
_JSON_ARRAYS: Final = {_TYPES[oid].array_oid: oid for oid in _JSON}

_connections: Final["weakref.WeakSet[psycopg.Connection[Any]]"] = weakref.WeakSet()


def _drop_inherited_sockets() -> None:
    """Otherwise a child would keep a dead parent's transaction open. Closing a connection would end it for both."""
    for connection in list(_connections):
        if not connection.closed:
            with open(os.devnull, "rb") as nothing:
                os.dup2(nothing.fileno(), connection.fileno(), inheritable=False)
    _connections.clear()


register_at_fork(after_in_child=_drop_inherited_sockets)


class PostgresStore(SqlStore):
    """A table in PostgreSQL. Threads can share it, and it reconnects after a restart of the database or a fork.

    :param conninfo: A connection string, such as ``postgresql://app@db/shop``.

    The other parameters are those of `dynacache.contrib.sqlite.SQLiteStore`. ``table`` can name a schema, as in
    ``shop.products``. A ``json`` or ``jsonb`` column holds its decoded value.
    """

    _MARK, _BLOB, _BEGIN = "%s", "BYTEA", "BEGIN"
    _LOCKING, _OVERRIDING, _UNREADABLE = " FOR NO KEY UPDATE", " OVERRIDING SYSTEM VALUE", psycopg.DataError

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
        self._key_type: int | None = None

    def _connect(self) -> "psycopg.Connection[Any]":
        connection = psycopg.connect(autocommit=True, **self._parameters)
        _connections.add(connection)
        return connection

    def _prepare(self, connection: Any) -> None:
        super()._prepare(connection)
        if self._key_type is None:
            cursor = connection.execute(f"SELECT {self._key_column} FROM {self._table} LIMIT 0", [])
            self._key_type = cursor.description[0].type_code

    def _key_of(self, key: Any) -> Any:
        """As in the cache, 7 and "7" are one key. PostgreSQL converts text to a column's type, but nothing to text."""
        is_text = isinstance(key, UUID) or (isinstance(key, int) and self._key_type not in _NUMBERS)
        return str(key) if is_text else super()._key_of(key)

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
            return _REFUSES_BY_SOURCE.get(error.diag.source_function or "", error.sqlstate.startswith(_REFUSALS))
        # The driver cannot encode a value.
        return isinstance(error, psycopg.DataError | psycopg.ProgrammingError | TypeError | ValueError | RecursionError)

    def _is_broken(self, connection: Any) -> bool:
        return bool(connection.broken)

    def _adapted(self, value: Any, type_code: Any = None) -> Any:
        if value is None or isinstance(value, Json | Jsonb):
            return value
        if type_code in _JSON:
            return _JSON[type_code](value)
        if type_code in _JSON_ARRAYS and isinstance(value, list):
            return [self._adapted(each, _JSON_ARRAYS[type_code]) for each in value]
        return Jsonb(value) if isinstance(value, dict) else value
