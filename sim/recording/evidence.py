"""Everything that a run records for the checkers.

Evidence is plain data and every field has a default, so checkers can be tested without a cluster. Times (``at_s``)
are virtual seconds, starting at ``world.START_S``. ``sequence`` is explained in ``history``.
"""

from typing import Any

import attrs

from dynacache.common.versioning.actors import Dot

from ..faults.schedule import Fault
from ..options import Options
from .carts import Visit
from .consensus import ConsensusHistory
from .crowds import CrowdWrite
from .history import OperationRecord, StoreEvent
from .loads import LoadCall, LoaderRun
from .memory import Declined, DroppedGhost, Forgetting
from .pushed import Delivery, Shortcut
from .races import Race
from .transactions import MoveCall, ScriptCall, SharedCall, Step


@attrs.frozen
class Violation:
    """One breach of one invariant; ``sequences`` name the events that show it."""

    invariant: str
    """"I1", "I2", ..."""
    key: bytes | None
    text: str
    sequences: tuple[int, ...] = ()


@attrs.frozen
class Gauge:
    """Sizes of one node at one moment. Every ``x_limit`` bounds its ``x``."""

    at_s: float
    node_id: str
    used_bytes: int
    limit_bytes: int
    recounted_bytes: int | None = None
    """The same figure from a full recount, or None if there was none."""
    miscounted_keys: int | None = None
    """The records that read as missing, but would be counted as keys."""
    tombstone_bytes: int = 0
    tombstone_limit_bytes: int = 0
    hint_bytes: int = 0
    hint_limit_bytes: int = 0
    hint_bytes_by_target: dict[str, int] = attrs.field(factory=dict)
    hint_target_limit_bytes: int = 0
    hint_count_by_target: dict[str, int] = attrs.field(factory=dict)
    hint_target_limit_count: int = 0
    hint_recounted_bytes: int | None = None
    pending: int = 0
    pending_limit: int = 0
    operation_ids: int = 0
    operation_id_limit: int = 0
    ghosts: int = 0
    catalogue: int = 0
    catalogue_limit: int = 0
    queues: dict[str, tuple[int, int]] = attrs.field(factory=dict)
    """The size and limit of each other queue, by name."""
    group_bytes: dict[str, int] = attrs.field(factory=dict)
    """Bytes of keys and values in each namespace that has its own memory share."""
    group_limit_bytes: dict[str, int] = attrs.field(factory=dict)
    largest_entry_bytes: int = 0
    """The store may exceed its limit by one entry."""
    trees: int = 0
    trees_right: int | None = None
    """How many of those Merkle trees equal a rebuilt one, or None if they were not checked."""


@attrs.frozen
class NodeSnapshot:
    """One node at the end of the run."""

    node_id: str
    incarnation: int
    hybrid_ms: int
    records: dict[bytes, bytes]
    """Key to packed record, tombstones included, as held (whether expired or not)."""
    complete: bool = True
    warming_partitions: tuple[int, ...] = ()
    hints: tuple[tuple[str, bytes, bytes], ...] = ()
    """(target, key, record) still held for others."""
    pending: int = 0
    used_bytes: int = 0
    promised_bytes: int = 0
    """Bytes reserved for deletes in a store that does not evict. Other writes cannot use them."""
    recounted_bytes: int = 0
    evicted: int = 0
    table_digest: int = 0
    catalogue_digest: int = 0
    settings: dict[bytes, tuple[int, bytes]] = attrs.field(factory=dict)
    """The namespace settings in its catalogue: entry name to (stamp, value)."""
    member_states: dict[str, int] = attrs.field(factory=dict)
    """Its view of each member's state (a ``Liveness`` as int)."""
    counters: dict[str, int] = attrs.field(factory=dict)
    refused: frozenset[bytes] = frozenset()
    """Keys whose latest merge was refused because the store was full."""
    remembered: dict[bytes, int] = attrs.field(factory=dict)
    """For keys that were evicted somewhere and are absent here, the timestamp of the eviction that it knows of."""
    watermarks: dict[int, int] = attrs.field(factory=dict)
    """By partition, the newest timestamp that the store may have forgotten."""


@attrs.frozen
class CatalogueEvent:
    """A node added namespace settings or an invalidation marker to its catalogue."""

    sequence: int
    at_s: float
    node_id: str
    incarnation: int
    name: bytes
    stamp: int
    value: bytes
    discarded: tuple[int, float] | None = None
    """The sequence number and time at which the node dropped it, while it was still dated in the future."""


@attrs.frozen
class Discarded:
    """A node counted values that were discarded in favor of a concurrent write."""

    sequence: int
    node_id: str
    key: bytes
    count: int


@attrs.frozen
class BatchTaken:
    """A node received a batch, and stored it between two sequence numbers."""

    begin_sequence: int
    end_sequence: int
    node_id: str
    hint_for: str
    """The owner for which it is a hint, or empty."""
    brought: tuple[tuple[bytes, Dot], ...]
    """Keys and their versions."""


@attrs.frozen
class KeyHappening:
    """A node emitted a key event.

    With an empty key, the node gained its first subscriber (``change`` is 1) or lost its last one (0).
    """

    sequence: int
    at_s: float
    node_id: str
    incarnation: int
    change: int
    """A ``dynacache.types.KeyChange`` as int."""
    key: bytes
    hybrid_ms: int


@attrs.frozen
class Subscriber:
    """A subscription to key events. ``prefix`` is qualified."""

    name: str
    prefix: bytes
    changes: int
    began_sequence: int
    ended_sequence: int = 0
    """When it was closed; 0: never."""


@attrs.frozen
class Notification:
    """What a subscriber received from one node. ``kind`` is one of:

    - subscribed;
    - event, with ``change``, ``key`` and ``event_ms``;
    - lost, with a ``count`` that is None if unknown;
    - quiet: the poll sent at ``asked_sequence`` returned nothing;
    - refused: nothing more will arrive;
    - closed: the node knew the subscription that was cancelled at ``asked_sequence``.
    """

    sequence: int
    at_s: float
    name: str
    node_id: str
    kind: str
    change: int = 0
    key: bytes = b""
    event_ms: int = 0
    count: int | None = 0
    asked_sequence: int = 0


@attrs.frozen
class NodeReport:
    """A process's final report of hot keys and misses, and the true counts."""

    node_id: str
    incarnation: int
    misses: dict[str, Any]
    hot: dict[str, Any]
    """Both reports, as a client receives them."""
    missed: dict[tuple[bytes, int], int]
    """Misses that it answered, by key and reason."""
    read: dict[bytes, int]
    """Reads that clients sent to it, halved whenever the node halves its own counts."""
    reads: int
    """Their total, halved likewise."""
    requests: int
    """All requests that clients sent there."""
    window_s: float
    """The period that ``read`` covers."""
    abandoned: int = 0
    """Forwarded requests whose answer it did not wait for, but asked another node."""
    missed_in_transactions: int = 0
    """Misses that clients cannot tell from the result of their transaction."""


@attrs.frozen
class MembershipEvent:
    """A node's view of another changed. ``state`` is alive, suspect, dead or left."""

    sequence: int
    at_s: float
    observer: str
    subject: str
    state: str
    stopped: bool = False


@attrs.frozen
class TableEvent:
    """A node began to use a member table; ``members`` is [(node id, MemberState as int, zone, weight), ...]."""

    sequence: int
    at_s: float
    node_id: str
    digest: int
    members: tuple[tuple[str, int, str, int], ...]
    owners: tuple[tuple[str, ...], ...]
    """Owners by partition, as the node has them."""

    factors: tuple[int, ...] = ()
    """Replication factors other than the cluster's, ascending. Their partitions are numbered after the cluster's."""


@attrs.frozen
class MachineEvent:
    """Something happened to a machine.

    ``kind``: started, serving (there is a node), crashed, stopping, stopped, halted, paused, resumed, isolated,
    joined (healed), clock. ``detail`` is plain values.
    """

    sequence: int
    at_s: float
    node_id: str
    kind: str
    incarnation: int = 0
    detail: dict[str, Any] = attrs.field(factory=dict)


@attrs.frozen
class Stall:
    """A lost or corrupted packet held up a stream between two hosts."""

    begin_s: float
    end_s: float
    source: str
    target: str


@attrs.frozen
class VersionChange:
    """A node took the cluster's protocol version to be another."""

    at_s: float
    node_id: str
    after: int


@attrs.frozen
class Traffic:
    """What crossed the network between nodes in one phase: birth, safety, drain, read, settle, rest."""

    phase: str
    begin_s: float
    end_s: float
    messages: dict[str, int] = attrs.field(factory=dict)
    """Messages by name (WRITE, READ, ...), DATAGRAM included."""
    wire_bytes: dict[str, int] = attrs.field(factory=dict)
    """Bytes by stream (peer, bulk, client, datagram)."""
    repair_bytes: int = 0
    """Bytes of repair, values left out."""
    differences: int = 0
    """Differences that anti-entropy found."""
    exchanges: int = 0
    """Anti-entropy sessions started."""
    forgotten: int = 0
    """Differences that repair found and left, because one side has forgotten the entry behind its watermark."""


@attrs.frozen
class Evidence:
    """Everything recorded in one run."""

    options: Options
    history: tuple[OperationRecord, ...] = ()
    consensus: ConsensusHistory = attrs.field(factory=ConsensusHistory, kw_only=True)
    transactions: tuple[Step, ...] = attrs.field(default=(), kw_only=True)
    scripts: tuple[ScriptCall, ...] = attrs.field(default=(), kw_only=True)
    moves: tuple[MoveCall, ...] = attrs.field(default=(), kw_only=True)
    shared_calls: tuple[SharedCall, ...] = attrs.field(default=(), kw_only=True)
    slot_pipelines: tuple[tuple[bytes, ...], ...] = attrs.field(default=(), kw_only=True)
    """The keys of each pipeline of ``workload.slot_pipelines``, in order."""
    crowd_writes: tuple[CrowdWrite, ...] = attrs.field(default=(), kw_only=True)
    started_refusals: tuple[tuple[str, str], ...] = attrs.field(default=(), kw_only=True)
    """Each node that has started a request that it had refused as busy, and that request."""
    visits: tuple[Visit, ...] = attrs.field(default=(), kw_only=True)
    races: tuple[Race, ...] = attrs.field(default=(), kw_only=True)
    store_events: tuple[StoreEvent, ...] = ()
    replaced_events: tuple[StoreEvent, ...] = ()
    """The real changes for which ``store_events`` has supposed ones."""
    snapshots: dict[str, NodeSnapshot] = attrs.field(factory=dict)
    """The nodes that run at the end, by id."""
    gauges: tuple[Gauge, ...] = ()
    membership: tuple[MembershipEvent, ...] = ()
    tables: tuple[TableEvent, ...] = ()
    catalogue: tuple[CatalogueEvent, ...] = ()
    discarded: tuple[Discarded, ...] = ()
    batches: tuple[BatchTaken, ...] = ()
    happenings: tuple[KeyHappening, ...] = ()
    subscribers: tuple[Subscriber, ...] = ()
    notifications: tuple[Notification, ...] = ()
    shortcuts: tuple[Shortcut, ...] = ()
    deliveries: tuple[Delivery, ...] = ()
    loader_runs: tuple[LoaderRun, ...] = ()
    load_calls: tuple[LoadCall, ...] = ()
    reports: tuple[NodeReport, ...] = ()
    """The last report of every process."""
    misses_heard: dict[int, int] = attrs.field(factory=dict)
    """Misses that clients received, by reason."""
    reads_unheard: int = 0
    """Reads that may have missed unnoticed: unanswered attempts, and collection reads, where a miss looks empty."""
    machines: tuple[MachineEvent, ...] = ()
    faults: tuple[Fault, ...] = ()
    """As applied, in order of time. Upgrades are left out, because they excuse nothing."""
    version_changes: tuple[VersionChange, ...] = attrs.field(default=(), kw_only=True)
    """Only in a run that begins with an older protocol version."""
    busy_sessions: dict[str, int] = attrs.field(factory=dict, kw_only=True)
    """By node, the Redis connections that have unanswered commands at the end."""
    stalls: tuple[Stall, ...] = attrs.field(default=(), kw_only=True)
    traffic: tuple[Traffic, ...] = ()
    owners: dict[bytes, tuple[str, ...]] = attrs.field(factory=dict)
    """Key to its owners in order, by the table at the end."""
    partitions: dict[bytes, int] = attrs.field(factory=dict)
    """Key to its partition."""
    other_partitions: dict[bytes, int] = attrs.field(factory=dict, kw_only=True)
    """The same for the stored keys that are not in the history."""
    witnessed: dict[bytes, frozenset[int]] = attrs.field(factory=dict)
    """Keys that repair asked a full store to record as evicted, with the hybrid timestamps of their versions. Those
    that anti-entropy found cover the whole millisecond.
    """
    without_context: dict[Dot, int] = attrs.field(factory=dict)
    """Versions that a stale replica returned without their context, each with the number of the first such answer."""
    snapshots_sequence: int | None = None
    """Events up to this number came before the snapshots; None when all did."""
    final_reads: tuple[OperationRecord, ...] = ()
    """The one read of each key at level all, after the faults; also the last records of ``history``."""
    notes: tuple[tuple[float, str, str, dict[str, Any]], ...] = ()
    """(at_s, node id, event, fields) of every ``Note``."""
    clock_answers: dict[str, tuple[float, ...]] = attrs.field(factory=dict)
    """When each node received a peer's reply to a clock query."""
    refused_merges: tuple[tuple[float, str, bytes], ...] = attrs.field(default=(), kw_only=True)
    """(at_s, node id, key) of each merge for which a store had no room."""
    declined: tuple[Declined, ...] = attrs.field(default=(), kw_only=True)
    dropped_ghosts: tuple[DroppedGhost, ...] = attrs.field(default=(), kw_only=True)
    forgettings: tuple[Forgetting, ...] = attrs.field(default=(), kw_only=True)
    stale_replicas: tuple[tuple[float, str, int], ...] = attrs.field(default=(), kw_only=True)
    """(at_s, node id, partition) of each replica that became stale."""
    lag_changes: tuple[tuple[float, str, bool], ...] = attrs.field(default=(), kw_only=True)
    """(at_s, node id, whether it takes itself for lagging from then on)."""
    doubt_changes: tuple[tuple[float, str, bool], ...] = attrs.field(default=(), kw_only=True)
    """(at_s, node id, whether a change of coordinator makes it read some keys with a quorum from then on)."""
    failovers: tuple[tuple[float, str, frozenset[str]], ...] = attrs.field(default=(), kw_only=True)
    """(at_s, node id, the peers that it takes for silent or unreachable from then on)."""
    avoided: tuple[tuple[str, float, float], ...] = attrs.field(default=(), kw_only=True)
    """(node id, begin_s, end_s): a connected peer passed it over as coordinator."""
    start_s: float = 0.0
    calm_sequence: int = 0
    """From here on all nodes are connected and nothing is written. 0 if that never happened."""
    faults_end_s: float = 0.0
    """When the network, clocks and machines were restored."""
    linked_s: float = 0.0
    """From here on all nodes reach each other again. A corrupt frame can stall a link beyond the end of the faults."""
    end_s: float = 0.0
    converged: bool = True
    """False if the cluster did not converge in time."""
    unfinished: str = ""
    """What was left to do then."""
    stopped_early: str = ""
    """The exception from a node that ended the run early, or empty."""

    @property
    def real_store_events(self) -> list[StoreEvent]:
        """The changes that really happened, in order. A proposal appears only where and when it was stored."""
        real = [each for each in self.store_events if not each.is_supposed]
        return sorted([*real, *self.replaced_events], key=lambda each: each.sequence)
