"""Commands about the connection."""

import re
from collections import deque
from collections.abc import Sequence
from typing import Final, NamedTuple

from dynacache.common.namespaces.names import check_name
from dynacache.core.redis import native
from dynacache.core.redis.arguments import integer, one_of, syntax_error, wrong_count
from dynacache.core.redis.client import Caller, Client
from dynacache.core.redis.mapping import DATABASES, namespace_of_database
from dynacache.core.redis.plans import Steps
from dynacache.core.redis.replies import OK, CommandError, Reply, Text, shown
from dynacache.core.redis.table import NO_KEYS, Group
from dynacache.errors import PermissionDenied

command = Group("Connection", NO_KEYS)

SENTINELS_NEED_PASSWORD: Final = "Sentinels need the password too, and most clients have a separate setting for it."

_LABEL: Final = re.compile(rb"[!-~]{0,256}")
_ALWAYS_ALLOWED: Final = "no_auth immediate subscribed"


def parse_database(client: Caller, database: bytes) -> str:
    """Return the namespace of a database number."""
    if client.is_cluster:
        if database != b"0":
            raise CommandError("ERR the cluster port has only database 0")
        return client.namespace
    number = integer(database)
    if not 0 <= number < DATABASES:
        raise CommandError("ERR DB index is out of range")
    return namespace_of_database(number, client.database_zero)


def _parse_namespace(client: Caller, database: bytes) -> str:
    """Return the namespace that a database number or a name selects."""
    if database[:1].isalpha() and not client.is_cluster:
        return check_name(database.decode(errors="replace"))
    return parse_database(client, database)


@command(
    "SELECT", 2, "in_program other_keys", note="Takes 0 to 15, or the name of a namespace that starts with a letter."
)
def _select(client: Caller, database: bytes) -> str:
    client.select(_parse_namespace(client, database))
    return OK


@command("PING", -1, "subscribed in_program", note="`LOADING` whenever `/readyz` fails.")
def _ping(client: Caller, message: bytes | None = None, *extra: bytes) -> Reply:
    if extra:
        raise wrong_count("ping")
    if isinstance(client, Client):
        is_subscribed = bool(client.channels or client.patterns)
        if is_subscribed and client.protocol == 2:
            return [b"pong", message or b""]
        reason = client.shared.host.unavailable()
        if reason is not None:
            raise CommandError(reason)
    return "PONG" if message is None else message


@command("ECHO", 2, "in_program")
def _echo(_: Caller, message: bytes) -> bytes:
    return message


@command("QUIT", -1, _ALWAYS_ALLOWED)
def _quit(client: Client, *_: bytes) -> Steps[str]:
    yield native.barrier()
    client.is_closing = True
    return OK


@command("RESET", 1, _ALWAYS_ALLOWED)
def _reset(client: Client) -> Steps[str]:
    yield native.barrier()
    host = client.shared.host
    if not client.is_cluster:
        client.select(client.database_zero)
    client.transaction = None
    client.watched = {}
    client.protocol = 2
    client.labels.pop("name", None)
    client.forget_channels()
    client.stop_tracking()
    host.unsubscribe(client)
    client.is_authenticated = host.authenticate(client, None)
    return "RESET"


def _log_in(client: Client, password: bytes) -> None:
    """Authenticate a connection.

    Like Redis, close it if it loses the right to one of its channels. Watched keys are checked by ``EXEC``.
    """
    host = client.shared.host
    if client.tracking is not None:  # the new credential may not cover the cached keys
        client.tracking.invalidate_all()
    if not host.authenticate(client, password):
        raise CommandError("WRONGPASS invalid username-password pair or user is disabled.")
    client.is_authenticated = True
    try:
        host.authorize_listening(client, list(client.channels), list(client.patterns))
    except PermissionDenied:
        client.forget_channels()
        client.is_closing = True
        raise CommandError("NOPERM the new credential does not cover this connection's subscriptions") from None


@command(
    "AUTH", -2, "no_auth no_multi", note="The password is a token or the cluster secret. The user name is ignored."
)
def _auth(client: Client, *credentials: bytes) -> Steps[str]:
    yield native.barrier()
    *user, password = credentials
    if len(user) > 1:
        raise syntax_error()
    if not user and client.shared.host.is_open():
        raise CommandError(
            "ERR AUTH <password> called without any password configured for the default user. Are you sure your"
            " configuration is correct?"
        )
    _log_in(client, password)
    return OK


class _HelloOptions(NamedTuple):
    password: bytes | None
    name: bytes | None


def _hello_options(rest: Sequence[bytes]) -> _HelloOptions:
    password = None
    name = None
    words = deque(rest)
    while words:
        option = words.popleft()
        if option.upper() == b"AUTH" and len(words) >= 2:
            words.popleft()  # the user name is ignored
            password = words.popleft()
        elif option.upper() == b"SETNAME" and words:
            name = words.popleft()
        else:
            raise CommandError(f"ERR Syntax error in HELLO option '{shown(option)}'")
    return _HelloOptions(password, name)


@command("HELLO", -1, "no_auth no_multi")
def _hello(client: Client, version: bytes | None = None, *rest: bytes) -> Steps[dict[bytes, Reply]]:
    yield native.barrier()
    protocol = client.protocol
    if version is not None:
        protocol = integer(version, "ERR Protocol version is not an integer or out of range")
        if protocol not in (2, 3):
            raise CommandError("NOPROTO unsupported protocol version")
    password, name = _hello_options(rest)
    if password is not None:
        _log_in(client, password)
    if not client.is_authenticated:
        raise CommandError(
            "NOAUTH HELLO must be called with the client already authenticated, or with AUTH."
            f" {SENTINELS_NEED_PASSWORD}"
        )
    if name is not None:
        _set_label(client, name, label="name")
    client.protocol = protocol
    return {
        b"server": b"redis",
        b"version": client.shared.reported_version.encode(),
        b"proto": protocol,
        b"id": client.id,
        b"mode": b"cluster" if client.is_cluster else b"standalone",
        b"role": b"master",
        b"modules": [],
    }


@command("CLIENT|SETNAME", 3, label="name")
def _set_label(client: Client, text: bytes, *, label: str) -> str:
    if not _LABEL.fullmatch(text):
        raise CommandError("ERR Client names cannot contain spaces, newlines or special characters.")
    client.labels[label] = text.decode()
    return OK


@command("CLIENT|SETINFO", 4)
def _setinfo(client: Client, label: bytes, text: bytes) -> str:
    label = one_of(label, b"LIB-NAME", b"LIB-VER")
    return _set_label(client, text, label=label.decode().lower())


@command("CLIENT|GETNAME", 2)
def _getname(client: Client) -> bytes | None:
    name = client.labels.get("name")
    return name.encode() if name else None


@command("CLIENT|ID", 2)
def _client_id(client: Client) -> int:
    return client.id


def _describe(client: Client) -> str:
    """Return a connection's line in ``CLIENT LIST``."""
    idle_s, command_count = client.shared.usage(client)
    fields = {
        "id": client.id,
        "addr": client.address,
        "name": "",
        "idle": idle_s,
        "db": client.namespace if client.namespace.isdigit() else 0,
        "namespace": client.namespace,
        "sub": len(client.channels) - client.shard_count,
        "psub": len(client.patterns),
        "ssub": client.shard_count,
        "multi": -1 if client.transaction is None else len(client.transaction.commands),
        "user": client.user,
        "resp": client.protocol,
        **client.labels,
        "tot-cmds": command_count,
    }
    return " ".join(f"{name}={value}" for name, value in fields.items()) + "\n"


@command("CLIENT|INFO", 2, note="Fewer fields.")
def _client_info(client: Client) -> Text:
    return Text(_describe(client))


@command("CLIENT|LIST", 2, note="This node's connections of the same user, without filters.")
def _client_list(client: Client) -> Text:
    others = client.shared.clients.values()
    return Text("".join(_describe(other) for other in others if other.token_id == client.token_id))


@command("ACL|WHOAMI", 2, note="The name of the token, or `default`.")
def _whoami(client: Client) -> bytes:
    return client.user.encode()
