"""What a run is made of: the cluster, its limits, the workload, the weather.

What: ``Options`` is frozen and complete. ``drawn_options`` draws them from a seed; ``node_config`` turns them into the
configuration of the nodes.

Invariant: every default is that of fair weather and of a plain workload, so that a scenario that was written before an
option existed still means the same.
"""

from typing import Final

import attrs

from dynacache.types import Level

FIRST_NAMESPACE: Final = "s1"


@attrs.frozen
class Options:
    """One run. Times in virtual seconds, sizes in bytes, shares and rates from 0 to 1."""

    seed: int = 0
    nodes: int = 3
    """Founders."""
    joiners: int = 0
    """Nodes outside the founders that may come in by a fault ``join``."""
    zones: int = 1
    replication_factor: int = 3
    partition_count: int = 64
    write_level: int = Level.QUORUM.value
    read_level: int = Level.QUORUM.value
    level_mix: float = 0.0
    """Share of operations that name another level than the run's."""
    clients: int = 3
    client_timeout_s: float = 4.0
    keys: int = 12
    counters: int = 3
    """Keys beside ``keys`` that are only incremented (and read)."""
    operations_per_s: float = 20.0
    duration_s: float = 30.0
    """Length of the safety phase; the workload and the faults lie in it."""
    value_bytes_minimum: int = 16
    value_bytes_maximum: int = 128
    ttl_share: float = 0.0
    """Share of writes with a time to live."""
    ttl_minimum_s: float = 1.0
    ttl_maximum_s: float = 10.0
    read_share: float = 0.5
    delete_share: float = 0.05
    conditional_share: float = 0.05
    touch_share: float = 0.0
    increment_share: float = 0.1
    first_factor: int = 0
    """Copies of what the first namespace beside the default one holds; 0: as many as of everything."""
    namespaces: int = 0
    """Namespaces beside the default one; the keys are dealt out among them all."""
    tags: int = 0
    """Different tags there are."""
    tag_share: float = 0.0
    """Share of values with tags."""
    fill_share: float = 0.0
    """Share of writes that are slow fills."""
    invalidate_share: float = 0.0
    """Share of writes that invalidate: by tag, pattern, version, or all."""
    scan_share: float = 0.0
    """Share of writes, so to speak, that are scans."""
    key_orders: bool = False
    """Scans keep an order of every partition, as the product does of those with thousands of keys."""
    configure_share: float = 0.0
    """Share of writes that change settings of a namespace."""
    last_write_wins: bool = False
    """Whether most namespaces, the default one among them, begin in this mode, and changes of settings choose one."""
    unnamed_share: float = 0.0
    """Share of the reads and writes of values that leave their level to the namespace, whose settings say it."""
    compressing: bool = False
    """Whether changes of settings say if large values are compressed."""
    collection_types: tuple[str, ...] = ()
    """Types of collections that the run has, by name (``collection_calls``); empty for none."""
    collections: int = 0
    """Keys of each of those types."""
    calls_per_s: float = 5.0
    """Calls on collections, beside all other operations."""
    bulk_share: float = 0.0
    """Share of the writing calls that bring dozens of members."""
    collection_delete_share: float = 0.0
    """Share of the calls that delete the collection instead."""
    collection_ttl_share: float = 0.0
    """Share of the calls that give the collection another life instead."""
    page_members: int = 0
    """Members of a page of a collection; 0: as the product has it. Never drawn, see ``replaced``."""
    sliding_share: float = 0.0
    """Share of the values with a time to live whose reads renew it."""
    sessions: int = 0
    """Users who read and write in sessions, each at whichever client."""
    subscribers: int = 0
    """Hosts that are told of changes to keys."""
    event_queue_limit: int = 8_192
    """Events that wait for one subscriber at one node."""
    event_batch_limit: int = 1_024
    subscription_idle_s: float = 30.0
    subscriber_pause_s: float = 0.0
    """What a subscriber leaves between two questions until the faults end."""
    near_staleness_s: float = 0.0
    """The bound of a host that reads through a near cache and publishes messages; 0 for no such host."""
    looked_at_one_in: int = 16
    """Of so many requests a node looks at one to tell which keys are read most."""
    hot_keys_limit: int = 256
    """Keys that a node counts for that."""
    miss_prefixes_limit: int = 1_024
    """Prefixes by which it counts misses."""
    prefix_delimiter: str = ":"
    """What ends those."""
    tag_epochs_limit: int = 50_000
    batches_per_s: float = 0.0
    """Batches a second, with single reads and writes of the same keys among them (``batches``)."""
    pipelines_per_s: float = 0.0
    counter_ttls_per_s: float = 0.0
    """Operations a second on counters whose TTL is set, changed and removed (``counter_ttls``)."""
    strong_per_s: float = 0.0
    """Gets, sets and deletes a second at level strong (``strong``)."""
    consensus_per_s: float = 0.0
    """Operations a second on a strong namespace and on locks (``consensus``)."""
    consensus_lifetime_ms: int = 12_000
    """How long a strong key remembers operation ids, and a deleted one is kept."""
    loads_per_s: float = 0.0
    """Calls of ``get_or_load`` a second, from hosts of their own (``loads``)."""
    churn_keys_per_s: float = 0.0
    """New short-lived keys a second (``churn``)."""
    hot_keys: int = 0
    """Keys that are read constantly while cold keys fill the stores (``hot_keys``)."""
    touch_races: bool = False
    """Whether touches are in flight when a network partition begins (``touch_races``)."""
    fsync: str = ""
    """The policy of the nodes' data directories; empty for a run without disks."""
    compact_above_bytes: int = 16 * 1024
    storage_limit_bytes: int = 64 * 1024 * 1024
    eviction: str = "lru"
    ghost_share: float = 0.03
    """Small stores get more, so that what they evicted is remembered for longer than a moment."""
    hint_target_limit_bytes: int = 64 * 1024 * 1024
    hint_target_limit_count: int = 200_000
    hint_limit_bytes: int = 256 * 1024 * 1024
    hint_lifetime_ms: int = 30 * 60 * 1000
    hint_settle_s: float = 5.0
    tombstone_grace_ms: int = 24 * 60 * 60 * 1000
    """Tombstones are reaped after this, or after the least grace that hints allow if that is longer."""
    replica_timeout_ms: int = 500
    read_timeout_ms: int = 1_000
    write_timeout_ms: int = 2_000
    longest_timeout_ms: int = 60_000
    """Longest timeout that a client may ask for; the least grace of tombstones is above it."""
    operation_id_limit: int = 100_000
    peer_high_water_bytes: int = 32 * 1024 * 1024
    delay_minimum_s: float = 0.0002
    delay_mean_s: float = 0.002
    loss_rate: float = 0.0
    duplicate_rate: float = 0.0
    reorder_rate: float = 0.0
    corrupt_rate: float = 0.0
    clock_offset_ms: int = 0
    """Wall clocks lie within this of the truth, either way."""
    clock_drift_ppm: int = 0
    faults_per_minute: float = 6.0
    fault_kinds: tuple[str, ...] = ()
    """Kinds that may be drawn; empty for none."""
    startup_faults: bool = False
    victims: int = 1
    """Founders whose memory may be lost."""
    exchange_interval_s: float = 10.0
    walk_interval_s: float = 600.0
    confirm_s: float = 1.0
    young_ms: int = 2_000
    transfer_page_bytes: int = 64 * 1024
    transfer_snapshots: int = 16
    """Copies that one source gives away at the same time, where they take more than a page."""
    transfer_patience_s: float = 5.0
    hints_wait_s: float = 60.0
    auto_remove_after_s: float = 0.0
    join_undo_after_s: float = 60.0
    change_interval_s: float = 10.0
    healing: bool = True
    """Whether nodes compare and fill their copies by themselves. Never drawn False: only in scenarios of bugs that this
    would hide; there hints and one read of each key repair what they can, and a lost memory stays incomplete."""
    drain_limit_s: float = 120.0
    """All must be well within this after the faults ended: changes ended, hints gone, copies complete and equal."""


def factor_of(options: Options, namespace: str) -> int:
    """Return the replication factor that a namespace has of its own, 0 for the cluster's."""
    is_own = namespace == FIRST_NAMESPACE and options.first_factor != options.replication_factor
    return options.first_factor if is_own else 0


def write_quorum(options: Options, namespace: str = "") -> int:
    """Return W, the owners that acknowledge a quorum write into a namespace."""
    return (factor_of(options, namespace) or options.replication_factor) // 2 + 1
