"""The request table: one row for each kind of request that a client sends.

Parsing, authorization, retries, admission control, metrics and the clients read a request's fields and properties
from here. A request is ``[kind, rid, *fields]``, where ``rid`` is an id that the client chose, unique on its
connection. Fields are append-only. Trailing ones may be omitted, and then have the default given in their row.

``level`` and ``timeout_ms`` are 0 for the node's default. ``seen`` is a session's mark (``versioning.marks``). A
``lease`` is [holder, lease_ms, the last share of a value's TTL in which to grant it as for a miss].
The ``ttl_ms`` of a write to a key can be a date: 2 to the power of 48, plus the Unix time in ms.
docs/reference/protocol.md#fields describes the other fields.
"""

# ruff: noqa: C408 - keywords read better than quoted names in the table

import enum
import functools
from collections.abc import Iterable, Mapping, Sequence
from typing import Any, Final

import attrs

from dynacache.common.imports import IMPORTING
from dynacache.common.wire import messages as kinds
from dynacache.common.wire.replies import REPLIES
from dynacache.errors import InvalidRequest

_Message = Sequence[Any]


class Retry(enum.Enum):
    """Whether a request may be sent again when its outcome is unknown."""

    ALWAYS = enum.auto()
    WITH_ID = enum.auto()
    """Only with an operation id, for which a coordinator reuses the version of the first attempt."""
    NEVER = enum.auto()


class ReplySize(enum.Enum):
    """How large a reply can be, for admission control."""

    SMALL = enum.auto()
    VALUE = enum.auto()
    PREVIOUS = enum.auto()
    """The replaced value with ``FLAG_PREVIOUS``, otherwise small."""
    MEMBERS = enum.auto()
    HITS = enum.auto()
    UNKNOWN = enum.auto()


class Pacing(enum.Enum):
    """Who slows a write down when nodes are saturated."""

    CLIENT_AND_NODE = enum.auto()
    """As ``NODE``, and a client holds it back while many of its earlier writes are refused."""
    NODE = enum.auto()
    """It queues by its cost (``admission.request_costs``), and can be refused as busy."""
    NONE = enum.auto()
    """Locks and invalidations wait by design. Messages and commands store no key."""


@attrs.frozen
class RequestType:
    """One row of the table."""

    kind: int
    name: str
    fields: Mapping[str, Any]
    """The default of each field, in wire order. ``...`` marks a required field."""
    role: str
    """The least role of a token that may send it: read, write or admin. Empty if that depends on its first field."""
    retry: Retry = Retry.ALWAYS
    writes: bool = False
    """It may change data. A CALL does so unless `only_reads`."""
    metric: str | None = None
    """Its label in the request metrics."""
    reply: ReplySize = ReplySize.SMALL
    carries_data: bool = False
    """The request itself can be large."""
    keyed: bool = False
    """It runs at the coordinator of its ``key``, in order with the connection's other requests on that key."""
    in_batch: bool = False
    in_strong: bool = False
    """Strong namespaces support it."""
    accumulates: bool = False
    """It builds on the current value, so its coordinator must have the version that a session has seen."""
    changes_only_ttl: bool = False
    """It keeps the value and may extend its TTL, so a quorum marks the key first. It merges with concurrent writes."""
    pacing: Pacing = Pacing.CLIENT_AND_NODE
    """It applies only if the request ``writes``."""
    at: Mapping[str, int] = attrs.field(init=False)
    """The position of each field in a message."""

    def __attrs_post_init__(self) -> None:
        object.__setattr__(self, "at", {name: position for position, name in enumerate(self.fields, 2)})


_READ, _WRITE, _ADMIN, _BY_NAME = "read", "write", "admin", ""

# fmt: off
_ROWS: Final = (
    # Answered by VALUE or MISS.
    RequestType(
        kinds.GET, "get",
        dict(key=..., level=0, timeout_ms=0, flags=0, context=None, seen=None, part=None, lease=None),
        _READ, metric="get", reply=ReplySize.VALUE, keyed=True, in_batch=True, in_strong=True,
    ),
    # Answered by DONE, which is false if the condition does not hold or the fill is outdated.
    RequestType(
        kinds.SET, "set",
        dict(key=..., payload_flags=0, payload=..., level=0, timeout_ms=0, ttl_ms=0, flags=0, condition=0,
             context=None, operation_id=None, tags=None, fill=None, seen=None, lease=None),
        _WRITE, Retry.WITH_ID, writes=True, metric="set", reply=ReplySize.PREVIOUS, carries_data=True,
        keyed=True, in_batch=True, in_strong=True,
    ),
    # Deletes a key of any type. Answered by DONE, which is false if the key was absent or the condition does not hold.
    RequestType(
        kinds.DELETE, "delete",
        dict(key=..., level=0, timeout_ms=0, flags=0, condition=0, context=None, operation_id=None, seen=None),
        _WRITE, Retry.WITH_ID, writes=True, metric="delete", reply=ReplySize.PREVIOUS,
        keyed=True, in_batch=True, in_strong=True,
    ),
    # Sets the TTL. Answered by DONE, which is false if the key is absent.
    RequestType(
        kinds.TOUCH, "touch",
        dict(key=..., ttl_ms=0, level=0, timeout_ms=0, seen=None, operation_id=None, flags=0),
        _WRITE, writes=True, metric="touch", keyed=True, in_batch=True, in_strong=True, changes_only_ttl=True,
    ),
    # Adds to a number, which is 0 if the key is absent. Answered by NUMBER, the new total.
    RequestType(
        kinds.INCREMENT, "increment",
        dict(key=..., delta=..., level=0, timeout_ms=0, ttl_ms=0, operation_id=None, seen=None, ttl_on_create=False,
             flags=0, then_touch=False),
        _WRITE, Retry.NEVER, writes=True, metric="increment",
        keyed=True, in_batch=True, in_strong=True, accumulates=True,
    ),
    # A collection operation, answered by RESULT. One that only reads is repeatable.
    RequestType(
        kinds.CALL, "call",
        dict(key=..., call=..., arguments=..., level=0, timeout_ms=0, ttl_ms=0, tags=None, seen=None, flags=0,
             then_touch=False),
        _WRITE, Retry.NEVER, writes=True, metric="collection_write", reply=ReplySize.MEMBERS, carries_data=True,
        keyed=True, in_batch=True, accumulates=True,
    ),
    # 1 to 1,024 requests without their rids, on keys of one partition: all or none. Answered by BATCHED.
    RequestType(
        kinds.BATCH, "batch",
        dict(requests=..., level=0, timeout_ms=0, seen=None),
        _WRITE, Retry.NEVER, writes=True, metric="batch", carries_data=True,
    ),
    # A program on the partition of 1 to 1,024 declared keys (``transaction.programs``). ``token`` is the id of
    # the sender's token, whose rights it has. If ``sliced``, it may take several turns, later requests may overtake it,
    # and its default timeout is the longest. Answered by RESULT.
    RequestType(
        kinds.TRANSACT, "transact",
        dict(keys=..., language=..., program=None, token="", level=0, timeout_ms=0, sliced=False, flags=0),
        _READ, Retry.NEVER, writes=True, metric="transaction", reply=ReplySize.UNKNOWN, carries_data=True,
        pacing=Pacing.NODE,
    ),
    # Answered by SCANNED. The first cursor is empty. ``partitions`` is a rising list that begins with the cursor's:
    # only those are scanned.
    RequestType(
        kinds.SCAN, "scan",
        dict(cursor=..., prefix=..., pattern=None, count=0, timeout_ms=0, flags=0, partitions=None),
        _READ, metric="scan", reply=ReplySize.UNKNOWN,
    ),
    # Answered by DONE. ``scope`` is 116 for a tag, 112 for a pattern, and 102 with an empty argument for a flush.
    RequestType(
        kinds.INVALIDATE, "invalidate",
        dict(scope=..., namespace=b"", argument=b"", level=0, timeout_ms=0, strict=True),
        _WRITE, writes=True, metric="invalidate", pacing=Pacing.NONE,
    ),
    # Sets 1 to 256 keys, whose ``values`` are [payload_flags, payload, ...], or with nil values deletes them. It is
    # not atomic. Answered by RESULT with [[position, error code, text], ...] of the keys that failed.
    RequestType(
        kinds.WRITE_MANY, "write_many",
        dict(keys=..., values=None, level=0, timeout_ms=0, ttl_ms=0, operation_id=..., tags=None),
        _WRITE, writes=True, carries_data=True,
    ),
    # The values of 1 to 256 keys that this node can return alone at level one. Answered by HITS.
    # With `describes` it ends in a list with [age (ms), TTL (ms) or 0, tags] or nil for each key.
    RequestType(
        kinds.GET_HITS, "get_hits",
        dict(keys=..., level=0, timeout_ms=0, tells_misses=False, describes=False),
        _READ, reply=ReplySize.HITS,
    ),
    # Renews a loader's lease, or releases it with a time of 0. Answered by DONE, which says whether the holder had it.
    RequestType(
        kinds.LEASE, "lease",
        dict(key=..., lease=..., level=0, timeout_ms=0, flags=0),
        _READ, keyed=True,
    ),
    # Writes an entry of a backup (``core.backup.entries``) that began at the hybrid time ``since``. Answered by
    # RESULT with the outcome, or by DONE if the condition does not hold.
    RequestType(
        kinds.RESTORE, "restore",
        dict(key=..., entry=b"", level=0, timeout_ms=0, condition=0, since=None),
        _ADMIN, Retry.NEVER, writes=True, carries_data=True, keyed=True, pacing=Pacing.NODE,
    ),
    # Acquires or renews a lock, or releases it with a ``ttl_ms`` of 0. Answered by NUMBER: the fencing token, or 0.
    # ``only_asks`` returns the token of any holder, and changes nothing.
    RequestType(
        kinds.LOCK, "lock",
        dict(key=..., owner=..., ttl_ms=0, timeout_ms=0, only_renews=False, only_asks=False),
        _WRITE, writes=True, metric="lock", pacing=Pacing.NONE,
    ),
    # Answered by NUMBER, the count of subscribers. ``key`` is the channel. ``id`` is ignored.
    RequestType(
        kinds.PUBLISH, "publish",
        dict(key=..., payload_flags=..., payload=..., id=None),
        _WRITE, Retry.NEVER, writes=True, pacing=Pacing.NONE,
    ),
    # Key events, answered by SUBSCRIBED. ``changes`` is a sum of key changes. The client chooses the number of
    # the ``subscription``, or else the node does.
    RequestType(
        kinds.SUBSCRIBE, "subscribe",
        dict(prefix=..., changes=15, subscription=None),
        _READ,
    ),
    # Replaces a subscription's channels and patterns. Answered by SUBSCRIBED, or with ``only_changes`` by DONE.
    # With ``notifications`` it also receives keyspace notifications, which needs access to all keys.
    # With ``removed_channels`` it keeps its other channels, and ``channels`` are added (version 10).
    # ``ages_ms`` has the age of each channel, then each pattern. A node that has just started queues the messages of
    # that time, once for each ``subscriber``. Any other node reports a gap.
    RequestType(
        kinds.LISTEN, "listen",
        dict(subscription=..., namespace_prefix=..., channels=..., patterns=..., only_changes=False,
             notifications=False, removed_channels=None, subscriber=None, ages_ms=None),
        _READ,
    ),
    # Subscribes a near cache to the node's changes. Answered by SUBSCRIBED.
    # ``names`` asks for ``wire.named_changes``. It is ignored for a limited token.
    RequestType(kinds.TRACK, "track", dict(subscription=..., names=False), _READ),
    # Acknowledges the events up to ``taken``, and waits for more. Answered by HAPPENED.
    RequestType(kinds.EVENTS, "events", dict(subscription=..., taken=..., wait_ms=0), _READ),
    # Answered by DONE, which says whether the node knew the subscription.
    RequestType(kinds.UNSUBSCRIBE, "unsubscribe", dict(subscription=...), _READ),
    # On the Lua scripts of all reachable nodes: "load" with a text, "find" with a SHA-1 digest in hex, or "flush",
    # which needs the write role. Answered by RESULT with the text that was found, or nil.
    RequestType(
        kinds.SCRIPT, "script",
        dict(action=..., argument=None),
        _READ, reply=ReplySize.UNKNOWN, carries_data=True,
    ),
    # Answered by REPORTED.
    RequestType(kinds.REPORT, "report", dict(topic=..., argument=None), _BY_NAME, reply=ReplySize.UNKNOWN),
    # An operator's command, with a map of arguments. Answered by REPORTED.
    RequestType(kinds.COMMAND, "command", dict(name=..., arguments=None), _BY_NAME, writes=True, pacing=Pacing.NONE),
    # Answered by PONG. The node checks the peers whose ids are in ``suspects``, which do not answer the client.
    # ``mismatches`` has the key of each earlier hit whose value had another type. It then counts as a miss.
    RequestType(kinds.PING, "ping", dict(suspects=None, mismatches=None), _READ),
)
# fmt: on

REQUESTS: Final = {row.kind: row for row in _ROWS}


def position(kind: int, field: str) -> int:
    """Return the position of a field in the messages of one kind."""
    return REQUESTS[kind].at[field]


def positions(field: str) -> dict[int, int]:
    """Return the position of a field, for each kind that has it."""
    return {row.kind: row.at[field] for row in _ROWS if field in row.at}


KEYED: Final = frozenset(row.kind for row in _ROWS if row.keyed)
IN_BATCH: Final = frozenset(row.kind for row in _ROWS if row.in_batch)
ACCUMULATING: Final = frozenset(row.kind for row in _ROWS if row.accumulates)
CHANGING_ONLY_TTL: Final = frozenset(row.kind for row in _ROWS if row.changes_only_ttl)
PACED_BY_NODE: Final = frozenset(row.kind for row in _ROWS if row.writes and row.pacing is not Pacing.NONE)
PACED_BY_CLIENT: Final = frozenset(row.kind for row in _ROWS if row.writes and row.pacing is Pacing.CLIENT_AND_NODE)
STRONG_WRITES: Final = frozenset(row.kind for row in _ROWS if row.in_strong and row.writes)
RID_AT: Final = 1
"""The position of the request id in every request and reply."""
KEY_AT: Final = 2
"""The position of the key in a request on one key."""
RESULT_AT: Final = REPLIES[kinds.RESULT][0].fields["result"].at
"""The position of the result in ``RESULT``, ``NUMBER`` and ``DONE``."""
LEVEL_AT: Final = positions("level")
TIMEOUT_AT: Final = positions("timeout_ms")
FLAGS_AT: Final = positions("flags")
SEEN_AT: Final = positions("seen")
LEASE_AT: Final = positions("lease")
OPERATION_ID_AT: Final = {row.kind: row.at["operation_id"] for row in _ROWS if row.retry is Retry.WITH_ID}
"""Of the writes that any namespace retries under one operation id."""
_GET, _CALL, _CALL_AT = kinds.GET, kinds.CALL, position(kinds.CALL, "call")


def build(kind: int, **given: Any) -> list[Any]:
    """Return a request with rid 0 that ends at the last given field."""
    row = REQUESTS[kind]
    message = [kind, 0, *{**row.fields, **given}.values()][: max(map(row.at.__getitem__, given), default=1) + 1]
    assert ... not in message, "a required field is missing"
    return message


def set_request(
    key: bytes, payload_flags: int, payload: bytes, level: int, ttl_ms: int, operation_id: bytes | None, flags: int = 0
) -> list[Any]:
    """Return an unconditional SET that ends at its operation id. It is a quicker form of `build`."""
    return [kinds.SET, 0, key, payload_flags, payload, level, 0, ttl_ms, flags, 0, None, operation_id]


def as_fill(message: list[Any], tags: list[bytes] | None, token: bytes | None, lease: list[Any] | None) -> list[Any]:
    """Return a `set_request` with tags and the token of its miss, and with the lease that it releases, if any."""
    return [*message, tags, token] if lease is None else [*message, tags, token, None, lease]


def copies_of_set(
    model: _Message, keys: list[bytes], payloads: Iterable[tuple[int, bytes]], operation_ids: Iterable[bytes]
) -> list[list[Any]]:
    """Return a SET with the model's options for each key, with its own (payload flags, payload) and operation id."""
    kind = kinds.SET
    id_at = OPERATION_ID_AT[kind]
    before = model[LEVEL_AT[kind] : id_at]
    after = model[id_at + 1 :]
    rows = zip(keys, payloads, operation_ids, strict=True)
    return [[kind, 0, key, *payload, *before, own_id, *after] for key, payload, own_id in rows]


def field_of(message: _Message, name: str) -> Any:
    """Return one unchecked field of a request. An omitted one has its default, which is None if it is required."""
    row = REQUESTS[message[0]]
    at = row.at[name]
    default = row.fields[name]
    return message[at] if at < len(message) else None if default is ... else default


def fields_of(message: _Message, *, allows_more: bool = False) -> list[Any]:
    """Return all unchecked fields of a request, as `field_of` does. Raises ``InvalidRequest`` for too many."""
    row = REQUESTS[message[0]]
    count = len(row.fields) + 2
    if len(message) > count and not allows_more:
        raise InvalidRequest(f"{row.name}: got {len(message)} fields, expected at most {count}")
    return [*message[2:count], *_DEFAULTS[row.kind][len(message) - 2 :]]


_DEFAULTS: Final = {row.kind: [None if each is ... else each for each in row.fields.values()] for row in _ROWS}


def keys_of(message: _Message) -> tuple[bytes, ...]:
    """Return the distinct keys at whose coordinator an unchecked request runs."""
    named = message[KEY_AT] if len(message) > KEY_AT else None
    if message[0] == kinds.BATCH and isinstance(named, list | tuple):
        items = (item for item in named if isinstance(item, list | tuple) and len(item) > 1)
        return tuple(dict.fromkeys(item[1] for item in items if type(item[1]) is bytes))
    if message[0] == kinds.TRANSACT and isinstance(named, list | tuple):
        return tuple(dict.fromkeys(key for key in named if type(key) is bytes))
    return (named,) if type(named) is bytes and message[0] in KEYED else ()


def single_writes(message: _Message, first_rid: int = 0) -> list[Any]:
    """Return the SET or DELETE for each key of a WRITE_MANY, with rising rids. Each has its own operation id."""
    keys, values, level, timeout_ms, ttl_ms, operation_id, tags = fields_of(message)
    rids = range(first_rid, first_rid + len(keys))
    ids = map(operation_id.__add__, _POSITIONS)
    if values is None:
        rows = zip(rids, keys, ids, strict=False)
        return [[kinds.DELETE, rid, key, level, timeout_ms, 0, 0, None, own_id] for rid, key, own_id in rows]
    kind = kinds.SET
    pairs = zip(rids, keys, values[::2], values[1::2], ids, strict=False)
    sets = [
        [kind, r, key, flags, value, level, timeout_ms, ttl_ms, 0, 0, None, own] for r, key, flags, value, own in pairs
    ]
    return [[*each, tags] for each in sets] if tags else sets


_POSITIONS: Final = [bytes([position]) for position in range(kinds.MANY_LIMIT_KEYS)]


DEPENDENT_FLAGS: Final = kinds.FLAG_PREVIOUS | kinds.FLAG_APPEND | kinds.FLAG_KEEP_TTL
"""The flags with which a write returns the current value or builds on it."""


def depends_on_current_value(condition: int, flags: int) -> bool:
    """Return whether the effect or the reply of a SET or DELETE depends on what the key holds.

    A fill does not count. It yields to every version that it has not seen, so any coordinator can decide it.
    """
    return bool(condition or flags & DEPENDENT_FLAGS)


def only_reads(message: _Message) -> bool:
    """Return whether an unchecked request reads one key and changes nothing."""
    if message[0] != _CALL:
        return bool(message[0] == _GET)
    return len(message) > _CALL_AT and type(number := message[_CALL_AT]) is int and number in _collection_reads()


@functools.cache
def _collection_reads() -> frozenset[int]:
    """Only a client that uses collections loads the data types."""
    with IMPORTING:
        from dynacache.common.datatypes.operations import OPERATIONS, is_read

    return frozenset(filter(is_read, OPERATIONS))


def add_flag(message: list[Any], flag: int) -> None:
    """Set a flag of a request, which may have ended before that field."""
    at = FLAGS_AT[message[0]]
    message += _DEFAULTS[message[0]][len(message) - 2 : at - 1]
    message[at] = (message[at] or 0) | flag


def mark_retry(message: list[Any]) -> None:
    """Flag a write whose earlier attempt may have been applied, if its namespace can be a strong one.

    A strong namespace remembers only a key's latest operation ids, and refuses a retry that it may have forgotten.
    """
    if message[0] in STRONG_WRITES and field_of(message, "operation_id") and not message[KEY_AT][0]:
        add_flag(message, kinds.FLAG_RETRY)
