"""Level ``strong``: get, set and delete form an atomic register, and nothing else is accepted."""

import pytest

from dynacache.client.options import Options
from dynacache.client.requests import Requests
from dynacache.common.versioning.actors import ActorIssuer
from dynacache.common.wire.messages import DELETE, ERROR, GET
from dynacache.core.versioning.records import packed
from dynacache.errors import LevelNotAvailable, NotEnoughReplicas, UnavailableError
from dynacache.types import Level
from sim.cluster import SimulatedCluster
from tests.fake_cluster import FakeCluster
from tests.messages import set_message


@pytest.fixture
def cache():
    return SimulatedCluster.start(seed=1, nodes=3, partition_count=16).client()


def test_get_set_and_delete_work_in_any_namespace(cache):
    for handle in (cache, cache.namespace("web")):
        assert handle.set("k", "v", ttl=60, tags=["t"], level="strong", receipt=True).receipt.level == Level.STRONG
        assert handle.get("k", level="strong") == handle.get("k", level="eventual") == "v"
        assert handle.fetch("k", level="strong", max_staleness=5, receipt=True).receipt.level == Level.STRONG
        assert handle.delete("k", level="strong")
        assert handle.get("k", level="strong") is None


def test_read_modify_writes_are_refused_and_change_nothing(cache):
    cache.set("k", "v")
    version = cache.fetch("k").version
    for call in (
        lambda: cache.add("new", 1, level="strong"),
        lambda: cache.increment("new", level="strong"),
        lambda: cache.set_of("new").add(1, level="strong"),
        lambda: cache.get_and_set("k", 1, level="strong"),
        lambda: cache.append("k", "x", level="strong"),
        lambda: cache.touch("k", 1, level="strong"),
        lambda: cache.delete("k", version=version, level="strong"),
        lambda: cache.invalidate_version("k", version, level="strong"),
    ):
        with pytest.raises(LevelNotAvailable, match="level strong supports only"):
            call()
    assert cache.get_many(["k", "new"], level="all") == {"k": "v"}


def test_a_write_is_never_retried_after_an_unknown_outcome():
    requests = Requests(Options(write_level="strong"), b"client-1")
    assert not requests.set("k", 1).repeatable
    assert not requests.delete("k").repeatable
    assert requests.set("k", 1, level="eventual").repeatable
    with_operation_id = set_message(b"k", b"\x01", payload_flags=0, level=Level.STRONG, operation_id=b"id")
    assert FakeCluster().ask("n1", with_operation_id)[::2] == [ERROR, LevelNotAvailable.code]


def test_a_read_writes_back_before_it_answers():
    cluster = FakeCluster(repair=False)
    first, second, third = cluster.owners(b"k")
    cluster.ask(first, set_message(b"k", b"old", level=Level.ALL))
    node = cluster.nodes[first]
    turn, held = node.turn, cluster.record(first, b"k")
    unreplicated, _ = packed.write(held, ActorIssuer(99), turn.timestamp(), 0, packed.RAW, b"new", turn.now_ms)
    node.engine.put(cluster.partition(b"k"), b"k", unreplicated)
    assert cluster.ask(first, [GET, b"k", Level.STRONG], 0.05).payload == b"new"
    cluster.cut_link(first, second)
    cluster.cut_link(first, third)
    assert [cluster.ask(name, [GET, b"k", Level.STRONG]).payload for name in (second, third)] == [b"new", b"new"]


def test_a_delete_whose_read_fails_changes_nothing():
    cluster = FakeCluster(repair=False)
    first, *others = cluster.owners(b"k")
    cluster.ask(first, set_message(b"k", b"value", level=Level.ALL))
    before = cluster.record(first, b"k")
    cluster.paused.update(others)
    assert cluster.ask(first, [DELETE, b"k", Level.STRONG, 300], 1.0)[::2] == [ERROR, NotEnoughReplicas.code]
    assert cluster.record(first, b"k") == before


def test_nothing_is_served_without_a_majority():
    cluster = SimulatedCluster.start(seed=1, nodes=3, partition_count=16)
    cache = cluster.client(read_level="strong", write_level="strong", timeout=2)
    cache.set("k", 1)
    cluster.fault("blackout", duration_s=60)
    cluster.advance(15)
    for call in (lambda: cache.get("k"), lambda: cache.set("k", 2), lambda: cache.delete("k")):
        with pytest.raises(UnavailableError):
            call()
    cluster.settle()
    assert cache.get("k") == 1
