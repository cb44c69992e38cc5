"""A node's metrics for Prometheus: one collector that converts plain counters when it is scraped."""

from collections import Counter
from collections.abc import Iterator, Mapping
from itertools import accumulate
from typing import Any, Final, NamedTuple

import attrs
from prometheus_client.core import CounterMetricFamily, GaugeMetricFamily, HistogramMetricFamily, Metric
from prometheus_client.registry import Collector

from dynacache.core.observability.activity import DEFAULT_LABEL
from dynacache.core.observability.alerts import SEVERITIES
from dynacache.core.observability.conditions import OWN_CONDITIONS
from dynacache.core.observability.latency import BOUNDS_S
from dynacache.core.observability.readings import Scrape
from dynacache.core.observability.saturation import SATURATED

_PLAIN: Final = (
    ("uptime_seconds", "uptime_s", "Time since the process started."),
    ("ready", "ready", "1 if the node serves requests."),
    ("hits_total", "hits", "Reads that found a value."),
    ("timeouts_total", "timeouts", "Writes and forwarded requests that timed out waiting for other nodes."),
    ("internal_errors_total", "internal_errors", "Bugs that ended a request or connection. Each is worth a report."),
    ("forwarded_requests_total", "forwarded", "Requests passed on to an owner."),
    ("requests_queued_total", "waited_requests", "Writes and costly reads that waited at a busy node."),
    ("request_wait_seconds_total", "waited_s", "Sum of the waits of the queued requests."),
    ("requests_refused_busy_total", "busy_refusals", "Requests that waited too long, and were refused as busy."),
    ("saturated_seconds_total", "saturated_s", "Time during which at least one request was queued."),
    (
        "cross_partition_refusals_total",
        "cross_partition_refusals",
        "Redis scripts and transactions refused because their keys are in different partitions.",
    ),
    ("collections_nearly_full", "collections_nearly_full", "Collections above 80% of their size limit."),
    ("collection_size_refusals_total", "collection_size_refusals", "Writes refused because a collection is full."),
    (
        "script_size_refusals_total",
        "script_size_refusals",
        "Redis scripts and transactions refused for their work, time or memory.",
    ),
    (
        "request_size_refusals_total",
        "request_size_refusals",
        "Requests refused for the size of a value, a key, a message or an HTTP body.",
    ),
    ("entries", "storage_entries", "Entries held, including replicas."),
    ("tombstones", "storage_tombstones", "Tombstones held."),
    ("evictions_total", "storage_evicted", "Entries evicted."),
    ("expirations_total", "storage_expired", "Entries that expired."),
    ("memory_used_bytes", "storage_used_bytes", "Memory that the store uses."),
    ("memory_limit_bytes", "storage_limit_bytes", "Memory that the store may use now."),
    ("memory_unevictable_bytes", "unevictable_bytes", "Memory of the store that eviction cannot free."),
    ("memory_refusals_total", "out_of_memory", "Requests refused for lack of memory."),
    ("memory_at_floor", "memory_at_floor", "1 if the process is above its limit and the store cannot shrink further."),
    ("long_pauses_total", "pauses_long", "Times that the node was busy for more than 10 ms without reading sockets."),
    ("stalled_clients_total", "clients_disconnected_stalled", "Clients disconnected for holding buffer memory."),
    ("authentication_failures_total", "authentication_failures", "Logins and TLS handshakes that failed."),
    ("requests_denied_total", "requests_denied", "Requests that a token did not allow."),
    ("certificate_expiry_timestamp_seconds", "certificate_expiry_s", "Earliest expiry in the chain; 0 without TLS."),
    ("credential_files_rejected", "credential_files_rejected", "Credential files that could not be reloaded."),
    ("secret_guessable", "secret_guessable", "1 if a comment line is accepted as the cluster secret."),
    ("channel_subscriptions", "channel_subscriptions", "Pub/sub subscriptions. Each one is on every node."),
    ("messages_published_total", "messages_published", "Pub/sub messages published."),
    ("messages_dropped_total", "messages_dropped", "Pub/sub messages dropped from the queues of slow subscribers."),
    ("direct_additions_total", "direct_additions", "Increments and collection writes that took a fast path."),
    ("direct_deletes_total", "direct_deletes", "Deletes that took a fast path."),
    ("direct_sets_total", "direct_sets", "Sets that took a fast path."),
    ("near_caches", "near_caches", "Near caches that follow this node's changes."),
    ("gossip_probes_total", "probes", "Gossip probes sent."),
    ("gossip_probes_failed_total", "probes_failed", "Gossip probes that got no answer over UDP."),
    ("partitions_owned", "owned_partitions", "Partitions of which this node holds a replica."),
    ("partitions_warming", "warming_partitions", "Owned partitions whose data is still being transferred."),
    ("partitions_stale", "exchange_stale_partitions", "Owned partitions that were out of contact for too long."),
    ("hints_pending", "hints_pending", "Hints that wait for their owner."),
    ("hints_pending_bytes", "hint_bytes", "Memory of the pending hints."),
    ("hints_stored_total", "hints_stored", "Hints stored."),
    ("hints_refused_total", "hints_refused", "Hints for which there was no room."),
    ("read_repairs_total", "read_repairs", "Replicas that a read brought up to date."),
    ("conflict_reads_total", "conflicts_seen", "Reads that found siblings."),
    ("siblings_created_total", "siblings_created", "Concurrent values added to this node's replicas."),
    ("siblings_resolved_total", "siblings_resolved", "Concurrent values replaced in this node's replicas."),
    ("anti_entropy_exchanges_total", "exchange_exchanges", "Anti-entropy exchanges."),
    ("anti_entropy_failures_total", "exchange_exchanges_failed", "Anti-entropy exchanges that failed."),
    (
        "anti_entropy_positions_in_doubt",
        "exchange_positions_in_doubt",
        "Writes that a peer may have missed. Returns to 0 after a fault.",
    ),
    ("anti_entropy_owed_partitions", "exchange_owed_partitions", "Comparisons that cannot wait for the patrol."),
    (
        "anti_entropy_oldest_comparison_seconds",
        "exchange_oldest_comparison_s",
        "Age of the oldest complete comparison of a partition with another owner. Grows while one is away.",
    ),
    ("anti_entropy_records_total", "exchange_records_received", "Records received through anti-entropy."),
    ("transfer_received_bytes_total", "transfer_bytes_in", "Bytes received through state transfer."),
    ("cluster_split", "cluster_split", "Members that answer for another cluster."),
    ("strong_unavailable", "strong_unavailable", "1 if strong namespaces or locks are in use and lack a majority."),
    ("strong_used_bytes", "strong_bytes", "Memory of strong namespaces and locks."),
    ("strong_limit_bytes", "strong_limit_bytes", "Memory that strong namespaces and locks may use."),
    ("strong_retries_total", "strong_retries", "Paxos rounds that failed because of a conflict or a fault."),
    ("last_backup_timestamp_seconds", "last_backup_s", "Unix time at which the last backup finished, or 0."),
    ("last_backup_keys", "last_backup_keys", "Keys in the last backup."),
    ("last_backup_bytes", "last_backup_bytes", "Compressed size of the last backup."),
    ("disk_log_bytes", "disk_log_bytes", "Size of the log in the data directory."),
    ("disk_unsynced_bytes", "disk_unsynced_bytes", "Approximate size of the changes that are not synced yet."),
    ("disk_written_bytes_total", "disk_written_bytes", "Bytes written to the log, including snapshots."),
    ("disk_syncs_total", "disk_syncs", "Times that the log was synced."),
    ("disk_sync_seconds_total", "disk_sync_s", "Time spent writing and syncing the batches that were synced."),
    ("disk_snapshots_total", "disk_snapshots", "Snapshots completed."),
    ("disk_slow", "disk_slow", "1 if a write or sync of the log has recently taken over 2 seconds."),
    ("disk_failed", "disk_failed", "1 while the node cannot write its log."),
    ("disk_failures_total", "disk_failures", "Failed attempts to write the log."),
    ("disk_damaged_files", "disk_damaged_files", "Damaged files found at startup."),
)
"""Name, the value of the reading, and help."""

_LABELLED: Final = (
    ("members", "state", {state: f"members_{state}" for state in ("alive", "suspect", "dead", "left")},
     "Members by liveness, as this node sees them."),
    ("connections", "kind", {"client": "clients", "peer": "other_connections", "http": "http_connections"},
     "Open connections. Handshakes in progress count as peers."),
    ("connections_accepted_total", "protocol", {"native": "connections_accepted", "http": "http_accepted"},
     "Connections accepted."),
    ("connections_refused_total", "protocol", {"native": "connections_refused", "http": "http_refused"},
     "Connections closed because of a limit, a wrong secret, a timeout or a protocol error."),
    ("network_received_bytes_total", "protocol",
     {"native": "network_received_bytes", "gossip": "gossip_received_bytes", "http": "http_received_bytes"},
     "Bytes received from clients and peers."),
    ("network_sent_bytes_total", "protocol",
     {"native": "network_sent_bytes", "gossip": "gossip_sent_bytes", "http": "http_sent_bytes"},
     "Bytes sent to clients and peers."),
    ("hints_ended_total", "outcome",
     {end: f"hints_{end}" for end in ("delivered", "offered", "superseded", "expired", "lost")},
     "Hints that were delivered, offered, superseded, expired or lost."),
)  # fmt: skip
"""Name, label, the value of the reading for each label value, and help."""


class Definition(NamedTuple):
    """What a metric means, and the names of its labels."""

    help: str
    labels: tuple[str, ...] = ()


DEFINITIONS: Final = {
    **{name: Definition(text) for name, _, text in _PLAIN},
    **{name: Definition(text, (label,)) for name, label, _, text in _LABELLED},
    "node_info": Definition("The node's name and zone.", ("node", "zone")),
    "memory_resident_bytes": Definition("Resident memory of the process."),
    "process_cpu_seconds_total": Definition("User and system CPU time of the process."),
    "http_responses_total": Definition("HTTP responses.", ("code",)),
    "requests_total": Definition("Requests that clients sent to this node.", ("operation",)),
    "errors_total": Definition("Errors that this node's clients got.", ("error",)),
    "refused_commands_total": Definition("Redis commands that were unknown, unsupported or invalid.", ("command",)),
    "misses_total": Definition("Reads that found no value.", ("reason",)),
    "request_duration_seconds": Definition(
        "Time from reading a request to writing its reply. Sampled under load.", ("operation",)
    ),
    "namespace_requests_total": Definition(
        "Reads by hit or miss, and sampled requests by ok or error.", ("cache_namespace", "outcome")
    ),
    "namespace_entries": Definition("Entries held, including replicas.", ("cache_namespace",)),
    "namespace_bytes": Definition("Bytes of the keys and records held.", ("cache_namespace",)),
    "member_down": Definition("1 for each member of the ring that is dead or stopped.", ("member", "state")),
    "machine_workers_down": Definition("A machine's members that are dead or stopped.", ("machine", "state")),
    "members_unreachable": Definition("Live members to which this node cannot send requests."),
    "alerts": Definition("Alerts that this node has raised.", ("alert",)),
    "node_condition": Definition("1 while this node is isolated, lagging, on standby or saturated.", ("condition",)),
    "member_condition": Definition(
        "1 for each peer that this node finds silent, slow, hidden behind a broken link or on standby.",
        ("member", "condition"),
    ),
}
"""Every metric, by its name without the prefix. The manual's list is generated from this."""

_USUAL_ERRORS: Final = ("NotEnoughReplicas", "OutOfMemory", "Overloaded", "TimedOut")
"""Shown from the start: Prometheus cannot see the increase of a series that appears with its first event."""


@attrs.frozen(eq=False)
class NodeCollector(Collector):
    """Collects the metrics of one node. ``http`` has the counts of its HTTP server."""

    scrape: Scrape
    http: Mapping[str, Any]

    def collect(self) -> Iterator[Metric]:
        """Return the metrics."""
        scrape = self.scrape
        values = {**scrape.reading.values, **{f"http_{name}": value for name, value in self.http.items()}}
        yield _family("node_info", {(scrape.node, scrape.zone): 1})
        for name, source, _ in _PLAIN:
            yield _family(name, {(): values[source]})
        for name, _, sources, _ in _LABELLED:
            yield _family(name, {each: values[source] for each, source in sources.items()})
        if scrape.resident_bytes is not None:
            yield _family("memory_resident_bytes", {(): scrape.resident_bytes})
        name = "process_cpu_seconds_total"  # Prometheus's standard name, without our prefix
        yield CounterMetricFamily(name, DEFINITIONS[name].help, scrape.cpu_s)
        yield _family("http_responses_total", {str(status): count for status, count in self.http["responses"].items()})
        yield from _requests(scrape)
        yield from _namespaces(scrape)
        yield from _health(scrape)
        yield from _conditions(scrape)


def _requests(scrape: Scrape) -> Iterator[Metric]:
    meter = scrape.meter
    requests = scrape.meter.requests()
    yield _family("requests_total", requests)
    yield _family("errors_total", dict.fromkeys(_USUAL_ERRORS, 0) | dict(meter.errors))
    yield _family("refused_commands_total", scrape.refused_commands)
    yield _family("misses_total", scrape.misses)
    duration = DEFINITIONS["request_duration_seconds"]
    histogram = HistogramMetricFamily("dynacache_request_duration_seconds", duration.help, labels=duration.labels)
    bounds = [*map(repr, BOUNDS_S), "+Inf"]
    for operation, counts in meter.latency.items():
        if requests[operation] or operation in ("get", "set"):
            buckets = list(zip(bounds, accumulate(counts), strict=True))
            histogram.add_metric([operation], buckets, meter.latency_sum_s[operation])
    yield histogram


def _namespaces(scrape: Scrape) -> Iterator[Metric]:
    seen = scrape.outcomes
    labels = sorted({DEFAULT_LABEL, *(label for label, _ in seen)})
    outcomes = {(label, end): seen[label, end] for label in labels for end in ("hit", "miss", "ok", "error")}
    yield _family("namespace_requests_total", outcomes)
    yield _family("namespace_entries", scrape.namespace_entries)
    yield _family("namespace_bytes", scrape.namespace_bytes)


def _health(scrape: Scrape) -> Iterator[Metric]:
    down = dict.fromkeys(scrape.reading.down.items(), 1)
    yield _family("member_down", down)
    machine_of = scrape.reading.machine_of
    workers = Counter((machine_of.get(member, member), state) for member, state in down)
    yield _family("machine_workers_down", workers)
    yield _family("members_unreachable", {(): len(scrape.reading.unreachable)})
    raised = Counter(alert["name"] for alert in scrape.alerts)
    yield _family("alerts", {name: raised[name] for name in SEVERITIES})


def _conditions(scrape: Scrape) -> Iterator[Metric]:
    peers = dict(scrape.conditions)
    own = peers.pop(scrape.node, ())
    yield _family("node_condition", {name: name in own for name in (*OWN_CONDITIONS, SATURATED)})
    yield _family("member_condition", {(peer, name): 1 for peer, names in peers.items() for name in names})


def _family(name: str, samples: Mapping[Any, float]) -> Metric:
    """Make a counter if the name ends in ``_total``, else a gauge. Samples are keyed by their label values."""
    definition = DEFINITIONS[name]
    kind = CounterMetricFamily if name.endswith("_total") else GaugeMetricFamily
    family = kind(f"dynacache_{name}", definition.help, labels=definition.labels)
    for key, value in samples.items():
        family.add_metric((key,) if isinstance(key, str) else key, value)
    return family
