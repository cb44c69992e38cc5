"""Which sets the direct write takes, and that it gives them a turn's results."""

from itertools import product
from random import Random

import pytest

from dynacache.common.namespaces.names import qualify, with_factor
from dynacache.common.wire import messages as wire
from dynacache.common.wire.messages import COMMAND, DONE, ERROR, GET, SET, STAMP, WRITE_MANY
from dynacache.common.wire.metadata import META_FILL_TOKEN
from dynacache.config import Config, PersistenceConfig
from dynacache.core.node.direct.set_groups import VALUE_LIMIT_BYTES
from dynacache.core.persistence.core import WINDOW_S
from dynacache.core.redis.pins import Pins
from dynacache.core.versioning.records import packed
from dynacache.errors import OutOfMemory
from dynacache.types import KeyChange
from tests.core.node.direct.rig import POLICIES, DirectCluster, is_taken, key_of, plain
from tests.core.node.read_cases import load
from tests.fake_cluster import CLIENT

NAMESPACES = {
    "app": {"default_ttl_ms": 5_000, "maximum_ttl_ms": 30_000, "key_events": True},
    "single": {"replication_factor": 1},
    "pair": {"replication_factor": 2},
    "queue": {"colocated": True},
    "cluster": {"slots": True},
    "sessions": {"default_ttl_ms": 5_000, "sliding": True},
    "quick": {"default_write_level": "one"},
}
NAMES = [b"a", b"b", b"c", b"{tag}k", b"\0k"]
ODD = [None, -1, -2, 1, 3, 2**40, 2**63, True, 0.0, b"", b"\0", b"\0\3app", "text", [], [b""], {}, b"k" * 2000]


def new_cluster(**options):
    cluster = DirectCluster(repair=False, **options)
    for name, settings in NAMESPACES.items():
        assert cluster.ask("n1", [COMMAND, "namespace_set", {"name": name, "options": settings}])[0] != ERROR
    cluster.run(1.0003)
    return cluster


def draw_write(random, cluster, keys):
    key, value = random.choice(keys), random.randbytes(random.choice([0, 9, 300]))
    ttl_ms, operation_id = random.choice([0, -1, 50, 60_000]), b"%d" % random.randrange(30)
    tags = random.choice([None, [], [b"t"], [b"v", b"u"]])
    retries = cluster.nodes["n1"].router.policy_of(CLIENT).retries_writes
    own_id = operation_id if retries else random.randbytes(8)  # only a single set ignores the ids of such a client
    request = random.choice(
        [
            plain(key, value, ttl_ms, operation_id),
            [*plain(key, value, ttl_ms), tags],
            [WRITE_MANY, [key, key], [1, b"first", 1, value], 0, 0, ttl_ms, own_id, tags],
            [wire.DELETE, key, 0, 0, 0, 0, None, own_id],
            [WRITE_MANY, [key], None, 0, 0, 0, own_id, None],
            random.choice([[wire.DELETE, key], [wire.INCREMENT, key, 1], load(key)]),
        ]
    )
    if request[0] == GET:
        token = cluster.ask("n1", request, 0.01)[-1]
        token = token.get(META_FILL_TOKEN) if type(token) is dict else None
        request = [SET, key, 1, value, 1, 0, ttl_ms, 0, 0, None, None, tags, token, None, request[-1]]
    if random.random() < 0.2:
        at = random.randint(1, len(request))
        request[at : at + 1] = [random.choice(ODD)]
    return request


@pytest.mark.parametrize(("seed", "protocol"), list(enumerate(["native"] * 3 + [*POLICIES])))
def test_any_writes_have_the_results_of_a_turn(seed, protocol):
    clusters = [new_cluster(size=3 + seed % 2, is_direct=each, admits_late=seed > 2) for each in (True, False)]
    for cluster in clusters:
        cluster.connect("n1", protocol)
    node = clusters[0].nodes["n1"]
    keys = [qualify(namespace, name) for namespace in ["", "", "new", *NAMESPACES] for name in NAMES]
    stored = [with_factor(key, layout) if (layout := node.namespaces.of(key).layout) else key for key in keys]
    for step in range(330):
        results = []
        for cluster in clusters:
            random = Random(f"{seed}.{step}")
            some = random.sample(keys, 2)
            requests = [draw_write(random, cluster, some) for _ in range(random.choice([1, 1, 3]))]
            replies = [reply[:3] for reply in cluster.ask_many("n1", requests, 0.03)]
            results.append((replies, cluster.versions([stored[keys.index(key)] for key in some])))
        assert results[0] == results[1], requests
    assert node.counters.direct_sets > 40
    assert node.counters.direct_deletes > 5
    assert node.counters.writes == clusters[1].nodes["n1"].counters.writes


@pytest.fixture
def cluster():
    return new_cluster()


def test_what_production_sends_is_direct(cluster):
    for namespace in ("", "new", "app", "single", "pair", "cluster"):
        key = key_of(cluster, namespace)
        *_, metadata = cluster.ask("n1", request := load(key))
        fill = [SET, key, 1, b"v", 1, 0, 0, 0, 0, None, None, [b"tag"], metadata[META_FILL_TOKEN], None, request[-1]]
        assert is_taken(cluster, fill), namespace
        assert not cluster.nodes["n1"].updater.leases.held
        assert is_taken(cluster, [*plain(key), [b"tag"]], [WRITE_MANY, [key], [1, b"v"], 0, 0, 0, b"id", None])


def test_a_set_that_omits_trailing_fields_is_direct_and_has_the_result_of_a_turn(cluster):
    turns, counters = new_cluster(is_direct=False), cluster.nodes["n1"].counters
    for namespace, length in product(["", "app"], range(1, 12)):
        key, value = key_of(cluster, namespace), b"%d fields" % length
        request, before = plain(key, value, ttl_ms=9_000)[:length], counters.direct_sets
        direct, ordinary = (each.ask("n1", list(request)) for each in (cluster, turns))
        assert (direct[0], direct[2:]) == (ordinary[0], ordinary[2:])
        assert cluster.versions([key]) == turns.versions([key])
        assert counters.direct_sets - before == (value in request)


def test_a_set_is_left_untouched_if_it_is_late_large_forbidden_or_beyond_the_credit(cluster):
    now_ms = int(cluster.now_s * 1000)
    assert not is_taken(cluster, [STAMP, now_ms - 300, False], plain(b"k"))
    assert not is_taken(cluster, plain(b"k"), plain(b"l", bytes(VALUE_LIMIT_BYTES + 1)))
    assert not is_taken(cluster, plain(b"k"), plain(b"l"), covers=b"k".__eq__)
    assert not is_taken(cluster, plain(b"k"), plain(b"l"), room=1)
    assert cluster.holders(b"k") == []
    assert is_taken(cluster, [STAMP, now_ms, True], plain(b"k"), covers=b"k".__eq__, room=1)
    assert cluster.pushed[-1] == [wire.TIME, 0, now_ms]


@pytest.mark.parametrize(("age_ms", "is_in_time"), [(999, True), (1_002, False)])
def test_a_set_that_has_waited_is_direct_within_its_timeout(cluster, age_ms, is_in_time):
    cluster.admits_late = True
    request = [SET, 900, key_of(cluster), 1, b"v", 0, 1_000, 0, 0, 0, None, None]
    cluster._turn("n1", [(CLIENT, [[STAMP, 0, int(cluster.now_s * 1000) - age_ms + 1], request])], ())
    cluster.run(0.01)
    assert cluster.replies[900][0][0] == (DONE if is_in_time else ERROR)
    assert cluster.nodes["n1"].counters.direct_sets == is_in_time


def test_a_flight_does_not_overtake_the_earlier_writes_of_its_turn(cluster):
    node, key = cluster.nodes["n1"], key_of(cluster)
    cluster.ask("n1", plain(key))
    delete, write = [wire.DELETE, 900, key], [SET, 901, *plain(key)[1:]]
    for batches, count in [([[delete], [write]], 0), ([[write], [delete]], 1)]:
        before = node.counters.direct_sets
        cluster.perform("n1", node.handle(cluster.instant("n1"), [(CLIENT, each) for each in batches]))
        assert node.counters.direct_sets - before == count
        cluster.run(0.1)
        cluster.ask("n1", plain(key))


def test_a_pin_applies_only_to_its_key(cluster):
    pins, pinned = Pins(now_s=cluster.now_s), key_of(cluster, place=1)
    cluster.nodes["n1"].router.connected(CLIENT, pins.policy())
    pins.add(pinned)
    assert not is_taken(cluster, plain(pinned))
    assert is_taken(cluster, plain(key_of(cluster, place=2)))


def test_a_set_waits_for_its_first_owner_and_a_read_waits_for_the_set(cluster):
    key = key_of(cluster, place=1)
    cluster.block("n1", cluster.owners(key)[0])
    assert is_taken(cluster, plain(key))
    assert cluster.ask("n1", [GET, key], 0.1) is None
    assert 900 not in cluster.replies
    cluster.heal()
    cluster.run(0.01)
    assert (cluster.replies[900][0][0], cluster.replies[cluster.next_rid - 1][0].payload) == (DONE, b"v")


def test_key_events_are_sent_without_a_turn(cluster):
    key = key_of(cluster, "app")
    _, _, number = cluster.ask("n1", [wire.SUBSCRIBE, key, int(KeyChange.SET), None])
    assert cluster.ask("n1", [wire.EVENTS, number, 0, 5_000], 0.0) is None
    assert is_taken(cluster, plain(key))
    assert repr(key) in repr(cluster.replies[cluster.next_rid - 1])


@pytest.mark.parametrize("has_lost_link", [False, True])
def test_keys_that_cannot_be_stored_fail_alone(cluster, has_lost_link, monkeypatch):
    key, real = key_of(cluster), packed.write

    def write(old, issuer, time, expire_ms, flags, payload, *others):
        if payload == b"bad":
            raise OutOfMemory("full")
        return real(old, issuer, time, expire_ms, flags, payload, *others)

    monkeypatch.setattr(packed, "write", write)
    cluster.ask_many("n1", [[WRITE_MANY, [key] * 2, [1, b"bad", 1, b"v"], 0, 0, 0, b"i", None], plain(key, b"bad")], 0)
    if has_lost_link:
        cluster.cut_link("n1", "n2")
    cluster.run(0.1)
    (many,), (single,) = cluster.replies[cluster.next_rid - 2], cluster.replies[cluster.next_rid - 1]
    assert (many[2], single.code) == ([[0, OutOfMemory.code, "full"]], OutOfMemory.code)
    assert cluster.nodes["n1"].counters.direct_sets == 3
    assert not cluster.nodes["n1"].in_flight.pending


def test_the_log_is_scheduled_and_a_slow_disk_needs_turns(cluster):
    cluster.add_disk("n1")
    cluster.run(2.0)
    log = cluster.logs.pop("n1")  # nothing is written from here on
    assert is_taken(cluster, plain(b"k"))
    assert log.write_due_s < cluster.now_s + 0.1
    cluster.run(WINDOW_S + 0.1)
    assert not is_taken(cluster, plain(b"k"))


def test_every_set_needs_a_turn_if_it_must_be_synced():
    cluster = new_cluster(config=Config(persistence=PersistenceConfig(fsync="always")))
    cluster.add_disk("n1")
    assert not is_taken(cluster, plain(b"k"))


@pytest.mark.parametrize("jump_ms", [-100, 0, 100])
def test_a_pause_or_a_clock_jump_needs_a_turn(cluster, jump_ms):
    cluster.wall_offset_ms["n1"] = jump_ms
    cluster.now_s += 0.0 if jump_ms else 0.6
    assert not is_taken(cluster, plain(b"k"))


def forward_to_n1(cluster, *requests, age_ms=0, digest=None):
    """Return whether the direct write takes a FORWARD from n2."""
    node = cluster.nodes["n1"]
    connection = next(number for (name, number), (peer, *_) in cluster._links.items() if (name, peer) == ("n1", "n2"))
    clock = cluster.instant("n1").wall_ms - age_ms << 16
    numbered = [[kind, 900, *fields] for kind, *fields in requests]
    return not cluster.offer("n1", connection, [[wire.FORWARD, clock, digest or node.cluster.digest, 1, numbered]])


def test_forwarded_sets_are_direct_unless_they_may_be_late_or_misrouted(cluster):
    key = key_of(cluster)
    assert not forward_to_n1(cluster, plain(key), age_ms=300)
    assert not forward_to_n1(cluster, plain(key), digest=1)
    assert not forward_to_n1(cluster, plain(key), [GET, key])
    assert not forward_to_n1(cluster, [WRITE_MANY, [key], [1, b"v"], 0, 0, 0, b"id", None])
    assert not forward_to_n1(cluster)
    assert cluster.holders(key) == []
    assert forward_to_n1(cluster, plain(key), age_ms=200)
    assert cluster.holders(key) == ["n1"]


@pytest.mark.parametrize("holder", ["n1", "n2"])
def test_only_a_key_that_has_a_hint_needs_a_turn(cluster, holder):
    hinted, other = key_of(cluster), key_of(cluster, place=1)
    cluster.ask("n1", plain(hinted, b"old"))
    node, partition = cluster.nodes[holder], cluster.partition(hinted)
    record = packed.wire(node.engine.peek(partition, hinted))
    node.hints.add("n3", partition, hinted, record, node.turn.now_ms, counted=False)
    cluster.ask("n1", plain(hinted, b"new"), 0.0)
    assert is_taken(cluster, plain(other))
    cluster.run(0.0015)
    assert [payload for *_, payload in cluster.versions([hinted])[holder, "hints", hinted]] == [b"new"]


@pytest.mark.parametrize("malformed", [b"\0", b"\0\4", b"\0\4pa"])
def test_a_key_that_ends_inside_its_namespace_does_not_affect_the_next_set(cluster, malformed):
    key = key_of(cluster, "pair")
    assert not is_taken(cluster, plain(malformed))
    assert is_taken(cluster, plain(key))
    assert cluster.ask("n1", [GET, key]).payload == b"v"
