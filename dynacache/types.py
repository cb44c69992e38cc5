"""Types that every layer shares. Enum values that are sent on the wire are append-only."""

import enum

import attrs

NodeId = str
"""A node's stable name: 1 to 64 printable characters, unique in the cluster."""

NO_EXPIRY = 0
"""The expiry time of an entry without a TTL."""


MEMBER_STOPPING = 16
"""The state that a node reports for itself in a topology once it has stopped serving clients."""
MEMBER_ISOLATED = 17
"""The state that a node reports for itself while it reaches only a minority of the ring."""
MEMBER_SLOW = 18
"""The state that a node reports for a live peer that stays much slower than the others."""

TAGS_LIMIT = 64
"""The maximum number of tags on one value."""

TAG_LIMIT_BYTES = 128


class _Named:
    """An enum that prints as its documented name instead of its number."""

    name: str

    def __str__(self) -> str:
        return self.name.lower()


class Level(_Named, enum.IntEnum):
    """The consistency level: how many replicas must answer a request."""

    ONE = 1
    QUORUM = 2
    STRICT_QUORUM = 3
    ALL = 4
    STRONG = 5


class MissReason(_Named, enum.IntEnum):
    """Why a read missed, according to the replicas that answered."""

    NEVER_WRITTEN = 0
    DELETED = 1
    EXPIRED = 2
    EVICTED = 3
    UNKNOWN = 4
    INVALIDATED = 5
    UNREPAIRED = 6
    """The replicas that answered are incomplete or disagree. A later read may find a value."""
    NEVER_OR_LONG_AGO = 7
    """The key was never written, or was removed too long ago to be remembered."""
    OTHER_TYPE = 8
    """The value has other classes or fields than the reader expects, as after a deploy."""


class KeyChange(_Named, enum.IntFlag):
    """The kind of a key event."""

    SET = 1
    DELETE = 2
    EXPIRE = 4
    EVICT = 8


class WriteCondition(enum.IntEnum):
    """The condition of a conditional write."""

    NONE = 0
    IF_ABSENT = 1
    IF_PRESENT = 2
    IF_VERSION = 3


class Role(enum.IntEnum):
    """The role of a connection's other end, as authenticated in the handshake."""

    CLIENT = 0
    PEER = 1
    BULK = 2


@attrs.define(unsafe_hash=True)  # not frozen, which would triple the cost of making one for every turn
class Instant:
    """A reading of both clocks.

    ``monotonic_s`` measures timeouts. ``wall_ms`` (Unix time) feeds the hybrid clock, and so decides expiry.
    """

    monotonic_s: float
    wall_ms: int
