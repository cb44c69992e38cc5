"""Conditions on versions, and their invalidation, when the value is gone or the version is unknown."""

import pytest

from dynacache.common.wire.messages import DELETE, DONE, FLAG_METADATA, GET, INCREMENT, MISS
from dynacache.common.wire.metadata import META_CONTEXT
from dynacache.core.coordinator.request.parse import parse
from dynacache.core.coordinator.voting.update import Update
from dynacache.types import Level, WriteCondition
from tests.core.coordinator.removals import RAW, REMOVALS, get, put
from tests.core.coordinator.transaction.collection_requests import call
from tests.fake_cluster import FakeCluster
from tests.messages import set_message


def version_of(cluster: FakeCluster, name: str, level: int = Level.QUORUM, key: bytes = b"k") -> bytes:
    return bytes(cluster.ask(name, [GET, key, level, 0, FLAG_METADATA])[-1][META_CONTEXT])


@pytest.mark.parametrize("before", [False, True])
@pytest.mark.parametrize("removal", REMOVALS)
def test_a_compare_and_set_on_a_removed_version_fails(removal: str, before: bool) -> None:
    cluster = FakeCluster(3)
    if before:
        put(cluster, "n1", b"untagged")
    put(cluster, "n1", b"v1", b"t", ttl_ms=400 if removal == "expiry" else 0)
    version = version_of(cluster, "n1")
    assert cluster.ask("n2", list(REMOVALS[removal]), 0.8)[0] in (DONE, MISS)
    for name in cluster.nodes:
        derived = put(cluster, name, b"from v1", version=version, condition=WriteCondition.IF_VERSION)
        assert derived[:1] == [DONE]
        assert derived.applied is False
        assert get(cluster, name) is None


def test_a_client_that_saw_the_removal_may_overwrite_it() -> None:
    cluster = FakeCluster(3)
    put(cluster, "n1", b"untagged")
    put(cluster, "n1", b"v1", b"t")
    assert cluster.ask("n2", list(REMOVALS["tag"]), 0.8)[0] == DONE
    version = version_of(cluster, "n1")
    assert put(cluster, "n3", b"anew", version=version, condition=WriteCondition.IF_VERSION).applied is True
    assert put(cluster, "n2", b"late", version=version, condition=WriteCondition.IF_VERSION).applied is False
    assert get(cluster, "n1") == b"anew"


def test_a_value_removed_between_read_and_write_counts_as_absent() -> None:
    cluster = FakeCluster(1, copies=1)
    put(cluster, "n1", b"v1")
    node = cluster.nodes["n1"]
    read = cluster.record("n1", b"k")
    assert cluster.ask("n1", list(REMOVALS["flush"]))[0] == DONE
    update = Update(parse(set_message(b"k", b"v2", rid=1, condition=2), 2, 500, 60_000), cluster.partition(b"k"))
    update.record = read
    assert not node.updater.context.operations.condition_holds(update)


# By version.


@pytest.mark.parametrize("level", [Level.QUORUM, Level.STRICT_QUORUM])
def test_a_version_unknown_to_the_coordinator_is_still_invalidated(level: int) -> None:
    cluster = FakeCluster(3, repair=False)
    for other in ("n1", "n2"):
        cluster.cut_link("n3", other)
    put(cluster, "n1", b"A", level=Level.QUORUM)
    put(cluster, "n3", b"B", level=Level.ONE)
    version = version_of(cluster, "n3", Level.ONE)
    for node in cluster.nodes.values():
        for target in node.hints.targets():
            node.hints.remove(target, b"k")
    cluster.cut.clear()
    cluster._dial()
    cluster.cut_link("n1", "n3")
    assert cluster.ask("n1", [DELETE, b"k", level, 0, 0, 0, version])[0] == DONE
    cluster.heal()
    assert {get(cluster, name, Level.ALL) for name in cluster.nodes} == {b"A"}


def test_invalidating_a_collection_version_removes_the_members_it_covers() -> None:
    cluster = FakeCluster(3)
    call(cluster, "n1", "hash.set", [b"old", RAW, b"1", b"changed", RAW, b"1"], key=b"h")
    version = version_of(cluster, "n2", key=b"h")
    call(cluster, "n2", "hash.set", [b"changed", RAW, b"2", b"new", RAW, b"2"], key=b"h")
    for name, ended in (("n3", True), ("n1", False)):
        assert (cluster.ask(name, [DELETE, b"h", Level.QUORUM, 0, 0, 0, version]).applied is True) is ended
        for each in cluster.nodes:
            assert set(call(cluster, each, "hash.fields", key=b"h")) == {b"changed", b"new"}


def test_an_old_version_does_not_invalidate_later_increments() -> None:
    cluster = FakeCluster(3, pinned=True)
    for name in ("n1", "n2"):
        cluster.ask(name, [INCREMENT, b"c", 5, Level.ALL])
    version = version_of(cluster, "n1", key=b"c")
    cluster.ask("n1", [INCREMENT, b"c", 1, Level.ALL])
    cluster.ask("n3", [INCREMENT, b"c", 2, Level.ALL])
    assert cluster.ask("n3", [DELETE, b"c", Level.ALL, 0, 0, 0, version]).applied is False
    assert cluster.ask("n2", [INCREMENT, b"c", 0, Level.ALL]).value == 13
