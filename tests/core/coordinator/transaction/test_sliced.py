"""A large transaction runs and is stored over many turns, and nobody can tell."""

import attrs
import pytest

from dynacache.common.namespaces.names import qualify
from dynacache.common.placement.partitions import partition_of_key
from dynacache.common.wire.messages import (
    DELETE,
    DONE,
    ERROR,
    FLAG_APPEND,
    GET,
    INCREMENT,
    PAYLOAD_SLIDING,
    RESULT,
    TRANSACT,
    VALUE,
    WRITE,
)
from dynacache.config import Config
from dynacache.core.events import Disconnected, RoutingPolicy
from dynacache.core.redis.mapping import stored_element
from dynacache.core.redis.programs import LANGUAGE
from dynacache.core.versioning.collections.record import member_count
from dynacache.core.versioning.records import packed
from dynacache.errors import ConnectionLost, OutOfMemory, Overloaded
from dynacache.types import Level
from tests.core.coordinator.transaction.pending import answer, is_free, send
from tests.core.coordinator.transaction.programs import call, put, run, teach, value
from tests.fake_cluster import CLIENT, FakeCluster
from tests.messages import set_message

RAW = 1
A, B, LOG = (qualify("", b"{t}" + name) for name in (b"a", b"b", b"log"))


def begin(cluster, name, commands):
    """Send Redis commands as a sliced program, and return its request id."""
    words = [command.encode().split() for command in commands]
    cluster.ask(name, [TRANSACT, [qualify("", words[0][1])], LANGUAGE, ["", 2, words, []], "", 0, 0, True], 0.0)
    return cluster.next_rid - 1


def slow(seconds):
    """Return an interpreter that runs requests, and then pauses for so long."""

    def interpret(scope, requests):
        replies = [run(scope, each) for each in requests]
        yield from [None] * int(seconds * 1000)
        return replies

    return interpret


def begin_slow(cluster, requests, timeout_ms=0):
    rid = send(cluster, cluster.owners(A)[0], [TRANSACT, [B], "test", requests, "", 0, timeout_ms, True])
    cluster.run(0.05)
    return rid


def test_readers_and_writers_through_every_node_see_all_of_it_or_none():
    cluster, count = FakeCluster(4), 20_000
    entry = next(name for name in cluster.nodes if name not in cluster.owners(A))
    others = [name for name in cluster.nodes if name != entry]
    cluster.ask(entry, call(LOG, "list.push_right", [stored_element(b"first")]))
    rid = begin(cluster, entry, ["RPUSH {t}log mine"] * count)
    sizes, pushes = [], []
    while rid not in cluster.replies:
        sizes += [send(cluster, name, call(LOG, "list.length")) for name in others]
        if len(sizes) % 15 == 0:
            pushes += [send(cluster, name, call(LOG, "list.push_right", [stored_element(b"x")])) for name in others]
        cluster.run(0.001)
    lengths = [int(reply[1:]) for reply in answer(cluster, rid).result[0]]
    assert lengths == list(range(lengths[0], lengths[0] + count))
    assert not [each for each in sizes if lengths[0] <= answer(cluster, each).result < lengths[-1]]
    assert len(pushes) > 6
    assert {answer(cluster, each)[0] for each in pushes} == {RESULT}
    assert is_free(cluster)
    assert [member_count(cluster.record(name, LOG)) for name in others] == [1 + count + len(pushes)] * 3


def test_a_quorum_read_waits_for_replicas_that_are_storing_its_key():
    """A program that is not sliced frees its keys at the coordinator before the replicas have stored them."""
    cluster = teach(FakeCluster())
    first = cluster.owners(A)[0]
    pushes = [call(key, "list.push_right", [stored_element(b"%d" % at) for at in range(4_000)]) for key in (B, LOG)]
    send(cluster, first, [TRANSACT, [A], "test", [*pushes, put(A, b"first")]])
    while not all(node.local.key_locks.is_active for name, node in cluster.nodes.items() if name != first):
        cluster.run(0.0005)
    cluster.delay_s = 0.0
    outcomes = []
    node = cluster.nodes[first]
    partition = partition_of_key(A, node.cluster.partition_shift)
    route = node.cluster.routes.route(partition)
    node.reader.start(0, 0, A, partition, route, Level.STRICT_QUORUM, 1000, lambda _, outcome: outcomes.append(outcome))
    cluster.ask(first, [GET, b"other"], 0.0)  # a turn, which sends the read
    cluster.run(0.5)
    assert [each.error for each in outcomes] == [None]


@pytest.mark.slow
@pytest.mark.parametrize("is_new", [True, False])
def test_no_node_shows_the_first_key_without_the_last(is_new):
    cluster, keys = FakeCluster(), [qualify("", b"{t}%d" % at) for at in (0, 19_999)]
    for key in () if is_new else keys:
        cluster.ask("n1", put(key, b"old"))
    rid = begin(cluster, "n1", [f"SET {{t}}{at} new" for at in range(20_000)])
    asked = {name: [] for name in cluster.nodes}
    while rid not in cluster.replies or any(node.local.key_locks.is_active for node in cluster.nodes.values()):
        for name, rids in asked.items():  # each reader waits for its previous answer
            if not rids or rids[-1] in cluster.replies:
                rids.append(send(cluster, name, [GET, keys[len(rids) % 2]]))
        cluster.run(0.001)
    for rids in asked.values():
        replies = [answer(cluster, each) for each in rids]
        shown = [reply[0] == VALUE and reply[3] == b"new" for reply in replies]
        assert (shown == sorted(shown), ERROR in [reply[0] for reply in replies]) == (True, False)
    assert [len(cluster.holders(key)) for key in keys] == [3, 3]


@pytest.mark.parametrize("place", [0, 1, 3])
def test_writes_wait_beyond_their_timeout_and_follow_it(place):
    cluster = teach(FakeCluster(4), slow(6))
    name = [*cluster.owners(A), *sorted(set(cluster.nodes) - set(cluster.owners(A)))][place]
    rid = begin_slow(cluster, [put(A, b"10")])
    increment = send(cluster, name, [INCREMENT, A, 1])
    assert cluster.ask(name, put(B, b"x"))[0] == DONE
    cluster.run(5.5)
    assert (rid in cluster.replies, increment in cluster.replies) == (False, False)
    assert (answer(cluster, increment).value, answer(cluster, rid)[0]) == (11, RESULT)
    assert not any(link.health.is_late for link in cluster.nodes[name].links.by_node.values())


def test_a_write_whose_client_has_given_up_is_not_run():
    cluster = teach(FakeCluster(), slow(1))
    begin_slow(cluster, [put(A, b"mine")])
    late = send(cluster, cluster.owners(A)[0], set_message(A, b"late", timeout_ms=300))
    assert (answer(cluster, late).code, value(cluster, A)) == (Overloaded.code, b"mine")


@pytest.mark.parametrize("write", [put(A, b"mine"), [INCREMENT, A, 5], call(A, "set.add", [b"m"])], ids=str)
def test_a_set_through_another_owner_comes_after_it(write):
    cluster = teach(FakeCluster(), slow(0.5))
    rid = begin_slow(cluster, [write])
    theirs = send(cluster, cluster.owners(A)[1], put(A, b"theirs"))
    cluster.run(0.2)
    assert theirs not in cluster.replies
    assert (answer(cluster, theirs)[0], answer(cluster, rid)[0], is_free(cluster)) == (DONE, RESULT, True)
    assert [cluster.record(name, A)[1] for name in cluster.nodes] == [packed.VALUE] * 3
    assert value(cluster, A) == b"theirs"


@pytest.mark.slow
@pytest.mark.parametrize("gap_s", [0.0, 0.0005, 0.001, 0.0015, 0.002, 0.0025, 0.003, 0.004])
def test_rival_sets_that_are_in_flight_when_it_begins_succeed(gap_s):
    cluster = teach(FakeCluster(), slow(6))
    for node in cluster.nodes.values():
        node.router.connected(CLIENT, RoutingPolicy(retries_writes=False))  # like a Redis client
    cluster.wall_offset_ms[cluster.owners(A)[2]] = 100
    rids = [send(cluster, name, put(A, name.encode())) for name in cluster.owners(A)]
    cluster.run(gap_s)
    rid = begin_slow(cluster, [put(A, b"mine")])
    assert [answer(cluster, each)[0] for each in (*rids, rid)] == [DONE] * 3 + [RESULT]
    assert is_free(cluster)
    assert len({packed.wire(cluster.record(name, A)) for name in cluster.nodes}) == 1


def test_it_starts_again_if_a_key_was_written_before_its_first_use():
    attempts = []

    def late(scope, _):
        attempts.append(1)
        yield from [None] * 100
        return run(scope, call(A, "set.add", [b"m"]))

    cluster = teach(FakeCluster(), late)
    cluster.ask("n1", call(A, "set.add", [b"old"]))
    rid = begin_slow(cluster, [])
    cluster.ask("n1", [DELETE, A], 0.02)
    assert (answer(cluster, rid).result, len(attempts) > 1) == ([RESULT, 1], True)
    assert cluster.ask("n2", call(A, "set.members")).result == [b"m"]


def test_a_replica_without_the_collection_is_sent_the_whole():
    cluster = FakeCluster(repair=False)
    begin(cluster, "n1", ["SADD {t}a first"])
    cluster.run(0.2)
    last = cluster.owners(A)[2]
    cluster.nodes[last].engine.store.remove(cluster.partition(A), A)
    answer(cluster, begin(cluster, "n1", [f"SADD {{t}}a {at}" for at in range(3_000)]))
    assert is_free(cluster)
    assert member_count(cluster.record(last, A)) == 3_001


def test_an_owner_that_was_away_gets_it_by_repair():
    cluster = FakeCluster()
    first, second, last = cluster.owners(A)
    cluster.cut_link(first, last)
    cluster.cut_link(second, last)
    cluster.run(0.5)
    assert answer(cluster, begin(cluster, first, [f"SADD {{t}}a {at}" for at in range(3_000)]))[0] == RESULT
    cluster.heal()
    cluster.run(40)
    assert member_count(cluster.record(last, A)) == 3_000


def test_it_ends_without_its_client():
    cluster = teach(FakeCluster(), slow(0.5))
    first, second, _ = cluster.owners(A)
    begin_slow(cluster, [put(A, b"10")])
    send(cluster, first, [INCREMENT, A, 100])
    cluster.tell(first, Disconnected(CLIENT, None))
    assert answer(cluster, send(cluster, second, [INCREMENT, A, 1])).value == 11
    assert is_free(cluster)


@pytest.mark.parametrize("is_sent", [False, True])
def test_a_coordinator_that_dies_leaves_all_or_nothing_and_no_key_held(is_sent):
    cluster, keys = FakeCluster(), [qualify("", b"{t}%d" % at) for at in (0, 4_999)]
    first, second, third = cluster.owners(A)
    rid = begin(cluster, second, [f"SET {{t}}{at} 1" for at in range(5_000)])
    cluster.run(0.005)
    waiting = send(cluster, third, [INCREMENT, keys[0], 1])
    while is_sent and not any(message[0] == WRITE for *_, message in cluster.seen):
        cluster.run(0.0005)
    cluster.run(0.002)
    cluster.kill(first)
    assert [answer(cluster, each).code for each in (rid, waiting)] == [ConnectionLost.code] * 2
    assert is_free(cluster)
    assert [len(cluster.holders(key)) for key in keys] == [2 * is_sent] * 2
    assert cluster.ask(third, [INCREMENT, keys[0], 1]).value == 1 + is_sent


def test_one_that_takes_too_long_changes_nothing():
    cluster = teach(FakeCluster(), slow(5))
    rid = begin_slow(cluster, [put(A, b"x")], timeout_ms=1_000)
    assert (answer(cluster, rid).code, is_free(cluster), cluster.holders(A)) == (Overloaded.code, True, [])


def test_waiting_for_earlier_ones_does_not_count_as_its_time():
    config = Config(coordination=attrs.evolve(Config().coordination, longest_timeout_ms=3_000))
    cluster = teach(FakeCluster(config=config), slow(1))
    requests = [
        [TRANSACT, [qualify("", b"{t}%d" % at)], "test", [[INCREMENT, A, 1]], "", 0, 0, True] for at in range(8)
    ]
    rids = [send(cluster, cluster.owners(A)[1], request) for request in requests]
    assert [answer(cluster, rid).result[0][1] for rid in rids] == list(range(1, 9))


def test_each_attempt_has_the_whole_timeout_and_writes_wait_for_all():
    def twice(scope, _):
        run(scope, [INCREMENT, A, 1])  # a new key must be read, so there is a second attempt
        yield from [None] * 2_000

    config = Config(coordination=attrs.evolve(Config().coordination, longest_timeout_ms=3_000, write_timeout_ms=500))
    cluster = teach(FakeCluster(config=config), twice)
    _, second, third = cluster.owners(A)
    rid = send(cluster, second, [TRANSACT, [B], "test", [], "", 0, 0, True])
    cluster.run(0.05)
    increment = send(cluster, third, [INCREMENT, A, 1])
    assert (answer(cluster, rid)[0], answer(cluster, increment).value, cluster.now_s > 104) == (RESULT, 2, True)


def test_one_without_room_changes_nothing():
    storage = attrs.evolve(Config().storage, limit_bytes=3 * 2**20, eviction="noeviction")
    cluster = FakeCluster(config=Config(storage=storage))
    rid = begin(cluster, "n1", [f"SET {{t}}{at} {'x' * 600}" for at in range(6_000)])
    assert (answer(cluster, rid).code, is_free(cluster)) == (OutOfMemory.code, True)
    assert cluster.holders(qualify("", b"{t}0")) == []


def test_a_read_that_ends_after_the_owners_have_returned_leaves_no_hint_for_nobody():
    cluster = FakeCluster(6)
    owners = cluster.owners(A)
    name, *fallbacks = cluster.nodes[owners[0]].cluster.routes.placement.preference(cluster.partition(A))[3:]
    for owner in owners:
        cluster.cut_link(name, owner)
    assert cluster.ask(name, put(A, b"1"))[0] == DONE
    cluster.paused = set(fallbacks)
    rid = begin(cluster, name, ["GET {t}a"])
    cluster.run(0.02)
    cluster.heal()
    cluster.run(0.05)
    cluster.paused = set()
    assert answer(cluster, rid)[0] == ERROR
    cluster.run(1.0)
    assert "" not in cluster.nodes[name].hints.targets()


def test_a_sliding_ttl_is_renewed_after_it():
    cluster = teach(FakeCluster(), slow(0.5))
    first = cluster.owners(A)[0]
    cluster.ask(first, set_message(A, b"1", payload_flags=RAW | PAYLOAD_SLIDING, level=4, ttl_ms=8_000))
    cluster.run(3.0)
    rid = begin_slow(cluster, [put(A, b"2", flags=FLAG_APPEND)])
    cluster.run(0.7)  # into the attempt after its quorum read
    assert cluster.ask(first, [GET, A], 0.05)[0] == VALUE
    assert answer(cluster, rid)[0] == RESULT
    cluster.run(7.0)
    assert value(cluster, A) == b"12"


@pytest.mark.parametrize("reader", [0, 1])
def test_read_repair_does_not_overtake_the_records_on_their_way_to_a_replica(reader):
    cluster = FakeCluster()
    owners = first, late, third = cluster.owners(A)
    cluster.ask_many(first, [set_message(key, b"old", level=Level.ALL) for key in (A, B)])
    cluster.block(late, third)
    cluster.hold_bulk(first, late)
    rid = begin(cluster, first, ["SET {t}a new", "SET {t}b " + "x" * 300_000])
    cluster.run(0.05)
    assert rid in cluster.replies
    read = send(cluster, owners[reader], [GET, A, Level.ALL if reader == 0 else Level.QUORUM])
    cluster.run(0.1)
    assert [cluster.record(late, key)[-3:] for key in (A, B)] == [b"old", b"old"]
    cluster.heal()
    cluster.run(0.1)
    assert cluster.replies[read][0].payload == b"new"
