"""Runs a scenario: nodes with the default configuration, and the ordinary client with a thread for each call."""

from collections.abc import Callable
from functools import partial
from typing import Final

import attrs

from dynacache.client.settings import parse_settings
from dynacache.common.placement.partitions import partition_of_key
from dynacache.config import MembershipConfig
from dynacache.core.node import Node
from dynacache.core.runtime.counters import Counters
from dynacache.core.storage.eviction.ghosts import GHOST_BYTES
from dynacache.errors import InvalidOption, UnavailableError

from ..faults.draw import node_names
from ..faults.requests import inject, nodes_of
from ..faults.values import Mistake
from ..faults.wording import seconds
from ..hosting.client import HostedClient
from ..hosting.settings import arrange
from ..hosting.threads import Scheduler, SimThread
from ..hosting.url import URL, Hosts
from ..recording.frames import Moment
from ..report.recording import Period, Recording
from ..world.wiretap import Wiretap
from ..world.world import PORT, World
from .calling import Caller, read_remains
from .history import Hints, History, name_value
from .load import Call, Kind
from .ring_changes import ring_changes
from .scenario import Event, Scenario

SETTLE_LIMIT_S: Final = 300.0
_STEP_S: Final = 0.5
_TIE_S: Final = 1e-9
"""A fault begins after an earlier one that ends at the same time."""
_WARM_UP_S: Final = 3.0
"""New nodes measure each other's clocks and agree on a protocol version in this time."""

Progress = Callable[[float], object]
"""Called with the seconds of load that were played since its last call."""


def play(scenario: Scenario, seed: int, progress: Progress = lambda _: None, *, records: bool = False) -> History:
    """Run a scenario, and with ``records`` keep its messages. Raises InvalidOption for a fault that cannot begin."""
    stage = _Stage(scenario, _world_of(scenario, seed))
    try:
        if records:
            stage.record()
        stage.prepare()
        stage.perform(progress)
        return stage.history()
    finally:
        stage.scheduler.stop()


def _world_of(scenario: Scenario, seed: int) -> World:
    world = World(attrs.evolve(scenario.cluster, seed=seed))
    world.trouble.silent_share = 0.0
    arrange(world, scenario.zones, scenario.zone_latency_s)
    for machine in world.machines.values():
        machine.config = attrs.evolve(machine.config, membership=MembershipConfig())
    return world


def _emptied_bytes(node: Node) -> int:
    """An evicted key leaves a ghost, and keeps its place in the Merkle trees."""
    held = node.engine.statistics()
    return held.usage.total_bytes - held.usage.entries_bytes + GHOST_BYTES * held.entries


class _Stage:
    def __init__(self, scenario: Scenario, world: World) -> None:
        self._scenario = scenario
        self._world = world
        self.scheduler = Scheduler(world.heap, self._run_heap)
        self._hosts = Hosts(world, self.scheduler)
        self._clients: dict[str, HostedClient] = {}
        self._calls: list[Call] = []
        self._caller = Caller(scenario.load, lambda: world.heap.now_s, self.scheduler.sleep)
        self._planned = scenario.calls(world.options.seed)
        self._unanswered = 0
        self._tap: Wiretap | None = None
        self._running: dict[SimThread | None, Call] = {}
        self._start_s = 0.0
        self._had_hot_keys = False
        self._empty_bytes = 0
        """The memory that the largest store takes when all its keys are evicted."""
        self._counters: list[Counters] = []
        """Of every process, including those that have exited."""
        for machine in world.machines.values():
            machine.settings = attrs.evolve(machine.settings, prepare=partial(self._watch, machine.settings.prepare))

    def record(self) -> None:
        """Record every message, with the call that has sent it."""
        self._tap = Wiretap(self._world.recorder, lambda: self._running.get(self.scheduler.current))
        self._tap.attach(self._world.network)

    def prepare(self) -> None:
        """Form the cluster, give every key a value on all its owners, and connect the clients."""
        scenario = self._scenario
        world = self._world
        world.begin(reads_gauges=False)
        if not self._wait_until(lambda: not world.unfinished(trees=False)):
            raise UnavailableError(f"the simulated cluster did not form: {world.unfinished(trees=False)}")
        self.scheduler.sleep(_WARM_UP_S)
        with self._patient_client("(setup)") as setup:
            self._calls += self._caller.fill(setup, scenario.keys)
            self._calls += self._caller.prepare(setup, self._planned)
        self._empty_bytes = max(_emptied_bytes(each.node) for each in world.machines.values() if each.node is not None)
        for name, own in scenario.clients.items():
            levels = scenario.levels_of(name)._asdict()
            settings = parse_settings(URL, 1, 1, lazy=True, timeout=scenario.timeout_s, zone=own.zone, **levels)
            self._clients[name] = client = HostedClient(self._hosts.add(settings, name))
            client.ping(timeout=60)
            client.get_many(scenario.load.keys_of(name), timeout=60)
            if scenario.cluster.local_reads:
                self._connect_to_every_node(client)
        self.scheduler.sleep(_STEP_S)

    def perform(self, progress: Progress) -> None:
        """Run the load and the faults, and then let the cluster settle without any calls."""
        heap = self._world.heap
        self._start_s = heap.now_s
        if self._tap is not None:
            self._tap.begin_s = heap.now_s
        for index, event in enumerate(self._scenario.events):
            heap.after(event.begin_s + index * _TIE_S, self._inject, event)
        for call in self._planned:
            heap.after(call.begin_s, self.scheduler.start, partial(self._make, call))
            self._unanswered += 1
        end_s = self._start_s + self._scenario.duration_s
        while (before_s := heap.now_s) < end_s:
            self.scheduler.jump(min(end_s, before_s + _STEP_S))
            progress(heap.now_s - before_s)
        self._world.end_faults()
        self._wait_until(lambda: not self._unanswered)
        for client in self._clients.values():
            client.close()
        self._wait_until(lambda: not self._world.unfinished())

    def history(self) -> History:
        """Return the history. The last reads are not part of it, because they repair the replicas."""
        world = self._world
        placement = next(each.node.members.placement for each in world.machines.values() if each.node is not None)
        keys = dict.fromkeys(call.key for call in self._calls if call.kind not in (Kind.LOCK, Kind.INVALIDATE_TAG))
        owners = {key: placement.owners(partition_of_key(key.encode(), placement.shift)) for key in keys}
        changes = [attrs.evolve(change, at_s=change.at_s - self._start_s) for change in world.recorder.store_events]
        recording = None if self._tap is None else self._recording(self._tap)
        hints = Hints(
            stored=sum(each.hints_stored for each in self._counters),
            delivered=sum(each.hints_delivered + each.hints_offered for each in self._counters),
            dropped=sum(each.hints_superseded + each.hints_expired + each.hints_lost for each in self._counters),
        )
        unfinished = world.unfinished()
        with self._patient_client("(audit)") as auditor:
            remains = read_remains(auditor, self._calls)
        return History(
            self._calls,
            changes,
            owners,
            remains,
            hints,
            unfinished,
            self._had_hot_keys,
            trace=world.recorder.digest(),
            zero_s=self._start_s,
            ring_changes=ring_changes(self._scenario, world.recorder.notes, self._start_s),
            warnings=[*self._low_limits(), *self._delayed_stops()],
            recording=recording,
        )

    def _recording(self, tap: Wiretap) -> Recording:
        """A fault that ends gives way to one that begins at the same time."""
        start_s = self._start_s
        faults = [
            Period(Moment(start_s + event.begin_s, 0, 1), Moment(start_s + event.end_s, 0), event.effect)
            for event in self._scenario.events
        ]
        return Recording.of(self._world, tap, faults, name_value, zero_s=start_s)

    def _delayed_stops(self) -> list[str]:
        return [
            f"{node} put off its stop at {seconds(self._stop_s(node, at_s - self._start_s))} to keep its data"
            f" available for {', '.join(fields['needed_by'])}, so that fault began and ended later than shown."
            for at_s, node, event, fields in self._world.recorder.notes
            if event == "node.stop_delayed"
        ]

    def _stop_s(self, node: str, delayed_s: float) -> float:
        """Return when a delayed stop was due. The node reports the delay only after it has asked its co-owners."""
        stops = (event for event in self._scenario.events if event.kind == "stop")
        due_s = [event.begin_s for event in stops if any(node in nodes_of(fault) for fault in event.faults)]
        return max((each for each in due_s if each <= delayed_s + _TIE_S), default=round(delayed_s, 3))

    def _low_limits(self) -> list[str]:
        return [
            f"{event.place}: the limit is below the {self._empty_bytes:,} bytes of an empty store, so the node"
            " has next to no room, and may refuse every set. To test eviction, raise the limit."
            for event in self._scenario.events
            if event.kind == "memory" and event.faults[0].arguments["limit_bytes"] <= self._empty_bytes
        ]

    def _connect_to_every_node(self, client: HostedClient) -> None:
        """Local reads open no connection to another zone, so the first writes would include a handshake."""
        for node in node_names(self._world.options):
            ping = client.requests.ping(timeout=60)
            ping.address = (node, PORT)
            client.execute(ping)

    def _patient_client(self, name: str) -> HostedClient:
        return HostedClient(self._hosts.add(parse_settings(URL, 1, 1, lazy=True, timeout=60, zone=""), name))

    def _watch(self, prepare: Callable[[Node], None], node: Node) -> None:
        prepare(node)
        self._counters.append(node.counters)

    def _make(self, call: Call) -> None:
        client = self._clients[call.client]
        self._calls.append(call)
        self._had_hot_keys |= bool(client.shortcuts.spreader.hot)
        self._running[self.scheduler.current] = call
        self._caller.make(client, call)
        del self._running[self.scheduler.current]
        call.end_s = max(call.begin_s, self._world.heap.now_s - self._start_s)
        self._unanswered -= 1

    def _inject(self, event: Event) -> None:
        try:
            for fault in event.faults:
                inject(self._world.trouble, fault)
        except Mistake as mistake:
            raise InvalidOption(f"{event.place}: {mistake}") from None

    def _wait_until(self, is_done: Callable[[], bool]) -> bool:
        for _ in range(int(SETTLE_LIMIT_S / _STEP_S)):
            if is_done():
                return True
            self.scheduler.sleep(_STEP_S)
        return False

    def _run_heap(self, until_s: float) -> None:
        self._world.heap.halted = False
        self._world.heap.run(until_s)
        if self._world.error is not None:
            raise RuntimeError(self._world.failure) from self._world.error
