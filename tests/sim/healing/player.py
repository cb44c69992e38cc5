"""Plays many histories at once on one simulated cluster, each on a key of its own."""

from collections import defaultdict
from contextlib import closing
from dataclasses import dataclass, field
from itertools import count
from types import SimpleNamespace

from dynacache import DynacacheError
from dynacache.client.handles.bitmaps import Bitmap
from dynacache.client.handles.hashes import Hash
from dynacache.client.handles.lists import List
from dynacache.client.handles.sets import SetOf
from dynacache.client.handles.sorted_sets import SortedSet
from dynacache.common.namespaces.names import qualify
from dynacache.common.placement.partitions import partition_of_key
from dynacache.core.datatypes.reading import read
from dynacache.core.versioning.records import packed
from sim.cluster import SimulatedCluster
from tests.sim.healing.histories import CUT_S, EARLY_S, FIRST_TTL_S, HEAL_S, LATE_S, LOOK_S, MINORITY, NEVER, History
from tests.sim.healing.oracle import TOLERANCE_S

_HANDLES = {"hash": Hash, "set": SetOf, "sorted_set": SortedSet, "list": List, "bitmap": Bitmap}
_NAMESPACES = {
    "plain": {},
    "defaulted": {"default_ttl_ms": FIRST_TTL_S * 1000},
    "sliding": {"default_ttl_ms": FIRST_TTL_S * 1000, "sliding": True},
}


@dataclass(frozen=True)
class Scene:
    """A cluster. The first two of five nodes are cut off, or the first of three."""

    nodes: int = 5
    small_side_level: str = "quorum"
    mode: str = "causal"
    skew_ms: int = 0
    fillers: int = 0
    """How many values of 2 KB each side writes at a time, to keep the stores full."""
    options: dict = field(default_factory=dict)


@dataclass
class Outcome:
    """What has become of one history."""

    history: History
    namespace: str
    key: str
    is_minority_small: bool
    """Whether the key's minority is the side with fewer nodes."""
    refused: set = field(default_factory=set)
    uncertain: set = field(default_factory=set)
    tokens: set = field(default_factory=set)
    end_s: float = NEVER
    has_converged: bool = False


def play(scene, histories, seed=1):
    """Return the outcome of each history."""
    with closing(SimulatedCluster.start(seed=seed, nodes=scene.nodes, latency="0.5ms", **scene.options)) as cluster:
        return _Player(cluster, scene).play(histories)


class _Player:
    def __init__(self, cluster, scene):
        self.cluster = cluster
        self.scene = scene
        self.small_side = cluster.nodes[: scene.nodes // 2]
        self.near = cluster.client(write_level=scene.small_side_level, timeout=2)
        self.far = cluster.client(timeout=2)
        self.numbers = count()
        for name, settings in _NAMESPACES.items():
            self.far.namespace(name).configure({"mode": scene.mode, **settings})
        for node in self.small_side if scene.skew_ms else ():
            cluster.fault("clock_offset", node=node, offset=f"{scene.skew_ms}ms")
        cluster.advance(3)
        self._probe()
        self._fill()
        self.start_s = cluster.now_s

    def play(self, histories):
        outcomes = [self._placed(history) for history in histories]
        steps = defaultdict(list)
        for outcome in outcomes:
            for step in outcome.history.steps:
                steps[step.at_s].append((outcome, step))
        events = {CUT_S: self._cut, EARLY_S[0] + 3: self._fill, LATE_S[0] - 5: self._fill}
        events |= dict.fromkeys((CUT_S + 3, CUT_S + 7, CUT_S + 14), self._probe)
        for at_s in sorted({*steps, *events}):
            self._wait_until(at_s)
            if at_s in events:
                events[at_s]()
            self._take(steps[at_s])
            assert self.cluster.now_s - self.start_s < at_s + TOLERANCE_S or not steps[at_s]
        self._wait_until(LOOK_S)
        self._look(outcomes)
        return outcomes

    def _wait_until(self, at_s):
        self.cluster.advance(max(0, self.start_s + at_s - self.cluster.now_s))

    def _cut(self):
        large_side = self.cluster.nodes[len(self.small_side) :]
        self.cluster.partition([*self.small_side, self.near], [*large_side, self.far], duration=HEAL_S - CUT_S)

    def _probe(self):
        """Let the clients find out which nodes they reach."""
        for client in (self.near, self.far):
            _run(client, [client.requests.get(f"probe{number}", timeout=1.5) for number in range(15)])

    def _fill(self):
        for client in (self.near, self.far):
            keys = [f"filler{next(self.numbers)}" for _ in range(self.scene.fillers)]
            _run(client, [client.requests.set(key, bytes(2_000)) for key in keys])

    def _locate(self, namespace, key):
        view = self.cluster.world.machines["n1"].node.cluster
        stored = qualify(namespace, key.encode())
        partition = partition_of_key(stored, view.partition_shift)
        return stored, partition, view.routes.route(partition).readers

    def _placed(self, history):
        """Find a key with owners on both sides. A call in flight reaches only the first owner."""
        namespace = {"default": "defaulted", "sliding": "sliding"}.get(history.start, "plain")
        has_call_in_flight = any(step.at_s == CUT_S for step in history.steps)
        while True:
            key = f"k{next(self.numbers)}"
            _, _, owners = self._locate(namespace, key)
            is_near = [owner in self.small_side for owner in owners]
            if is_near[0] if has_call_in_flight else any(is_near):
                return Outcome(history, namespace, key, is_minority_small=sum(is_near) == 1)

    def _client_of(self, outcome, step):
        is_near = (step.side == MINORITY) == outcome.is_minority_small
        return self.near if is_near and step.at_s >= CUT_S else self.far

    def _take(self, steps):
        for client in (self.near, self.far):
            own = [(outcome, step) for outcome, step in steps if self._client_of(outcome, step) is client]
            results = _run(client, [_call(client, outcome, step) for outcome, step in own])
            for (outcome, step), result in zip(own, results, strict=True):
                if isinstance(result, DynacacheError):
                    (outcome.refused if result.definite else outcome.uncertain).add(step)
                elif step.verb in ("touch", "remove") and not result:
                    outcome.refused.add(step)

    def _look(self, outcomes):
        for outcome in outcomes:
            outcome.has_converged = self._has_converged(outcome)
        far = self.far
        ttls = _run(far, [far.namespace(each.namespace).requests.ttl(each.key, level="all") for each in outcomes])
        contents = _run(far, [_read(far, each, "all") for each in outcomes])
        for outcome, ttl_s, content in zip(outcomes, ttls, contents, strict=True):
            outcome.end_s = NEVER if ttl_s is None else LOOK_S + ttl_s
            outcome.tokens = _tokens(content)

    def _has_converged(self, outcome):
        """Whether the owners agree before a read repairs them. They may remove tombstones at different times."""
        stored, partition, owners = self._locate(outcome.namespace, outcome.key)
        nodes = [self.cluster.world.machines[owner].node for owner in owners]
        records = [node.engine.peek(partition, stored) for node in nodes]
        is_live = any(record and read(record, nodes[0].turn.now_ms).found for record in records)
        return not is_live or len({record and packed.version_prefix(record) for record in records}) == 1


def _run(client, calls):
    """Send calls together, and return the result or error of each."""
    if calls:
        client.run(calls)
    results = []
    for call in calls:
        try:
            results.append(call.result(client.wall_ms()))
        except DynacacheError as error:
            results.append(error)
    return results


def _handle(requests, outcome):
    """Return a collection's handle whose methods return their calls unsent."""
    unsent = SimpleNamespace(requests=requests, execute=lambda call: call)
    return _HANDLES[outcome.history.kind](unsent, outcome.key)


def _call(client, outcome, step):
    requests = client.namespace(outcome.namespace).requests
    match step.verb, outcome.history.kind:
        case "read", _:
            return _read(client, outcome, "quorum")
        case "delete", _:
            return requests.delete(outcome.key)
        case "touch", _:
            return requests.touch(outcome.key, step.ttl_s)
        case "set", _:
            return requests.set(outcome.key, 1 << step.token, ttl=step.ttl_s)
        case "add", "counter":
            return requests.increment(outcome.key, 1 << step.token, ttl=step.ttl_s)
    return _collection_call(_handle(requests, outcome), outcome.history.kind, step)


def _collection_call(handle, kind, step):
    member = str(step.token)
    match step.verb, kind:
        case _, "bitmap":
            return handle.set(step.token, step.verb == "add", ttl=step.ttl_s)
        case "remove", _:
            return handle.remove(member)
        case _, "set":
            return handle.add(member, ttl=step.ttl_s)
        case _, "list":
            return handle.push_right(member, ttl=step.ttl_s)
        case _, "hash":
            return handle.set(member, 1, ttl=step.ttl_s)
    return handle.add_many({member: 1}, ttl=step.ttl_s)


def _read(client, outcome, level):
    requests = client.namespace(outcome.namespace).requests
    kind = outcome.history.kind
    if kind not in _HANDLES:
        return requests.get(outcome.key, level=level)
    method = {"hash": "fields", "set": "members", "bitmap": "positions"}.get(kind, "range")
    return getattr(_handle(requests, outcome), method)(level=level)


def _tokens(content):
    if isinstance(content, int):
        return {bit for bit in range(content.bit_length()) if content >> bit & 1}
    return {int(each[0] if isinstance(each, tuple) else each) for each in content or ()}
