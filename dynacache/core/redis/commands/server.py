"""Commands about the node and its databases."""

from functools import cache
from typing import Final

from dynacache.common.namespaces import notifications
from dynacache.common.wire.messages import COMMAND, INVALIDATE
from dynacache.common.wire.patterns import compile_pattern
from dynacache.common.wire.requests import build
from dynacache.core.observability.slow_log import SlowRequest
from dynacache.core.redis import native
from dynacache.core.redis.arguments import integer, one_of, syntax_error
from dynacache.core.redis.client import Caller, Client
from dynacache.core.redis.descriptions import describe, families, named_keys
from dynacache.core.redis.mapping import DATABASES, namespace_of_database
from dynacache.core.redis.plans import Ask, Steps
from dynacache.core.redis.replies import OK, CommandError, Encoded, Reply, Text, encode, shown
from dynacache.core.redis.statistics import command_statistics
from dynacache.core.redis.table import COMMANDS, NO_KEYS, WRITE, Group

command = Group("Server", NO_KEYS)

_WHOLE_NAMESPACE: Final = ord("f")
"""The scope of an INVALIDATE that flushes a namespace."""
_PATTERNS_LIMIT: Final = 64
_NOTIFY: Final = "notify-keyspace-events"
_NOTIFY_REFUSED: Final = f"ERR CONFIG SET failed (possibly related to argument '{_NOTIFY}')"


@command("FLUSHDB", -1, WRITE, note="Invalidates the namespace. Memory is freed in the background.")
@command(
    "FLUSHALL",
    -1,
    WRITE,
    all_databases=True,
    note="Flushes databases 0 to 15 and the selected namespace, but no other. On the cluster port, like `FLUSHDB`.",
)
def _flush(client: Client, mode: bytes = b"SYNC", *extra: bytes, all_databases: bool = False) -> Steps[str]:
    if extra:
        raise syntax_error()
    one_of(mode, b"SYNC", b"ASYNC")
    namespaces = [client.namespace]
    if all_databases and not client.is_cluster:
        namespaces += [namespace_of_database(number, client.database_zero) for number in range(DATABASES)]
    requests = [
        build(INVALIDATE, scope=_WHOLE_NAMESPACE, namespace=namespace.encode(), strict=True)
        for namespace in dict.fromkeys(namespaces)
    ]
    yield Ask(requests, lambda *_: None)
    return OK


@command(
    "INFO",
    -1,
    note="The main fields, for this node. `keyspace` estimates the replicas that it holds, or on the cluster port the"
    " keys of its slots.",
)
def _info(client: Client, *sections: bytes) -> Text:
    wanted = {section.lower() for section in sections}
    wants_all = not wanted or wanted & {b"all", b"default", b"everything"}
    host = client.shared.host
    information = host.information(client.namespace)
    if wanted & {b"all", b"everything", b"commandstats"}:
        _add_refusals(client, information.setdefault("Commandstats", {}))
    else:
        information.pop("Commandstats", None)
    if client.is_cluster:
        information["Server"] |= {"redis_mode": "cluster", "tcp_port": host.slot_map().own.port}
        information["Cluster"]["cluster_enabled"] = 1
    if wants_all or b"keyspace" in wanted:
        information["Keyspace"] = host.own_keyspace() if client.is_cluster else host.keyspace(client.namespace)
    parts = [
        _info_section(name, fields)
        for name, fields in information.items()
        if wants_all or name.lower().encode() in wanted
    ]
    return Text("\r\n".join(parts))


def _add_refusals(client: Client, fields: dict[str, object]) -> None:
    """A token learns nothing of other clients. Exporters read fields by position, so all of Redis's come first."""
    for tally in client.shared.host.refused_commands():
        name = f"cmdstat_{tally.last.command.lower()}"
        calls = fields.get(name, command_statistics(tally.total))
        last_client = "" if client.token_id else f",last_client={tally.last.address}"
        fields[name] = f"{calls},rejected_calls={tally.total},failed_calls=0{last_client}"


def _info_section(name: str, fields: dict[str, object]) -> str:
    lines = [f"{field}:{value}\r\n" for field, value in fields.items()]
    return f"# {name}\r\n" + "".join(lines)


@command("CONFIG|GET", -3, note="The few parameters that clients ask for.")
def _config_get(client: Client, *patterns: bytes) -> dict[bytes, bytes]:
    parameters = client.shared.host.settings(client.namespace)
    if client.is_cluster:
        parameters["port"] = client.shared.host.slot_map().own.port
        parameters |= {"databases": 1, "cluster-enabled": "yes", "cluster-require-full-coverage": "no"}
    settings = {name.encode(): str(value).encode() for name, value in parameters.items()}
    matchers = [compile_pattern(pattern.lower()) for pattern in patterns[:_PATTERNS_LIMIT] if pattern]
    return {name: value for name, value in settings.items() if any(matches(name) for matches in matchers)}


@command(
    "CONFIG|SET", -4, note=f"Only [`{_NOTIFY}`](../guides/pubsub.md#keyspace-notifications), for the whole cluster."
)
def _config_set(client: Client, *words: bytes) -> Steps[str]:
    if len(words) % 2:
        raise syntax_error()
    for name in words[::2]:
        if name.lower() != _NOTIFY.encode():
            raise CommandError(f"ERR CONFIG SET of '{shown(name)}' is not supported; only {_NOTIFY} can be set")
    _, value, *repeated = words
    if repeated:
        raise CommandError(f"{_NOTIFY_REFUSED} - duplicate parameter")
    flags = value.decode(errors="replace")
    if not notifications.are_flags(flags):
        raise CommandError(f"{_NOTIFY_REFUSED} - Invalid event class character. Use '{notifications.FLAGS}'.")
    notifications.refuse_unsent(flags)
    arguments = {
        "name": notifications.notifying_namespace(client.namespace),
        "options": {notifications.SETTING: notifications.normalized(flags)},
    }
    yield Ask([build(COMMAND, name="namespace_set", arguments=arguments)], lambda _: None)
    return OK


@command("SLOWLOG|GET", -2, note="This node's [slow requests](../guides/inspecting.md#slow-requests).")
def _slowlog_get(client: Client, count: bytes = b"10", *extra: bytes) -> list[Reply]:
    if extra:
        raise syntax_error()
    wanted = integer(count)
    if wanted < -1:
        raise CommandError("ERR count should be greater than or equal to -1")
    entries = client.shared.host.slow_requests(client)
    return [_slowlog_row(entry) for entry in (entries if wanted == -1 else entries[:wanted])]


def _slowlog_row(entry: SlowRequest) -> list[Reply]:
    sender = entry.sender
    time_s = entry.time_ms // 1000
    words = list(entry.shown_words)
    return [entry.id, time_s, entry.duration_us, words, sender.address.encode(), sender.name.encode()]


@command("SLOWLOG|LEN", 2)
def _slowlog_len(client: Client) -> int:
    return len(client.shared.host.slow_requests(client))


@command("SLOWLOG|RESET", 2, note="Needs the role `admin`.")
def _slowlog_reset(client: Client) -> str:
    client.shared.host.clear_slow_log(client)
    return OK


@command("TIME", 1, "in_program")
def _time(client: Caller) -> list[bytes]:
    seconds, milliseconds = divmod(client.now_ms(), 1000)
    return [b"%d" % seconds, b"%d" % (milliseconds * 1000)]


@command("ROLE", 1, note="Every node is a master.")
def _role(_: Client) -> list[Reply]:
    return [b"master", 0, []]


@command(
    "WAIT",
    3,
    note="Returns at once how many further nodes the write level waits for: with three replicas, 1 at `quorum` and 2 at"
    " `all`.",
)
def _wait(client: Client, replicas: bytes, timeout_ms: bytes) -> Steps[int]:
    integer(replicas)  # checked but unused
    if integer(timeout_ms, "ERR timeout is not an integer or out of range") < 0:
        raise CommandError("ERR timeout is negative")
    yield native.barrier()
    return client.shared.host.replicas(client.namespace) - 1


@command("COMMAND", 1)
@command(
    "COMMAND|INFO",
    -2,
    note="Without ACL categories. Only commands that take a number of keys have key specifications.",
)
def _command_info(client: Client, *names: bytes) -> Reply:
    if not names:
        return _describe_all(client.protocol)
    rows = families()
    return [describe(name, rows) for name in map(bytes.lower, names)]


@cache
def _describe_all(protocol: int) -> Encoded:
    """Return the reply to ``COMMAND``, which a cluster client asks for whenever it starts."""
    rows = families()
    return Encoded(encode([describe(name, rows) for name in rows], protocol))


@command("COMMAND|GETKEYS", -3)
def _command_getkeys(_: Client, *words: bytes) -> list[bytes]:
    return named_keys(words)


@command("COMMAND|COUNT", 2)
def _command_count(_: Client) -> int:
    return len(families())


@command("COMMAND|LIST", 2, note="Without filters.")
def _command_list(_: Client) -> list[bytes]:
    names = list(families())
    names += [name.lower() for name, row in COMMANDS.items() if row.words > 1]
    return names


@command("COMMAND|DOCS", -2, note="The group, and the note from this table as the summary.")
def _command_docs(_: Client, *names: bytes) -> dict[bytes, Reply]:
    rows = families()
    wanted = map(bytes.lower, names) if names else rows
    docs: dict[bytes, Reply] = {}
    for name in wanted:
        if name in rows:
            row = rows[name][0]
            docs[name] = {b"summary": row.note.encode(), b"group": row.group.lower().encode()}
    return docs
