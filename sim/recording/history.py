"""The history of a run: client operations with their intervals, and changes to the nodes' stores.

Every call, return and store event has a unique, increasing ``sequence``, which orders simultaneous events.
``FAILED`` means that nothing was changed. An ``UNKNOWN`` operation may have taken effect at any time after its
call. If it never returned, its ``return_sequence`` is None.
"""

import enum
from typing import Any

import attrs

from dynacache.common.datatypes.operations import OPERATIONS
from dynacache.core.storage.changes import Repair

WRITING_CALLS = frozenset(operation.name for operation in OPERATIONS.values() if operation.writes)
"""Names of the operations on collections that may change something."""

DISK = "disk"
"""The source of what a restarted node has loaded."""
HINT = "hint:"
"""The ``place`` of a hint is this prefix and its target. That of an owner's record is empty."""


class OperationKind(enum.StrEnum):
    """The kind of an operation. Every written value is unique."""

    GET = "get"
    SET = "set"
    SET_IF_ABSENT = "set_if_absent"
    SET_IF_PRESENT = "set_if_present"
    SET_IF_VERSION = "set_if_version"
    GET_AND_SET = "get_and_set"
    DELETE = "delete"
    DELETE_IF_VERSION = "delete_if_version"
    TOUCH = "touch"
    INCREMENT = "increment"
    FILL = "fill"
    """A read that misses, and later a set with the token that the miss gave; one that finds a value is a GET."""
    INVALIDATE_TAG = "invalidate_tag"
    INVALIDATE_PATTERN = "invalidate_pattern"
    FLUSH = "flush"
    INVALIDATE_VERSION = "invalidate_version"
    SCAN = "scan"
    BATCH = "batch"
    """Several writes as one; it leaves a record for each of them."""
    PIPELINE = "pipeline"
    """Several operations on one key, sent together; it leaves a record for each of them."""
    CONFIGURE = "configure"
    """Settings of a namespace are changed."""
    CALL = "call"
    """An operation on a collection, named by ``call``."""
    CONSENSUS = "consensus"
    TRANSACTION = "transaction"
    """An operation on a strong namespace or a lock; it is recorded apart from this history."""
    REDIS = "redis"
    """Commands on one Redis connection; it leaves a record for each key of each."""
    LOAD = "load"
    """A ``get_or_load``, or a delete of its key; it leaves the records of ``recording.loads``."""
    SLOT_PIPELINE = "slot_pipeline"
    """The writes of one cluster connection under one hash tag."""
    CROWD = "crowd"
    """The writes of one connection while a node is slow; it leaves records of ``recording.crowds``."""
    CART = "cart"
    """A read with siblings, and a write with its context; it leaves a record of ``recording.carts``."""
    RACE = "race"
    """A write that meets a pause, and an overwrite; it leaves a record of ``recording.races``."""
    SUBSCRIBE = "subscribe"
    """Starts a subscriber. Only the events that it receives are recorded."""


class Outcome(enum.StrEnum):
    """How an operation ended."""

    OK = "ok"
    FAILED = "failed"
    UNKNOWN = "unknown"


class StoreCause(enum.StrEnum):
    """Why a node's store changed for a key."""

    PUT = "put"
    """Stored without a merge: the coordinator's own write, or a successor of the stored version."""
    MERGE = "merge"
    """Merged from elsewhere: replication, hint, read repair."""
    EXPIRE = "expire"
    """The entry expired. ``after`` is a tombstone or None."""
    EVICT = "evict"
    REAP = "reap"
    """A tombstone outlived the grace period."""
    DISCARD = "discard"
    """A stale replica dropped its old versions, and kept the newer ones without their context."""
    INVALIDATE = "invalidate"
    """The entry was invalidated. ``after`` is what remains."""
    REMOVE = "remove"
    CLEANSE = "cleanse"
    """A node whose clock had run ahead removed an entry dated in the future. It counts as lost on that node."""
    LOST = "lost"
    """The node lost its memory: one event for each key it held."""


@attrs.frozen
class StoreEvent:
    """One change of what one node holds for one key; ``before`` and ``after`` are packed records or None."""

    sequence: int
    at_s: float
    node_id: str
    incarnation: int
    key: bytes
    before: bytes | None
    after: bytes | None
    cause: StoreCause
    hybrid_ms: int
    """The node's hybrid clock in milliseconds, which decides expiry."""
    place: str = ""
    """Empty for the store; ``hint:`` and the target for a record kept for an absent owner."""
    is_ordered: bool = False
    """A read or repair ordered this eviction, and not the store's policy."""
    repair: Repair | None = None
    """The mechanism that made this merge. None for the replication of a write, and for every other cause."""
    source: str = ""
    """The node from which that mechanism had the record, if there was only one, or `DISK`."""
    is_supposed: bool = False
    """It is about a proposal, which is recorded as if its coordinator had stored it first."""
    is_undecided: bool = False
    """It is a supposed put, and its coordinator's process ended before the votes were counted."""
    gathered: int = 1
    """Of a supposed put: how many requests its coordinator had gathered into it. They may share a version."""


@attrs.frozen
class KeyHint:
    """An owner stored or removed a hint that holds only a key, and stands for its own replica of that key."""

    after_sequence: int
    at_s: float
    node_id: str
    target: str
    key: bytes
    is_held: bool


@attrs.frozen
class OperationRecord:
    """One operation of one client, including its retries.

    ``number`` is its position in the workload, and ``level`` the effective ``Level``. ``uncertain`` means that an
    attempt had an unknown outcome. ``pipeline`` is the number of its pipeline.

    ``arguments`` are those of the workload's ``Operation``, plus the required ``version``, the ``namespace`` if
    ``key`` is empty, and for a collection the ``call`` and the arguments ``given``.

    ``result`` is a read's value (None for a miss), whether a write was applied, an increment's new value, a scan's
    qualified keys in order, or the version of changed settings.

    ``metadata`` may hold ``version`` (context), ``miss_reason``, ``expiry_ms``, ``updated_ms``, ``siblings``,
    ``previous``, ``receipt``, ``error`` (class name and text), ``attempts``, ``node`` (where the last attempt went),
    ``unnamed`` (it used the namespace's level) and ``token_sequence`` (when a fill's token arrived).
    """

    number: int
    client: int
    kind: OperationKind
    key: bytes
    level: int
    call_sequence: int
    call_s: float
    return_sequence: int | None = None
    return_s: float | None = None
    outcome: Outcome = Outcome.UNKNOWN
    result: Any = None
    arguments: dict[str, Any] = attrs.field(factory=dict)
    metadata: dict[str, Any] = attrs.field(factory=dict)

    @property
    def writes(self) -> bool:
        """Whether it may change what is stored (a touch included)."""
        if self.kind is OperationKind.CALL:
            return self.arguments["call"] in WRITING_CALLS
        return self.kind not in (OperationKind.GET, OperationKind.SCAN)
