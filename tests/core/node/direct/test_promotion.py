"""The same requests and faults give the same replies, stores and hints with and without the direct write."""

from functools import cache
from random import Random

import attrs
import pytest

from dynacache.common.namespaces.names import qualify
from dynacache.common.placement.table import MemberState
from dynacache.common.wire.messages import CALL, COMMAND, DELETE, ERROR, GET, INCREMENT, SET, WRITE_MANY
from dynacache.core.coordinator.write.quorum import Quorum
from dynacache.core.events import LoopLag
from dynacache.core.node.direct import promotion
from dynacache.core.node.direct.promotion import PendingFlight
from dynacache.core.runtime.in_flight import Pending, Promotion
from dynacache.core.versioning.records import packed
from dynacache.types import WriteCondition
from tests.core.coordinator.ttl_requests import NUMBERS
from tests.core.node.direct.rig import DirectCluster

IF_ABSENT = int(WriteCondition.IF_ABSENT)
SEEDS = range(18)
FORWARDED_SEEDS = [*SEEDS[6:9], *SEEDS[12:15]]
ADMITTED_LATE_SEEDS = SEEDS[9:]
PROTOCOLS_BY_SEED = {15: "redis", 16: "http", 17: "redis cluster"}
STEPS_S = (0.0, 0.0015, 0.0025)
"""When a fault comes: while the writes travel, while the acknowledgements do, and after those."""


def addition(key, timeout_ms, ttl_ms):
    if key[-1] % 2:
        return [INCREMENT, key, 1, 0, timeout_ms, ttl_ms]
    return [CALL, key, NUMBERS["hash.set"], [[b"\1field", 1, b"%d" % timeout_ms]], 0, timeout_ms, ttl_ms]


@attrs.define
class Scene:
    """Node n1 coordinates sets. ``peers`` are the other owners of the first key. The client calls ``entry``."""

    cluster: DirectCluster
    entry: str
    random: Random
    keys: list[bytes]
    peers: list[str]
    is_many: bool
    step_s: float
    deletes: bool
    adds: bool
    only_if_absent: bool = False

    def send(self, timeout_ms=2_000):
        random = self.random
        ttl_ms, tags = random.choice([0, 60_000]), random.choice([None, [b"tag"]])
        if self.only_if_absent:
            requests = [[SET, key, 1, b"v", 0, timeout_ms, ttl_ms, 0, IF_ABSENT] for key in self.keys]
        elif self.adds:
            requests = [addition(key, timeout_ms, ttl_ms) for key in self.keys]
        elif self.deletes and self.is_many:
            requests = [[WRITE_MANY, self.keys, None, 0, timeout_ms, 0, random.randbytes(8), None]]
        elif self.deletes:
            requests = [[DELETE, key, 0, timeout_ms, 0, 0, None, random.randbytes(8)] for key in self.keys]
        elif self.is_many:
            values = [each for _ in self.keys for each in (1, random.randbytes(8))]
            requests = [[WRITE_MANY, self.keys, values, 0, timeout_ms, ttl_ms, random.randbytes(8), tags]]
        else:
            options = [0, timeout_ms, ttl_ms, 0, 0, None]
            requests = [[SET, key, 1, random.randbytes(8), *options, random.randbytes(8), tags] for key in self.keys]
        self.cluster.ask_many(self.entry, requests, 0.0)
        if self.entry != "n1":
            self.cluster.run(0.001)  # until n1 has them
        self.cluster.ask(self.entry, [GET, self.keys[0]], self.step_s)

    def silence(self, count):
        for peer in self.peers[:count]:
            self.cluster.block("n1", peer)


def no_fault(scene):
    scene.send()


def refusal(scene):
    for peer in scene.peers[: scene.random.randint(1, 2)]:
        scene.cluster.add_disk(peer)
        scene.cluster.nodes[peer].state.disk_failed = True
    scene.send()


def conflict(scene):
    key = scene.keys[0]
    for peer in scene.peers:
        node = scene.cluster.nodes[peer]
        later = scene.cluster.instant(peer).wall_ms + 100 << 16
        record, _ = packed.write(None, node.local.issuer, later, 0, 1, b"missed", node.turn.now_ms)
        node.engine.put(scene.cluster.partition(key), key, record)
        node.turn.clock.last = later
    scene.send()


def lost_link(scene):
    scene.silence(1)
    scene.send()
    scene.cluster.cut_link("n1", scene.peers[0])


def slow_peers(scene):
    scene.silence(2)
    scene.send()


def timeout(scene):
    scene.silence(scene.random.randint(1, 2))
    scene.send(timeout_ms=300 if scene.is_many else 1_500)


def ring_change(scene):
    scene.cluster.set_state(scene.peers[0], MemberState.LEAVING, known_to=tuple(scene.peers))
    scene.send()


def stop(scene):
    scene.silence(1)
    scene.send()
    scene.cluster.stop("n1", 5.0)


def clock_jump(scene):
    scene.step_s = 0.0
    scene.send()
    scene.cluster._wire.clear()  # only the writes are lost, so that the node can ask its peers for the time
    scene.cluster.nodes["n1"].turn.clock.last += 60_000 << 16
    scene.cluster.wall_offset_ms["n1"] = 60_000
    scene.cluster.tell("n1", LoopLag(0.0))
    scene.cluster.run(0.06)
    scene.cluster.wall_offset_ms["n1"] = 0


def failed_disk(scene):
    scene.cluster.add_disk("n1")
    scene.silence(1)
    scene.send()
    scene.cluster.disk_error = OSError("no space")
    scene.cluster.write_log("n1")


def retired_marker(scene):
    scene.silence(1)
    scene.send()
    node = scene.cluster.nodes["n1"]
    node.turn.call_at(0.0, lambda: node._abort_requests(lambda key, record: True))


PROMOTIONS = {
    refusal: "replied",
    conflict: "replied",
    lost_link: "lost",
    slow_peers: "slow",
    timeout: "overdue",
    ring_change: "promoted",
    stop: "promoted",
    clock_jump: "promoted",
    failed_disk: "promoted",
    retired_marker: "distrust",
}


def history(fault, seed, *, is_direct, deletes=False, adds=False):
    """Yield what clients and stores show at several times after a fault."""
    random = Random(seed)
    cluster = DirectCluster(3 if seed < 3 else 5, repair=False, is_direct=is_direct)
    cluster.admits_late = seed in ADMITTED_LATE_SEEDS
    node = cluster.nodes["n1"]
    is_forwarded = seed in FORWARDED_SEEDS
    protocol = PROTOCOLS_BY_SEED.get(seed, "native")
    cluster.connect("n1", protocol)
    namespace = "" if adds else random.choice(["", "app"])
    is_many = seed % 2 == 0 and protocol == "native" and not (is_forwarded or adds)
    cluster.ask("n1", [COMMAND, "namespace_set", {"name": "app", "options": {"default_ttl_ms": 90_000}}], 1.0003)
    owners = {key: cluster.owners(key) for key in (qualify(namespace, b"k%d" % number) for number in range(30))}
    places = 1 if is_many or is_forwarded or deletes or adds else 3
    own_keys = [key for key in owners if "n1" in owners[key][:places]]
    entry = min(set(cluster.nodes) - set(owners[own_keys[0]])) if is_forwarded else "n1"
    own_keys = [key for key in own_keys if not is_forwarded or entry not in owners[key]]
    keys = random.choices(own_keys, k=random.choice([1, 4]))
    peers = [name for name in owners[keys[0]] if name != "n1"]
    if deletes:
        keys = list(dict.fromkeys(keys))
        cluster.ask_many("n1", [[SET, key, 1, b"old"] for key in keys])
        node.counters.direct_sets = 0
    if adds:
        keys = list(dict.fromkeys(keys))
        for _ in range(2):  # the first extension of a TTL reads a quorum
            cluster.ask_many("n1", [addition(key, 0, 60_000) for key in keys])
        node.counters.direct_additions = 0
    cluster.replies.clear()
    fault(Scene(cluster, entry, random, keys, peers, is_many, STEPS_S[seed % 3], deletes, adds))
    for seconds in (0.03, 0.3, 0.3, 1.8):
        cluster.run(seconds)
        standby = {name: set(each.cluster.routes.standby) for name, each in cluster.nodes.items()}
        replies = {rid: list(each) for rid, each in cluster.replies.items()}
        if protocol.startswith("redis") and len(replies) <= len(keys):
            replies = "incomplete"  # a flight answers the sets of a Redis pipeline together
        yield replies, cluster.versions(keys), standby
    flights = node.direct_writes.flights
    if not (is_forwarded and fault is ring_change):  # those are sent again, when their owners may be changing
        counters = node.counters
        assert counters.direct_sets + counters.direct_deletes + counters.direct_additions == is_direct * len(keys)
    assert (flights.by_id, flights.unanswered_cost, node.key_order.sets) == ({}, 0, {})
    assert len(cluster.replies) > (1 if is_many else len(keys))


@pytest.fixture(autouse=True)
def prompt_replicas(monkeypatch):
    """No replica delays its answer to a flight."""
    monkeypatch.setattr(Quorum, "_allows_delays", lambda *_: False)


@cache
def history_of_turns(fault, seed):
    return list(history(fault, seed, is_direct=False))


@pytest.mark.slow
@pytest.mark.parametrize("fault", [no_fault, *PROMOTIONS])
def test_a_flight_ends_as_the_writes_of_a_turn_do(fault):
    for seed in SEEDS:
        assert list(history(fault, seed, is_direct=True)) == history_of_turns(fault, seed), seed


@pytest.mark.slow
@pytest.mark.parametrize("fault", [no_fault, *PROMOTIONS])
def test_a_flight_of_deletes_ends_as_those_of_a_turn_do(fault):
    for seed in (0, 1, 4, 5, 6, 10, 14, 15):
        direct, turns = (list(history(fault, seed, is_direct=each, deletes=True)) for each in (True, False))
        assert direct == turns, seed


@pytest.mark.slow
@pytest.mark.parametrize("fault", [no_fault, *PROMOTIONS])
def test_a_flight_of_additions_ends_as_their_transactions_do(fault):
    for seed in (0, 1, 4, 5, 6, 10, 14, 15):
        direct, turns = (list(history(fault, seed, is_direct=each, adds=True)) for each in (True, False))
        assert direct == turns, seed


@pytest.mark.parametrize(("fault", "method"), PROMOTIONS.items())
def test_the_comparison_fails_without_each_promotion(fault, method, monkeypatch):
    real = PendingFlight.promoted
    if method == "promoted":  # only for the callers outside the flight
        monkeypatch.setattr(PendingFlight, "slow", lambda flight: real(flight, Promotion.SLOW_PEER).slow())
        monkeypatch.setattr(PendingFlight, "lost", lambda flight, peer: real(flight, Promotion.LOST_LINK).lost(peer))
    if method == "replied":
        monkeypatch.setattr(promotion, "is_plain_acknowledgement", lambda _: True)
    else:
        monkeypatch.setattr(PendingFlight, method, getattr(Pending, method))
    pairs = (zip(history(fault, seed, is_direct=True), history_of_turns(fault, seed), strict=True) for seed in SEEDS)
    assert any(direct != turns for each in pairs for direct, turns in each)


def outcome_of_first_writes(fault, seed, *, is_direct, only_if_absent):
    """Return the replies to writes of absent keys, and the stores long after a fault."""
    random = Random(seed)
    cluster = DirectCluster(3 if seed < 3 else 5, repair=False, is_direct=is_direct)
    cluster.connect("n1", "redis" if seed % 2 else "native")
    cluster.run(1.0003)
    keys = random.sample([key for key in (b"k%d" % n for n in range(40)) if cluster.owners(key)[0] == "n1"], 3)
    peers = cluster.owners(keys[0])[1:]
    cluster.replies.clear()
    fault(Scene(cluster, "n1", random, keys, peers, False, STEPS_S[seed % 3], False, True, only_if_absent))
    cluster.run(4)
    for node in cluster.nodes.values():
        assert not node.local.proposed
        assert not node.direct_writes.first_writes.waiting_count
    replies = [reply[:3] for _, (reply,) in sorted(cluster.replies.items()) if type(reply[2]) is not dict]
    assert len(replies) == len(keys) + 1
    return replies, cluster.versions(keys)


@pytest.mark.slow
@pytest.mark.parametrize("fault", [no_fault, *PROMOTIONS])
def test_direct_adds_end_as_their_transactions_do(fault):
    for seed in range(6):
        direct, turns = (
            outcome_of_first_writes(fault, seed, is_direct=each, only_if_absent=True) for each in (True, False)
        )
        assert direct == turns, seed


@pytest.mark.slow
@pytest.mark.parametrize("fault", [no_fault, *PROMOTIONS])
def test_creations_get_the_replies_of_their_transactions(fault):
    """They ask more owners than a transaction would, so a fault may meet only one of the two."""
    for seed in range(6):
        direct, turns = (
            outcome_of_first_writes(fault, seed, is_direct=each, only_if_absent=False) for each in (True, False)
        )
        for ours, theirs in zip(direct[0], turns[0], strict=True):
            assert ours == theirs or ERROR in (ours[0], theirs[0]), seed
