"""Reads a node's figures once a second, evaluates its alerts, and serves the reports about both.

It belongs to the server because latency needs a real clock. The node core, and so the simulator, know nothing of it.
"""

import time
from collections import Counter, deque
from collections.abc import Callable
from contextlib import closing
from typing import Any, Final

import attrs
import trio

from dynacache.common.entropy import monotonic_now, wall_ms_now
from dynacache.common.parsing import format_address
from dynacache.common.placement.identity import has_machine, split_location
from dynacache.common.placement.table import MemberState
from dynacache.common.wire.requests import RID_AT
from dynacache.config import Config
from dynacache.core.cluster.swim.state import Liveness
from dynacache.core.events import ConnectionId, Note
from dynacache.core.node import Node
from dynacache.core.node.admin.conditions import observed_conditions
from dynacache.core.node.peers.members import GONE
from dynacache.core.observability.activity import OTHER_LABEL, Activity
from dynacache.core.observability.alerts import Alerts
from dynacache.core.observability.latency import merged
from dynacache.core.observability.readings import History, Reading, Scrape
from dynacache.core.observability.requests import KEY_OPERATIONS, READ_OPERATIONS, REFUSED, RequestMeter, Sample
from dynacache.core.observability.saturation import SATURATED, is_saturated
from dynacache.core.observability.slow_log import Sender, SlowLog
from dynacache.core.observability.summary import HISTORY_S, HOT_KEYS_SHOWN, RECENT_S, summarize
from dynacache.core.persistence.core import DiskFigures
from dynacache.errors import InvalidRequest, OutOfMemory
from dynacache.server.data_loop import DataLoop
from dynacache.server.memory import ResidentMemory
from dynacache.types import MissReason

INTERVAL_S: Final = 1.0
METRICS_OFF: Final = "metrics are off on this node: observability.metrics is false"
_NUMBERS: Final = (int, float)
_STATES: Final = {state: state.name.lower() for state in Liveness}
_DEFAULTS: Final = {"memory_at_floor": 0, **DiskFigures().by_name()}
"""The figures that a node without a memory limit or a data directory lacks."""


@attrs.define(eq=False)
class Monitor:
    """The metrics and alerts of one process. It outlives a node that is replaced in order to rejoin its cluster."""

    config: Config
    node_id: str
    loop: DataLoop
    note: Callable[[Note], None]
    meter: RequestMeter = attrs.field(init=False)
    slow_log: SlowLog = attrs.field(init=False)
    alerts: Alerts = attrs.field(init=False)
    _history: History = attrs.field(init=False)
    _past: deque[tuple[int, dict[str, Any]]] = attrs.field(
        factory=lambda: deque(maxlen=int(HISTORY_S / RECENT_S)), init=False
    )
    _met: set[str] = attrs.field(factory=set, init=False)
    """The members that this node has reached. Only they can be away, so a cluster that is being founded lacks none."""
    _most_away: int = attrs.field(default=0, init=False)
    """The most members that were away at once since the last entry of ``_past``."""
    _node: Node = attrs.field(init=False)
    _scraped_hits: int = attrs.field(default=0, init=False)
    _scraped_outcomes: Counter[tuple[str, str]] = attrs.field(factory=Counter, init=False)
    """The highest counts so far. A client can make a miss of a hit, but Prometheus takes any decrease for a restart."""
    _started_s: float = attrs.field(factory=monotonic_now, init=False)

    def __attrs_post_init__(self) -> None:
        settings = self.config.observability
        self.slow_log = SlowLog(settings.slow_request_ms / 1000, wall_ms_now)
        activity = Activity(settings.namespace_labels)
        slow_s = self.slow_log.threshold_s
        self.meter = RequestMeter(activity, slow_s, self._log_slow, self._is_translated, self._command_name)
        self.alerts = Alerts(self.node_id, self.config.alerts)
        self._history = History(max(self.config.alerts.window_s, RECENT_S))

    def watch(self, node: Node) -> None:
        """Measure this node from now on. Call it before anything is read or reported."""
        self._node = node
        self._scraped_hits = 0
        if self.config.observability.metrics:
            self.loop.meter = self.meter
            self._history.add(self.read())

    def _is_translated(self, number: ConnectionId) -> bool:
        connection = self.loop.transport.by_number.get(number)
        return connection is not None and connection.dialect is not None

    def _command_name(self, number: ConnectionId, rid: int) -> bytes | None:
        connection = self.loop.transport.by_number.get(number)
        return None if connection is None or connection.dialect is None else connection.dialect.command_name(rid)

    def _log_slow(self, sample: Sample, latency_s: float) -> None:
        connection = self.loop.transport.by_number.get(sample.connection)
        if connection is None or sample.message is None:
            return
        grant = connection.grant
        name = "" if grant is None or grant.is_root else grant.name
        native = Sender("native", format_address(*connection.address), name)
        dialect = connection.dialect
        sender = native if dialect is None else dialect.slow_sender(native, sample.message[RID_AT])
        if sender is not None:
            self.slow_log.add(sample.arrived_s, sample.arrived_s + latency_s, sender, *sample.describe())

    def report_topics(self) -> dict[str, Callable[[], dict[str, Any]]]:
        """Return the reports that come from these measurements."""
        if not self.config.observability.metrics:
            return dict.fromkeys(("alerts", "summary", "history"), _refuse)
        return {"alerts": self._alerts_report, "summary": self.summary, "history": self.past, "node": self._own_state}

    async def run(self) -> None:
        """Take readings and log changes of the alerts, until cancelled."""
        while True:
            await trio.sleep(INTERVAL_S)
            statistics = self._node.statistics()
            await trio.lowlevel.checkpoint()  # that was half of the work, and requests need not wait for the rest
            self.meter.tick(self.loop.transport.by_number)
            self._history.add(self._reading_with(statistics))
            self._remember(int(wall_ms_now() // 1000 // RECENT_S * RECENT_S))
            for note in self.alerts.evaluate(self._history.window(self.config.alerts.window_s), wall_ms_now()):
                self.note(note)

    def read(self) -> Reading:
        """Return the node's figures as they are now."""
        return self._reading_with(self._node.statistics())

    def _reading_with(self, statistics: dict[str, object]) -> Reading:
        node = self._node
        transport = self.loop.transport
        engine = self._node.engine
        owned = node.members.placement.owned_by(self.node_id)
        pacing = self.loop.admission.pacing.statistics
        gossip = node.members.swim.statistics().counters
        requests = self.meter.requests()
        members = [entry for entry in node.members.table.entries.values() if entry.state not in GONE]
        liveness = {entry.node_id: _STATES[node.reports.neighbors.liveness(entry.node_id)] for entry in members}
        states = Counter(liveness.values())
        reads = sum(requests[name] for name in READ_OPERATIONS)
        values = {
            **_DEFAULTS,
            **{name: value for name, value in statistics.items() if isinstance(value, _NUMBERS)},
            **{f"members_{state}": states[state] for state in _STATES.values()},
            "uptime_s": monotonic_now() - self._started_s,
            "ready": node.state.why_not_ready is None,
            "warming_partitions": len(engine.warming & owned),
            "owned_partitions": len(owned),
            "requests": sum(requests.values()),
            "errors": self.meter.errors.total(),
            "read_requests": reads,
            "write_requests": sum(requests.values()) - reads - requests[REFUSED],
            "waited_requests": pacing.waited_writes,
            "waited_s": pacing.waited_s,
            "busy_refusals": pacing.busy_refusals,
            "saturated_s": pacing.saturated_s,
            "out_of_memory": node.turn.errors_by_type[OutOfMemory.__name__],
            "storage_used_bytes": engine.budget.used_bytes,
            "unevictable_bytes": engine.budget.used_bytes
            + engine.admission.promised_bytes
            - engine.groups.evictable_bytes,
            "hints_pending": sum(node.hints.counts().values()),
            "other_connections": sum(not each.is_client for each in transport.by_number.values()),
            "connections_accepted": transport.traffic.accepted,
            "connections_refused": transport.traffic.refused,
            "gossip_received_bytes": gossip.bytes_received,
            "gossip_sent_bytes": gossip.bytes_sent,
            "probes": gossip.probes,
            "probes_failed": gossip.probes_failed + gossip.probes_answered_by_stream_only,
        }
        unlinked = [
            entry for entry in members if entry.node_id != self.node_id and not node.links.usable(entry.node_id)
        ]
        silent = {entry.node_id: entry.zone for entry in unlinked if entry.state is not MemberState.OUTSIDE}
        self._met = {name for name in liveness if name in self._met or name not in silent}
        values["members_away"] = sum(liveness[name] != "alive" for name in silent if name in self._met)
        return Reading(
            monotonic_now(),
            values,
            merged(self.meter.latency[name] for name in KEY_OPERATIONS),
            down={name: liveness[name] for name in silent if liveness[name] in ("dead", "left")},
            unreachable=[name for name in silent if liveness[name] == "alive"],
            machine_of={name: split_location(zone)[1] for name, zone in silent.items() if has_machine(zone)},
            hidden=node.links.hidden_peers(),
        )

    def summary(self) -> dict[str, Any]:
        """Return what the dashboard shows of this node, as of the last reading."""
        window = self._history.window(RECENT_S)
        # More keys than are shown, because a key's reads may be spread over several nodes.
        hot = self._node.sampling.hot_keys.top(2 * HOT_KEYS_SHOWN, monotonic_now())
        return {
            **self._alerts_report(),
            **self._node.reports.ready(),
            "uptime_s": round(monotonic_now() - self._started_s, 1),
            "conditions": self._conditions(),
            "figures": summarize(window),
            "hot_keys": [(each.key, each.reads_per_s) for each in hot],
        }

    def past(self) -> dict[str, Any]:
        """Return this node's figures of the last `HISTORY_S` seconds, each with its Unix time."""
        return {"samples": list(self._past)}

    def _remember(self, time_s: int) -> None:
        """All nodes round the time alike, so that their figures can be added."""
        window = self._history.window(RECENT_S)
        self._most_away = max(self._most_away, int(window.last.values["members_away"]))
        if not self._past or self._past[-1][0] != time_s:
            alive, suspect, dead = (window.last.values[f"members_{state}"] for state in ("alive", "suspect", "dead"))
            members = {"members_alive": alive, "members_not_stopped": alive + suspect + dead}
            self._past.append((time_s, summarize(window) | members | {"members_away": self._most_away}))
            self._most_away = 0

    def _conditions(self) -> dict[str, list[str]]:
        conditions = observed_conditions(self._node.cluster)
        if is_saturated(self._history.window(RECENT_S)):
            conditions.setdefault(self.node_id, []).append(SATURATED)
        return conditions

    def _own_state(self) -> dict[str, Any]:
        return {**self._node.reports.own_state(), "conditions": self._conditions()}

    def _alerts_report(self) -> dict[str, Any]:
        return {"node": self.node_id, "alerts": self.alerts.raised()}

    def scrape(self) -> Scrape:
        """Return everything that ``/metrics`` shows."""
        node = self._node
        other = node.engine.store.census.other
        entries = Counter({OTHER_LABEL: other.entries})
        size_bytes = Counter({OTHER_LABEL: other.size_bytes})
        for name, held in sorted(node.namespace_admin.held().items(), key=lambda item: -item[1][1]):
            label = self.meter.activity.label(name)
            entries[label] += held[0]
            size_bytes[label] += held[1]
        node.sampling.settle()
        reading = self.read()
        self._scraped_hits = max(self._scraped_hits, node.turn.counters.hits)
        self._scraped_outcomes |= self.meter.activity.outcomes
        by_reason = node.sampling.miss_counts.by_reason
        refused = node.namespace_admin.refusals.commands.by_name
        with closing(ResidentMemory()) as memory:
            resident_bytes = memory.bytes()
        return Scrape(
            node=self.node_id,
            zone=self.config.network.zone,
            reading=attrs.evolve(reading, values={**reading.values, "hits": self._scraped_hits}),
            meter=self.meter,
            outcomes=self._scraped_outcomes,
            misses={str(reason): by_reason[reason] for reason in MissReason},
            refused_commands={name: tally.total for name, tally in refused.items()},
            namespace_entries=entries,
            namespace_bytes=size_bytes,
            alerts=self.alerts.raised(),
            resident_bytes=resident_bytes,
            cpu_s=time.process_time(),
            conditions=self._conditions(),
        )


def _refuse() -> dict[str, Any]:
    raise InvalidRequest(METRICS_OFF)
