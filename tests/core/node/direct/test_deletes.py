"""Which deletes are direct, and that their answers stay exact."""

from unittest.mock import patch

import pytest

from dynacache.common.versioning.layout import KIND_AT, TOMBSTONE
from dynacache.common.wire.messages import DELETE, DONE, ERROR, GET, INCREMENT, MISS, READ, SET, STAMP, WRITE_MANY
from dynacache.config import Config, CoordinationConfig
from dynacache.core.node.direct.deletes import PlainDeletes
from dynacache.core.storage.records import is_tombstone
from dynacache.core.versioning.records import packed
from dynacache.errors import Overloaded
from dynacache.types import KeyChange
from tests.core.node.direct.rig import DirectCluster, is_taken, key_of, plain
from tests.fake_cluster import CLIENT


def delete(key):
    return [DELETE, key, 0, 0, 0, 0, None, None]


def delete_many(*keys):
    return [WRITE_MANY, list(keys), None, 0, 0, 0, b"id", None]


@pytest.fixture(params=[3, 5])
def cluster(request):
    cluster = DirectCluster(request.param, repair=False)
    cluster.run(1.0003)
    return cluster


@pytest.fixture
def key(cluster):
    return key_of(cluster)


def race(cluster, key):
    """Return the results of concurrent deletes, through every node and twice through the first owner."""
    cluster.replies.clear()
    for name in [*cluster.nodes, "n1"]:
        if name != "n1":
            cluster.connect(name, "http")
        cluster.ask(name, delete(key), 0.0)
    cluster.run(0.2)
    return [result for ((_, _, result),) in cluster.replies.values()]


def has_read(cluster):
    return any(message[0] == READ for *_, message in cluster.seen)


def is_deleted(cluster, key):
    return all(cluster.record(name, key)[KIND_AT] == TOMBSTONE for name in cluster.owners(key))


def evict(cluster, key):
    cluster.nodes["n1"].engine.absence.evict(cluster.partition(key), key)


def put_on_peers(cluster, key):
    _, *peers = cluster.owners(key)
    now_ms = cluster.instant("n1").wall_ms
    _, record = packed.write(None, cluster.nodes[peers[0]].local.issuer, now_ms - 100 << 16, 0, 1, b"v", now_ms)
    for name in peers:
        cluster.nodes[name].engine.put(cluster.partition(key), key, record)


def events_of(cluster):
    events = []
    cluster.nodes["n1"].dispatcher.writer.key_events.follow_removals(lambda *event: events.append(event))
    return events


@pytest.mark.parametrize("write", [(SET, 1, b"v"), (INCREMENT, 1)])
def test_the_first_owner_decides_a_race_without_a_read(cluster, key, write):
    cluster.ask("n1", [write[0], key, *write[1:]])
    cluster.seen.clear()
    events = events_of(cluster)
    results = race(cluster, key)
    assert results.count(True) == 1
    assert cluster.nodes["n1"].counters.direct_deletes == len(results)
    assert events == [(KeyChange.DELETE, key)]
    assert is_deleted(cluster, key)
    assert not has_read(cluster)


@pytest.mark.parametrize("is_evicted", [True, False])
def test_a_value_that_only_the_replicas_hold_has_one_winner(cluster, key, is_evicted):
    if is_evicted:
        cluster.ask("n1", plain(key), 2.0)
        evict(cluster, key)
    else:
        put_on_peers(cluster, key)
    assert race(cluster, key).count(True) == 1


@pytest.mark.parametrize("place", [1, 2])
def test_a_value_whose_tombstones_were_evicted_is_not_deleted_twice(cluster, key, place):
    outdated = cluster.owners(key)[place]
    cluster.ask("n1", plain(key))
    old = cluster.record(outdated, key)
    assert race(cluster, key).count(True) == 1
    cluster.nodes[outdated].engine.put(cluster.partition(key), key, old)
    for name in set(cluster.owners(key)) - {outdated}:
        cluster.nodes[name].engine.absence.evict_tombstone(cluster.partition(key), key)
    assert not any(race(cluster, key))


@pytest.mark.parametrize("place", [0, 1, 2])
def test_a_race_has_one_winner_while_an_owner_is_warming(cluster, key, place):
    cluster.ask("n1", plain(key), 2.0)
    partition = cluster.partition(key)
    node = cluster.nodes[cluster.owners(key)[place]]
    node.engine.replica.clear(partition)
    node.engine.warming.add(partition)
    node.cluster.routes.refresh()
    assert race(cluster, key).count(True) == 1
    assert partition in node.engine.warming
    assert is_deleted(cluster, key)


def test_the_writes_of_one_input_see_each_other(cluster, key):
    cluster.ask("n1", plain(key))
    replies = cluster.ask_many("n1", [delete(key), delete(key), plain(key), delete(key)])
    assert [result for _, _, result in replies] == [True, False, True, True]


def test_an_eviction_after_the_check_changes_nothing(cluster, key):
    cluster.ask("n1", plain(key))
    absence, partition = cluster.nodes["n1"].engine.absence, cluster.partition(key)
    with patch.object(PlainDeletes, "result_of", lambda *_: absence.evict(partition, key) or True):
        assert cluster.ask("n1", delete(key))[2] is True
    assert is_deleted(cluster, key)


def test_a_watched_key_and_a_relayed_delete_need_a_turn(cluster, key):
    node = cluster.nodes["n1"]
    cluster.ask("n1", plain(key))
    with patch.dict(node.engine.expirer.watched, {key: b""}):
        assert not is_taken(cluster, delete(key))
    peer = node.cluster.links.link("n2").connection
    request = [DELETE, 1, *delete(key)[1:]]
    assert not node.direct_writes.take_forwarded_in_turn(peer, [request], 2)
    assert node.direct_writes.take_forwarded_in_turn(peer, [request], 1)


@pytest.mark.parametrize(("age_s", "needs_read"), [(0.01, True), (2.0, False)])
def test_delete_many_reads_an_evicted_key_only_beyond_its_horizon(cluster, key, age_s, needs_read):
    cluster.ask("n1", plain(key), age_s)
    evict(cluster, key)
    assert cluster.ask("n1", delete_many(key))[2] == []
    assert has_read(cluster) == needs_read
    assert is_deleted(cluster, key)


def test_delete_many_supersedes_a_value_that_its_coordinator_has_missed(cluster, key):
    put_on_peers(cluster, key)
    assert cluster.ask("n1", delete_many(key))[2] == []
    assert not has_read(cluster)
    assert is_deleted(cluster, key)
    assert {cluster.ask(name, [GET, key])[0] for name in cluster.nodes} == {MISS}


def test_delete_many_reads_an_absent_key_for_its_event(cluster, key):
    put_on_peers(cluster, key)
    events = events_of(cluster)
    cluster.ask("n1", delete_many(key))
    assert events == [(KeyChange.DELETE, key)]


@pytest.mark.parametrize("age_ms", [999, 1_002])
def test_a_delete_that_has_waited_past_its_timeout_is_refused_and_changes_nothing(cluster, key, age_ms):
    cluster.ask("n1", plain(key))
    cluster.admits_late = True
    request = [DELETE, 900, key, 0, 1_000, 0, 0, None, None]
    cluster._turn("n1", [(CLIENT, [[STAMP, 0, int(cluster.now_s * 1000) - age_ms + 1], request])], ())
    cluster.run(0.1)
    is_in_time = age_ms < 1_000
    assert cluster.replies[900][0][0] == (DONE if is_in_time else ERROR)
    assert is_deleted(cluster, key) == is_in_time
    assert race(cluster, key).count(True) == (not is_in_time)


def test_deletes_beyond_the_credit_are_left_untouched(cluster, key):
    cluster.ask("n1", plain(key))
    assert not is_taken(cluster, delete(key), room=1)
    assert not is_taken(cluster, delete_many(key), room=1)
    assert race(cluster, key).count(True) == 1


def test_under_overload_a_delete_is_either_applied_or_refused():
    cluster = DirectCluster(3, Config(coordination=CoordinationConfig(pending_limit=8)), repair=False)
    cluster.run(1.0003)
    keys = [key for key in (b"k%d" % number for number in range(90)) if cluster.owners(key)[0] == "n1"]
    for key in keys:
        cluster.ask("n1", plain(key), 0.01)
    cluster.replies.clear()
    first_rid = cluster.next_rid
    for key in keys:
        cluster.ask("n1", delete(key), 0.0)
        cluster._turn("n1", [], [])
    cluster.run(0.2)
    replies = [cluster.replies[first_rid + index][0] for index in range(len(keys))]
    refused = [key for key, reply in zip(keys, replies, strict=True) if reply[0] == ERROR]
    assert {reply.code if reply[0] == ERROR else reply.applied for reply in replies} == {True, Overloaded.code}
    assert cluster.nodes["n1"].counters.direct_deletes
    assert [key for key in keys if not is_deleted(cluster, key)] == refused
    assert all(cluster.ask("n1", delete(key), 0.01).applied is True for key in refused)


@pytest.mark.parametrize("old", [None, b"old"])
@pytest.mark.parametrize("place", [0, 1, 2])
def test_a_race_has_one_winner_while_an_owner_lags(place, old):
    cluster = DirectCluster(3)
    cluster.run(1.0003)
    key = key_of(cluster)
    others = cluster.owners(key)
    lagging = others.pop(place)
    if old:
        cluster.ask("n1", plain(key, old))
    for name in others:
        cluster.cut_link(name, lagging)
    cluster.ask(others[0], plain(key, b"missed"))
    cluster.nodes[others[0]].hints.remove(lagging, key)  # or the delete would need a turn
    cluster.heal()
    cluster.run(0.2)
    assert cluster.nodes[lagging].cluster.is_lagging
    assert race(cluster, key).count(True) == 1
    assert bool(cluster.nodes["n1"].counters.direct_deletes) == (lagging != "n1")
    assert {cluster.ask(name, [GET, key])[0] for name in cluster.nodes} == {MISS}
    assert all(is_tombstone(cluster.record(name, key)) for name in cluster.nodes)


def test_a_lagging_first_owner_does_not_delete_a_value_again():
    cluster = DirectCluster(3)
    cluster.run(1.0003)
    key = key_of(cluster)
    cluster.ask("n1", plain(key))
    cluster.cut_link("n1", "n2")
    cluster.cut_link("n1", "n3")
    assert cluster.ask(cluster.owners(key)[1], delete(key)).applied is True
    cluster.heal()
    assert not any(race(cluster, key))
