"""The messages from a node to a client, with one row for each (``wire.rows``)."""

from collections.abc import Mapping, Sequence
from typing import Annotated, Any, Final, NamedTuple

from dynacache.common.wire import messages as kinds
from dynacache.common.wire.rows import ABSENT, Since, Table

REPLIES: Final = Table()

Rid = int
"""The id that the client chose for its request, unique on its connection. It is 0 if no request is answered."""
Metadata = Mapping[str, Any] | None
"""Further results, under the keys of ``wire.metadata``."""


@REPLIES.row(kinds.VALUE)
class Value(NamedTuple):
    """Answers a GET that found a value."""

    rid: Rid
    payload_flags: int
    """How the payload is encoded."""
    payload: bytes
    """The value."""
    metadata: Metadata = None


@REPLIES.row(kinds.MISS)
class Miss(NamedTuple):
    """Answers a GET that found no value."""

    rid: Rid
    reason: int
    """The miss reason."""
    metadata: Metadata = None


@REPLIES.row(kinds.HITS)
class Hits(NamedTuple):
    """Answers GET_HITS."""

    rid: Rid
    payload_flags: Sequence[int]
    """The flags of each payload. With ``tells_misses``, -1 marks a miss."""
    payloads: Sequence[bytes | None]
    """The value of each key. It is nil for a miss, and where the key needs a GET."""
    descriptions: Sequence[Any] = ABSENT
    """With ``describes``, [age (ms), TTL (ms) or 0, tags] or nil for each key."""


@REPLIES.row(kinds.DONE)
class Done(NamedTuple):
    """Answers a request that returns no value."""

    rid: Rid
    applied: bool
    """The request took effect."""
    metadata: Metadata = None


@REPLIES.row(kinds.NUMBER)
class Number(NamedTuple):
    """Answers a request that returns a number."""

    rid: Rid
    value: int | float
    """A total, a length, a count or a fencing token."""
    metadata: Metadata = None


@REPLIES.row(kinds.RESULT)
class Result(NamedTuple):
    """Answers a CALL, a TRANSACT, a SCRIPT and other requests whose result can have any type."""

    rid: Rid
    result: Any
    """What the operation returns."""
    metadata: Metadata = None


@REPLIES.row(kinds.BATCHED)
class Batched(NamedTuple):
    """Answers a BATCH."""

    rid: Rid
    refused: Sequence[int] | None
    """The positions of the requests whose conditions do not hold. Unless it is nil, nothing was done."""
    answers: Sequence[Any]
    """The reply to each request, without its rid. It is empty after a refusal."""
    metadata: Metadata = None


@REPLIES.row(kinds.ERROR)
class Error(NamedTuple):
    """Reports that a request failed. With the rid 0, it says why the connection is about to be closed."""

    rid: Rid
    code: int
    """The error code."""
    text: str
    """The cause, in words."""
    is_busy: bool = False
    """The request was not run, because it queued for too long at a saturated node. Send it to the same node again."""
    are_owners_lost: bool = False
    """Most owners of the key are down or cut off from this node. Try the other owners at once, and then give up."""
    works_at_one: bool = False
    """Only for a ``quorum`` write that needs the current value: a remaining owner has all its data, reaches a
    second machine, and would decide it at level ``one``. False does not mean that level ``one`` would fail."""


@REPLIES.row(kinds.REPORTED)
class Reported(NamedTuple):
    """Answers a REPORT or a COMMAND."""

    rid: Rid
    report: Mapping[str, Any]
    """The fields of the report."""


@REPLIES.row(kinds.PONG)
class Pong(NamedTuple):
    """Answers a PING."""

    rid: Rid


@REPLIES.row(kinds.SCANNED)
class Scanned(NamedTuple):
    """Answers a SCAN."""

    rid: Rid
    cursor: bytes
    """The next cursor. It is empty at the end."""
    keys: Sequence[bytes]
    """The keys that were found."""
    records: Sequence[bytes | None] = ABSENT
    """With ``FLAG_EXPORT``, the record of each key, or nil for a large one."""


@REPLIES.row(kinds.SCANNED)
class ScannedPartitions(NamedTuple):
    """In this form, it answers a SCAN with ``partitions``."""

    rid: Rid
    cursor: bytes
    """The next cursor. It is empty at the end."""
    keys: Sequence[bytes]
    """The keys that were found."""
    counts: Sequence[int | None]
    """The number of keys from each partition that was reached, or nil if this replica cannot answer for it."""


@REPLIES.row(kinds.SUBSCRIBED)
class Subscribed(NamedTuple):
    """Answers a SUBSCRIBE, a LISTEN or a TRACK."""

    rid: Rid
    subscription: int
    """The number of the subscription."""
    has_gap: Annotated[bool, Since(13)] = False
    """After a LISTEN with ``ages_ms``: the node has not kept the messages of that time."""


@REPLIES.row(kinds.HAPPENED)
class Happened(NamedTuple):
    """Answers EVENTS.

    After SUBSCRIBE, the events are [change, key, time (ms), ...]. After LISTEN, they are [nil, channel, payload_flags,
    payload, ...]. After TRACK, they are [codes] as in ``wire.change_codes``, or with ``names`` [subjects, digests] as
    in ``wire.named_changes``.
    """

    rid: Rid
    last: int | None
    """The number of the last event that was sent, or nil if there is no such subscription."""
    lost: int
    """How many events were lost before the first of these."""
    events: Sequence[Any]
    """The events in one flat list, which may be empty."""


@REPLIES.row(kinds.TOPOLOGY)
class Topology(NamedTuple):
    """Is pushed after the handshake, and at each change."""

    rid: Rid
    table: object
    """The member table."""
    states: Mapping[str, int]
    """The liveness of each member, by node id."""
    node_ms: int | None = None
    """The node's monotonic clock, in ms."""
    compressions: Mapping[str, Any] | None = None
    """Maps a namespace to "zstandard" if its large values should be compressed. The default namespace is ""."""
    factors: Mapping[str, int] | None = None
    """The replication factors that differ from the cluster's, by namespace."""
    strong: Sequence[str] | None = None
    """The strong namespaces."""
    hot: Sequence[int] | None = None
    """The hashes of the hot keys."""
    colocated: Sequence[str] | None = None
    """The colocated namespaces."""
    own_levels: Sequence[bytes] | None = None
    """The key prefixes of the namespaces whose default levels are not one and quorum. Nil stands for all."""
    slotted: Sequence[str] | None = None
    """The namespaces that are partitioned by hash slot."""
    local_reads: Annotated[bool | None, Since(12)] = None
    """Writes wait for every healthy owner, so a client may read from any. Nil if the node does not know yet."""
    version: Annotated[int | None, Since(14)] = None
    """The highest protocol version that every member supports."""


@REPLIES.row(kinds.TIME)
class Time(NamedTuple):
    """Answers a STAMP that asks for the time, or that made requests late."""

    rid: Rid
    node_ms: int
    """The node's monotonic clock, in ms."""
