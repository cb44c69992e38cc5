"""A direct read gives the reply that a turn would give, or none."""

from collections import Counter
from random import Random
from unittest.mock import Mock, patch

import pytest

from dynacache.client.options import Options
from dynacache.client.requests import Requests
from dynacache.common.namespaces.names import qualify
from dynacache.common.wire.messages import (
    COMMAND,
    DELETE,
    DONE,
    ERROR,
    GET,
    GET_HITS,
    HIT_MISSED,
    HITS,
    MISS,
    PAYLOAD_SLIDING,
    RESULT,
    SET,
    VALUE,
)
from dynacache.common.wire.metadata import META_LEASE
from dynacache.config import Config
from dynacache.config.persistence import PersistenceConfig
from dynacache.core.coordinator.read.local import LocalReader
from dynacache.core.events import HTTP_ROUTING
from dynacache.core.node.direct.reads import ROOM_BYTES
from dynacache.core.redis.pins import Pins
from tests.core.node.collection_cases import call, draw_call, draw_change
from tests.core.node.read_cases import NOT_CURRENT, draw_read, load, state_of, without_id
from tests.core.persistence.lone import Lone, disk_of
from tests.fake_cluster import CLIENT, FakeCluster, _through_the_wire
from tests.messages import set_message

NAMESPACES = {"app": {}, "pair": {"replication_factor": 2}, "careful": {"default_read_level": "quorum"}}


def directly(cluster, request, name="n1"):
    message = _through_the_wire([request[0], cluster.next_rid, *request[1:]])
    return _through_the_wire([cluster.nodes[name].direct.read(cluster.instant(name), CLIENT, message)])[0]


def draw_write(random, requests, key):
    if random.random() < 0.1:
        return without_id(requests.invalidate_tag("t"))
    ttl = random.choice([None, 0.05, 1, 60])
    value = random.randbytes(random.randrange(9))
    stored = requests.set("k", value, ttl=ttl, tags=random.choice([(), ["t"]]), sliding=ttl == 1)
    request = without_id(random.choice([stored] * 4 + [requests.delete("k"), requests.increment("k")]))
    request[1] = key
    return request


def history(seed, answered=None, draw_write=draw_write, draw_read=draw_read, namespaces=NAMESPACES):
    """Return replies and states. With ``answered``, reads are first tried directly, and counted there."""
    cluster, random, requests, seen = FakeCluster(3 + seed % 2), Random(seed), Requests(Options(), b"c" * 8), []
    for name, options in namespaces.items():
        assert cluster.ask("n1", [COMMAND, "namespace_set", {"name": name, "options": options}])[0] != ERROR
    keys = [b"k%d" % number for number in range(6)]
    keys += [qualify(name, key) for name in namespaces for key in (b"k", b"{tag}k")]
    for _ in range(400):
        name = random.choice(["n1", "n2"])
        node = cluster.nodes[name]
        if random.random() < 0.25:
            cluster.ask(name, draw_write(random, requests, random.choice(keys)), 0.01)
            continue
        request = draw_read(random, keys)
        clock, node.direct.wake = (node.turn.clock.last, node.turn.clock.highest_wall_ms), Mock()
        reply = None if answered is None else directly(cluster, request, name)
        if reply is None or node.direct.wake.called:  # so that both histories tick once
            node.turn.clock.last, node.turn.clock.highest_wall_ms = clock
        if reply is None:
            reply = cluster.ask(name, request, 0.01)
        else:
            answered[reply[0], len(request)] += 1
            cluster.next_rid += 1
            if node.direct.wake.called:
                cluster.ask_many(name, [], 0)
            cluster.run(0.01)
        seen.append((reply, state_of(node)))
    return seen


@pytest.mark.parametrize("seed", range(2))
def test_replies_counters_and_eviction_state_are_those_of_the_general_path(seed):
    answered = Counter()
    direct = history(seed, answered)
    with patch.object(LocalReader, "get", return_value=None):
        general = history(seed)
    for (reply, state), (general_reply, general_state) in zip(direct, general, strict=True):
        assert reply == general_reply
        assert state == general_state, reply
    assert answered.keys() >= {(VALUE, 2), (VALUE, 5), (VALUE, 9), (MISS, 2), (MISS, 9), (HITS, 5)}


@pytest.mark.parametrize("packs", [True, False])
def test_reads_of_collections_are_those_of_the_general_path(monkeypatch, packs):
    monkeypatch.setattr("dynacache.core.versioning.collections.record.packs", packs)
    answered = Counter()
    namespaces = {**NAMESPACES, "app": {"default_ttl_ms": 1_000, "sliding": True}}
    direct = history(int(packs), answered, draw_change, draw_call, namespaces)
    general = history(int(packs), None, draw_change, draw_call, namespaces)
    for (reply, state), (general_reply, general_state) in zip(direct, general, strict=True):
        assert reply == general_reply
        assert state == general_state, reply
    assert answered[RESULT, 6] > 20
    assert any(state["slid"] for _, state in direct)


class Rig:
    """Node n1, with a key that it leads and one that it does not. Both are read directly at first."""

    def __init__(self):
        self.cluster = cluster = FakeCluster()
        self.node = cluster.nodes["n1"]
        keys = [b"k%d" % number for number in range(40)]
        self.led, self.led_absent, *_ = (key for key in keys if cluster.owners(key)[0] == "n1")
        self.other, self.other_absent, *_ = (key for key in keys if cluster.owners(key)[0] != "n1")
        for key in (self.led, self.other):
            assert cluster.ask("n1", set_message(key, b"value", ttl_ms=10_000))[0] == DONE
            assert self.get(key)[3] == b"value"
        self.led_set, self.other_set = (
            next(key for key in reversed(keys) if (cluster.owners(key)[0] == "n1") == leads) for leads in (True, False)
        )
        for key in (self.led_set, self.other_set):
            cluster.ask("n1", call(key, "set.add", [b"a"]))
            assert self.members(key)[2] == [b"a"]

    def members(self, key):
        return directly(self.cluster, call(key, "set.members"))

    def get(self, key):
        return directly(self.cluster, [GET, key])

    def get_many(self, *keys):
        return directly(self.cluster, [GET_HITS, list(keys), 0, 0, True])[2:]


@pytest.fixture
def rig():
    return Rig()


@pytest.mark.parametrize("name", NOT_CURRENT)
def test_a_node_that_is_not_current_needs_a_turn(rig, name):
    rig.cluster.ask_many("n1", [], 0)  # the change is made as if by this turn, in the millisecond of the last read
    NOT_CURRENT[name](rig)
    assert rig.get(rig.led) is None
    assert directly(rig.cluster, [GET_HITS, [rig.led]]) is None
    assert rig.members(rig.led_set) is None


@pytest.mark.parametrize("fsync", ["always", "everysec"])
def test_a_read_waits_for_the_disk_where_its_write_does(fsync):
    lone = Lone(disk_of({}), fsync)
    lone.flush()
    lone.set(b"key", b"value")
    early = lone.node.direct.read(lone.now(), CLIENT, [GET, 2, b"key"])
    assert (early is None) == (fsync == "always")
    lone.flush()
    assert lone.node.direct.read(lone.now(), CLIENT, [GET, 2, b"key"])[3] == b"value"


@pytest.mark.parametrize("earlier", [[GET, 2], [SET, 1, b"new"], [DELETE]])
def test_a_read_does_not_overtake_an_unanswered_request(rig, earlier):
    assert rig.cluster.ask("n1", [earlier[0], rig.other, *earlier[1:]], 0) is None
    assert rig.get(rig.other) is None
    rig.cluster.run(0.05)
    assert rig.get(rig.other) is not None


def test_a_batch_is_answered_up_to_its_first_request_that_needs_a_turn(rig):
    batch = [[GET, 1, rig.led], [DELETE, 2, rig.led], [GET, 3, rig.led]]
    assert rig.node.direct.read_leading(rig.cluster.instant("n1"), CLIENT, batch) == [(VALUE, 1, 1, b"value")]


@pytest.mark.parametrize("cause", ["warming", "pinned", "http"])
def test_a_key_that_is_not_local_needs_a_turn(rig, cause):
    pins = Pins()
    pins.add(rig.other)
    pins.add(rig.other_set)
    rig.cluster.ask_many("n1", [], 0)
    if cause == "warming":
        for key in (rig.other, rig.other_set):
            rig.node.engine.warming.add(rig.cluster.partition(key))
    else:
        rig.node.router.connected(CLIENT, pins.policy() if cause == "pinned" else HTTP_ROUTING)
    assert rig.get(rig.other) is None
    assert rig.members(rig.other_set) is None
    assert rig.get_many(rig.led, rig.other) == [[1, 0], [b"value", None]]


def test_only_a_first_owner_that_has_not_evicted_the_key_misses_alone(rig):
    rig.node.engine.evictor.evict(None, 0, 10)
    assert rig.get(rig.led_absent)[0] == MISS
    assert (rig.get(rig.other_absent), rig.get(rig.led)) == (None, None)
    assert rig.get_many(rig.led_absent, rig.other_absent, rig.led)[0] == [HIT_MISSED, 0, 0]


def test_a_refresh_needs_a_turn(rig):
    assert directly(rig.cluster, load(rig.led))[4][META_LEASE] is False
    assert directly(rig.cluster, load(rig.led, share=0.99)) is None


def test_only_a_first_owner_that_has_not_evicted_the_key_grants_a_lease(rig):
    rig.node.engine.evictor.evict(None, 0, 10)
    grants = [
        directly(rig.cluster, load(rig.led_absent, holder=holder))[3][META_LEASE] for holder in (b"a", b"b", b"a")
    ]
    assert grants == [True, False, True]
    assert directly(rig.cluster, load(rig.other_absent)) is None
    assert directly(rig.cluster, load(rig.led)) is None


def test_expiry_follows_the_hybrid_clock(rig):
    rig.cluster.ask("n1", set_message(rig.led_absent, b"value", ttl_ms=300), 0.01)
    rig.node.turn.clock.last += 400 << 16
    assert rig.get(rig.led_absent)[0] == MISS


def test_other_keys_are_served_while_an_invalidation_is_unswept(rig):
    requests = Requests(Options(), b"c" * 8)
    rig.cluster.ask("n1", without_id(requests.invalidate_tag("swept first")), 1.0)
    rig.cluster.ask("n1", without_id(requests.set(rig.led, b"tagged", tags=["t"])))
    rig.cluster.ask("n1", without_id(requests.invalidate_tag("t")), 0.02)
    assert rig.get(rig.led) is None
    assert rig.get(rig.other)[3] == b"value"
    assert rig.get_many(rig.led, rig.other) == [[0, 1], [None, b"value"]]
    assert b"tagged" in rig.cluster.record("n1", rig.led), "only a turn changes the store"


def test_replies_stay_within_the_free_allowance(rig):
    rig.cluster.ask("n1", [SET, rig.led, 1, bytes(ROOM_BYTES)])
    rig.cluster.ask("n1", [SET, rig.other, 1, bytes(ROOM_BYTES // 3)])
    assert rig.get(rig.led) is None
    assert directly(rig.cluster, [GET_HITS, [rig.other] * 100]) is None
    assert len(rig.node.direct.read_leading(rig.cluster.instant("n1"), CLIENT, [[GET, 1, rig.other]] * 5)) == 2


def test_a_large_collection_or_result_needs_a_turn(rig):
    rig.cluster.ask("n1", call(rig.led_set, "set.add", [b"%d" % number for number in range(200)]))
    assert rig.members(rig.led_set) is None
    for count in (64, 65):  # a larger sorted set has a sorted view
        entries = [item for number in range(count) for item in (number, b"%d" % number)]
        rig.cluster.ask("n1", call(rig.other_absent, "sorted_set.add", entries))
        assert (directly(rig.cluster, call(rig.other_absent, "sorted_set.rank", b"7")) is None) == (count == 65)
    rig.cluster.ask("n1", call(rig.led_absent, "hash.set", [b"field", 1, bytes(5_000)]))
    assert directly(rig.cluster, call(rig.led_absent, "hash.get", [b"field"] * 9)) is not None
    assert directly(rig.cluster, call(rig.led_absent, "hash.get", [b"field"] * 10)) is None


def test_an_invalidated_collection_needs_a_turn(rig):
    requests = Requests(Options(), b"c" * 8)
    rig.cluster.ask("n1", without_id(requests.invalidate_tag("swept first")), 1.0)
    rig.cluster.ask("n1", [*call(rig.led_absent, "set.add", [b"a"]), 0, [b"t"]])
    assert rig.members(rig.led_absent)[2] == [b"a"]
    rig.cluster.ask("n1", without_id(requests.invalidate_tag("t")), 0.02)
    assert rig.members(rig.led_absent) is None
    assert rig.members(rig.led_set)[2] == [b"a"]


def test_a_sliding_ttl_asks_for_the_turn_that_renews_it(rig):
    rig.cluster.ask("n1", [SET, rig.led, 1 | PAYLOAD_SLIDING, b"value", 0, 0, 1_000], 0.5)
    rig.node.direct.wake = lambda: rig.cluster.ask_many("n1", [], 0.01)
    assert rig.get(rig.led)[3] == b"value"
    assert rig.node.counters.slid == 1


def test_a_node_does_not_start_if_its_direct_reads_would_ignore_its_disk():
    with pytest.raises(AssertionError, match="needs a PersistentNode"):
        FakeCluster(1, Config(persistence=PersistenceConfig("disk")))
