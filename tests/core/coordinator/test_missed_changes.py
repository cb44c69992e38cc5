"""A node that missed a change of a collection, and holds no member, does not treat the key as absent."""

from typing import Any

import pytest

from dynacache.common.wire.marker_names import TAG
from dynacache.common.wire.messages import CALL, DELETE, DONE, FLAG_METADATA, GET, INCREMENT, MISS, NUMBER, SET
from dynacache.common.wire.metadata import META_CONTEXT
from dynacache.core.versioning.collections.record import Collection, decode_collection
from dynacache.errors import NotEnoughReplicas, WrongType
from dynacache.types import Level, WriteCondition
from sim.cluster import SimulatedCluster
from tests.core.coordinator.transaction.collection_requests import KEY, NUMBERS, call, members
from tests.core.node.catalogue.invalidations import invalidate
from tests.fake_cluster import FakeCluster

TTL_MS = 30_000


@pytest.fixture(params=["n1", "n3"], ids=["a gap shows it", "nothing shows it"])
def cluster(request: pytest.FixtureRequest) -> FakeCluster:
    """A set with the tag ``t``, of which n2 has the first and the last member, and has missed the one between."""
    cluster = FakeCluster(3, pinned=True)
    assert change(cluster, "n1", "set.add", [b"first"], Level.ALL, 500, TTL_MS, [b"t"]) == 1
    cluster.cut.add(frozenset(("n1", "n2")))
    assert change(cluster, "n1", "set.add", [b"missed"]) == 1
    cluster.cut.clear()
    assert change(cluster, request.param, "set.add", [b"last"]) == 1
    assert bool(held(cluster).state.cloud) == (request.param == "n1")
    return cluster


def change(cluster: FakeCluster, name: str, operation: str, named: list[bytes], *fields: Any) -> Any:
    """Return the result of an operation; no time passes for hints or repair, unless it waits for others in vain."""
    return cluster.ask(name, [CALL, KEY, NUMBERS[operation], [named], *fields], 0.6 if Level.ONE in fields else 0.02)[2]


def held(cluster: FakeCluster) -> Collection:
    return decode_collection(cluster.record("n2", KEY) or b"")


def empty_alone(cluster: FakeCluster) -> None:
    """Isolate n2, and let it remove the members that it knows."""
    cluster.cut_link("n2", "n1")
    cluster.cut_link("n2", "n3")
    assert change(cluster, "n2", "set.remove", [b"first", b"last"], Level.ONE, 500) == 2


def healed(cluster: FakeCluster) -> set[bytes]:
    cluster.heal()
    cluster.run(20.0)
    return members(cluster, "n1", level=Level.ALL)


def test_a_lagging_node_reads_before_removing_the_last_member(cluster: FakeCluster) -> None:
    assert change(cluster, "n2", "set.remove", [b"first", b"last"]) == 2
    assert held(cluster).pages.count == 1


def test_a_lagging_node_reads_before_writing_to_a_collection_that_others_emptied(cluster: FakeCluster) -> None:
    assert change(cluster, "n3", "set.remove", [b"first", b"last"]) == 2
    assert held(cluster).pages.count == 0
    assert cluster.ask("n2", [INCREMENT, KEY, 1], 0.02).code == WrongType.code
    assert held(cluster).pages.count == 1


@pytest.mark.parametrize("end", ["tag", "ttl"])
def test_missed_members_keep_their_tags_and_ttl(cluster: FakeCluster, end: str) -> None:
    empty_alone(cluster)
    assert change(cluster, "n2", "set.add", [b"new"], Level.ONE, 500) == 1
    assert healed(cluster) == {b"missed", b"new"}
    if end == "tag":
        assert invalidate(cluster, "n1", TAG, b"t", Level.ALL)[0] == DONE
    else:
        cluster.run(TTL_MS / 1000)
    assert members(cluster, "n1", level=Level.ALL) == set()


def test_a_lagging_node_does_not_change_the_keys_type(cluster: FakeCluster) -> None:
    empty_alone(cluster)
    assert change(cluster, "n2", "list.push_right", [b"a"], Level.ONE, 500) == WrongType.code
    assert cluster.ask("n2", [INCREMENT, KEY, 1, Level.ONE, 500], 0.6).code == NotEnoughReplicas.code
    assert healed(cluster) == {b"missed"}


def test_a_delete_frees_the_key(cluster: FakeCluster) -> None:
    empty_alone(cluster)
    assert cluster.ask("n2", [DELETE, KEY, Level.ONE])[0] == DONE
    assert cluster.ask("n2", [INCREMENT, KEY, 1, Level.ONE])[::2] == [NUMBER, 1]


def test_a_quorum_that_has_no_member_frees_the_key(cluster: FakeCluster) -> None:
    empty_alone(cluster)
    assert change(cluster, "n1", "set.remove", [b"missed"]) == 1
    assert healed(cluster) == set()
    assert change(cluster, "n2", "list.push_right", [b"a"]) == 1


def test_an_emptied_collection_hides_nothing_that_others_wrote_meanwhile(cluster: FakeCluster) -> None:
    cluster.cut_link("n2", "n1")
    assert cluster.ask("n1", [SET, KEY, 1, b"value"], 0.02)[0] == DONE
    empty_alone(cluster)
    cluster.heal()
    cluster.run(20.0)
    assert cluster.ask("n2", [GET, KEY, Level.ALL])[3:] == [b"value"]


def test_a_sloppy_quorum_adds_to_an_emptied_collection() -> None:
    cluster = FakeCluster(5)
    left, *others = cluster.owners(KEY)
    assert change(cluster, others[0], "set.add", [b"a"], Level.ALL) == 1
    for name in others:
        cluster.kill(name)
    cluster.run(3.0)
    assert change(cluster, left, "set.remove", [b"a"], Level.ONE, 500) == 1
    assert call(cluster, left, "set.add", [b"b"]) == 1


@pytest.mark.parametrize("cluster", ["n1"], indirect=True)
def test_no_counter_covers_a_gap_that_a_quorum_cannot_close(cluster: FakeCluster) -> None:
    cluster.cut_link("n2", "n1")
    cluster.cut_link("n3", "n1")
    cluster.nodes["n3"].engine.store.remove(cluster.partition(KEY), KEY)  # only n1 has the missed member now
    assert change(cluster, "n2", "set.remove", [b"first", b"last"], Level.ONE, 500) == 2
    assert cluster.ask("n2", [INCREMENT, KEY, 1], 0.6).code == WrongType.code
    assert healed(cluster) == {b"missed"}


@pytest.mark.parametrize("recreated_at", ["quorum", "strict_quorum"])
def test_a_hint_that_missed_the_ttl_brings_no_expired_members_back(recreated_at) -> None:
    cluster = SimulatedCluster.start(seed=1, nodes=4, partition_count=16)
    cache = cluster.client()
    cluster.fault("stop", node=cache.owners("k")["owners"][0], down_s=15)
    cluster.advance(4)
    cache.set_of("k").add("before")
    cache.touch("k", 2, level="strict_quorum")  # not sent to the fallback node
    cache.set_of("k").add("after")
    cluster.advance(5)
    cache.set_of("k").add("new", level=recreated_at)
    cache.set_of("k").add("newer")
    cluster.advance(45)
    assert cache.set_of("k").members(level="all") == {"new", "newer"}


@pytest.mark.parametrize("earlier", [[INCREMENT, KEY, 5], [SET, KEY, 0, b"\x05"]], ids=["counter", "value"])
def test_what_an_expired_collection_replaced_stays_deleted(earlier) -> None:
    cluster = FakeCluster(3, repair=False)
    first, second, away = cluster.owners(KEY)
    cluster.ask(first, earlier)
    cluster.cut_link(away, first)
    cluster.cut_link(away, second)
    version = cluster.ask(first, [GET, KEY, Level.QUORUM, 0, FLAG_METADATA]).metadata[META_CONTEXT]
    assert cluster.ask(first, [DELETE, KEY, 0, 0, 0, WriteCondition.IF_VERSION, version]).applied is True
    assert change(cluster, first, "set.add", [b"member"], Level.QUORUM, 500, 1_000) == 1
    cluster.run(5)
    cluster.heal()
    assert cluster.ask(away, [GET, KEY, Level.ALL])[0] == MISS
    cluster.run(30)
    assert cluster.ask(away, [GET, KEY, Level.ALL])[0] == MISS
