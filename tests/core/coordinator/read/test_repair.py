"""Read repair sends the merged version only to the replicas that are behind."""

import pytest

from dynacache.common.datatypes.operations import OPERATIONS
from dynacache.common.placement.table import MemberState
from dynacache.common.wire.messages import CALL, DELETE, GET, MISS, REPORT, WRITE
from dynacache.common.wire.metadata import META_RECEIPT
from dynacache.core.coordinator.read.repair import RepairGroup
from dynacache.core.runtime.routes import Target
from dynacache.core.versioning.records import packed
from dynacache.types import Level, MissReason
from tests.fake_cluster import FakeCluster
from tests.messages import set_message


def _n3_missed(cluster: FakeCluster) -> None:
    """n3 misses a write, and its hint is thrown away."""
    for name in ("n1", "n2"):
        cluster.cut_link(name, "n3")
    cluster.ask("n1", set_message(b"key", b"value", level=Level.QUORUM, timeout_ms=100), 0.3)
    cluster.nodes["n1"].hints.remove("n3", b"key")
    cluster.heal()
    cluster.run(0.05)
    assert cluster.record("n3", b"key") is None


def test_a_read_at_level_all_repairs_a_replica_that_missed_a_write() -> None:
    cluster = FakeCluster(3)
    _n3_missed(cluster)
    cluster.ask("n1", [GET, b"key", Level.ALL])
    assert cluster.record("n3", b"key") is not None
    assert cluster.nodes["n1"].counters.read_repairs == 1


def test_a_read_at_the_replica_that_missed_it_repairs_its_own_replica() -> None:
    cluster = FakeCluster(3)
    _n3_missed(cluster)
    assert cluster.ask("n3", [GET, b"key", Level.QUORUM]).payload == b"value"
    assert cluster.record("n3", b"key") is not None


def test_a_quorum_read_whose_repair_fails_is_marked_unrepaired() -> None:
    cluster = FakeCluster(3)
    _n3_missed(cluster)
    full = cluster.nodes["n3"].engine
    full.store.set_limit(1)
    cluster.kill("n2")
    reply = cluster.ask("n1", [GET, b"key", Level.QUORUM, 300, 2], 0.6)
    assert reply.payload == b"value"
    assert reply.metadata[META_RECEIPT]["unrepaired"] is True
    assert cluster.nodes["n1"].counters.unrepaired_reads == 1


def test_a_tombstone_that_cannot_be_repaired_to_a_quorum_is_an_unrepaired_miss() -> None:
    cluster = FakeCluster(3)
    cluster.ask("n1", set_message(b"key", b"value", level=Level.ALL))
    for name in ("n1", "n2"):
        cluster.cut_link(name, "n3")
    cluster.ask("n1", [DELETE, b"key", Level.QUORUM, 100], 0.3)
    cluster.nodes["n1"].hints.remove("n3", b"key")
    cluster.heal()
    cluster.run(0.05)
    cluster.nodes["n3"].engine.store.remove(cluster.partition(b"key"), b"key")
    cluster.nodes["n3"].engine.store.set_groups([], "noeviction")
    cluster.nodes["n3"].engine.store.set_limit(1)
    cluster.kill("n2")
    assert cluster.ask("n1", [GET, b"key", Level.QUORUM, 300], 0.6)[::2] == [MISS, MissReason.UNREPAIRED]
    by_reason = cluster.ask("n1", [REPORT, "misses"], 0.0).report["by_reason"]
    assert by_reason["unrepaired"] == sum(by_reason.values()) == 1


def test_equal_replicas_cause_no_repair() -> None:
    cluster = FakeCluster(3)
    cluster.ask("n1", set_message(b"key", b"value", level=Level.ALL))
    cluster.seen.clear()
    cluster.ask("n2", [GET, b"key", Level.ALL])
    assert not [content for *_, content in cluster.seen if content[0] == WRITE]


@pytest.mark.parametrize("stands_for", ["n2", "n3"])
def test_an_owner_gets_the_difference_of_a_large_collection_and_a_fallback_all_of_it(stands_for: str) -> None:
    cluster = FakeCluster(3)
    add = next(number for number, operation in OPERATIONS.items() if operation.name == "set.add")
    cluster.ask("n1", [CALL, b"key", add, [[b"%d" % number for number in range(2_000)]]])
    before = cluster.record("n1", b"key")
    cluster.ask("n1", [CALL, b"key", add, [[b"more"]]])
    after = cluster.record("n1", b"key")
    assert before is not None
    assert after is not None
    node = cluster.nodes["n1"]
    RepairGroup(
        node.turn,
        node.cluster,
        node.in_flight,
        b"key",
        after,
        [Target("n2", 0, stands_for)],
        500,
        peer_records={"n2": before},
    ).start()
    (sent,) = [each for messages in node.turn.effects.sends.values() for each in messages if each[0] == WRITE]
    assert packed.is_partial(sent[6][1]) is (stands_for == "n2")


def test_a_read_that_finishes_after_a_handoff_stores_nothing_locally() -> None:
    """No later delete would reach that replica."""
    cluster = FakeCluster(4)
    asked, _, silent = cluster.owners(b"key")
    cluster.ask(asked, set_message(b"key", b"old", level=Level.ALL))
    cluster.nodes[asked].engine.store.remove(cluster.partition(b"key"), b"key")
    cluster.paused.add(silent)
    assert cluster.ask(asked, [GET, b"key", Level.ALL, 2_000], 0.05) is None
    cluster.set_state(asked, MemberState.LEFT)
    cluster.run(2.5)
    assert cluster.record(asked, b"key") is None
