"""Invalidation in a cluster: consistency levels, network partitions, anti-entropy and limits."""

from typing import Any

import pytest

from dynacache.common.wire.marker_names import FLUSH, PATTERN, TAG, marker_name
from dynacache.common.wire.messages import (
    DELETE,
    DONE,
    ERROR,
    FLAG_METADATA,
    GET,
    INCREMENT,
    INVALIDATE,
    MISS,
    NUMBER,
    TOUCH,
)
from dynacache.common.wire.metadata import META_CONTEXT, META_TAGS
from dynacache.config import Config, CoordinationConfig, StorageSettings
from dynacache.errors import InvalidRequest, Overloaded, UncertainError, error_from_code
from dynacache.types import Level, MissReason
from tests.core.node.catalogue.invalidations import found, invalidate, put
from tests.fake_cluster import FakeCluster
from tests.messages import set_message

RAW = 1


@pytest.mark.slow
def test_each_kind_invalidates_only_its_own_scope() -> None:
    for kind, argument, ended in (
        (TAG, b"red", {b"user:1"}),
        (PATTERN, b"user:*", {b"user:1", b"user:2"}),
        (FLUSH, b"", {b"user:1", b"user:2", b"item"}),
    ):
        cluster = FakeCluster(3)
        put(cluster, "n1", b"user:1", b"red", b"blue")
        put(cluster, "n2", b"user:2", b"blue")
        put(cluster, "n3", b"item")
        cluster.run(1.0)
        assert invalidate(cluster, "n2", kind, argument)[:1] == [DONE]
        for name in cluster.nodes:
            assert {key for key in (b"user:1", b"user:2", b"item") if not found(cluster, name, key)} == ended
        put(cluster, "n3", b"user:1", b"red")
        assert found(cluster, "n1", b"user:1")
        cluster.run(15.0)
        assert all(node.engine.invalidation.is_swept for node in cluster.nodes.values())
        assert found(cluster, "n1", b"user:1"), "what was written later is not swept"


@pytest.mark.parametrize("strict", [False, True])
def test_a_write_after_an_invalidation_is_stored_while_a_member_is_dead(strict: bool) -> None:
    cluster = FakeCluster(3)
    put(cluster, "n1", b"k", b"t")
    cluster.kill("n3")
    assert cluster.ask("n1", [INVALIDATE, TAG, b"", b"t", Level.QUORUM, 0, strict], 0.02)[0] == DONE
    assert cluster.ask("n1", [GET, b"k", Level.QUORUM], 0.01)[0] == MISS
    put(cluster, "n1", b"k", b"t", level=Level.QUORUM)
    assert found(cluster, "n1", b"k")


def test_a_quorum_read_at_any_node_sees_a_quorum_invalidation() -> None:
    cluster = FakeCluster(3)
    put(cluster, "n1", b"k", b"t")
    cluster.run(1.0)
    cluster.cut_link("n1", "n3")
    assert invalidate(cluster, "n1", TAG, b"t")[:1] == [DONE]
    assert cluster.ask("n3", [GET, b"k", Level.QUORUM], 1.0)[0] == MISS


def test_a_partitioned_side_keeps_its_value_until_the_partition_heals() -> None:
    cluster = FakeCluster(3)
    put(cluster, "n1", b"k", b"t")
    put(cluster, "n1", b"other")
    cluster.run(1.0)
    for other in ("n2", "n3"):
        cluster.cut_link("n1", other)
    assert invalidate(cluster, "n2", TAG, b"t")[:1] == [DONE]
    assert invalidate(cluster, "n1", TAG, b"u", Level.ALL)[:1] == [ERROR]
    assert isinstance(error_from_code(invalidate(cluster, "n1", TAG, b"u").code, ""), UncertainError)
    assert found(cluster, "n1", b"k", Level.ONE), "available, and behind"
    cluster.heal()
    cluster.run(30.0)
    for name, node in cluster.nodes.items():
        assert not found(cluster, name, b"k")
        assert found(cluster, name, b"other")
        assert set(node.catalogue.entries) == {marker_name(TAG, b"", tag) for tag in (b"t", b"u")}
    assert cluster.holders(b"k") == []


def test_an_older_untagged_version_does_not_return_from_a_replica_that_missed_the_tagged_one() -> None:
    cluster = FakeCluster(3)
    put(cluster, "n1", b"k")
    cluster.run(1.0)
    for other in ("n1", "n2"):
        cluster.cut_link("n3", other)
    put(cluster, "n1", b"k", b"t", level=Level.QUORUM)
    cluster.run(1.0)
    for node in cluster.nodes.values():
        for target in list(node.hints.targets()):
            for key in list(node.hints.keys(target)):
                node.hints.remove(target, key)
    assert invalidate(cluster, "n1", TAG, b"t", Level.ONE)[:1] == [DONE]
    cluster.run(15.0)
    assert found(cluster, "n3", b"k", Level.ONE)
    cluster.heal()
    cluster.run(60.0)
    for name in cluster.nodes:
        assert not found(cluster, name, b"k")


def test_late_hints_do_not_resurrect_invalidated_values() -> None:
    cluster = FakeCluster(3)
    for other in ("n1", "n2"):
        cluster.cut_link("n3", other)
    put(cluster, "n1", b"k", b"t", level=Level.QUORUM)
    cluster.run(1.0)
    assert invalidate(cluster, "n2", TAG, b"t", Level.ONE)[:1] == [DONE]
    cluster.run(15.0)
    assert cluster.holders(b"k") == []
    assert sum(node.hints.counts().get("n3", 0) for node in cluster.nodes.values()) > 0
    cluster.heal()
    cluster.run(30.0)
    assert cluster.holders(b"k") == []
    assert not any(node.hints.counts() for node in cluster.nodes.values())


def test_a_restarted_node_learns_markers_and_receives_no_invalidated_values() -> None:
    cluster = FakeCluster(3)
    for number in range(40):
        put(cluster, "n1", b"k%d" % number, b"t%d" % (number % 2))
    cluster.run(1.0)
    cluster.kill("n3")
    assert invalidate(cluster, "n1", TAG, b"t0", Level.ONE)[:1] == [DONE]
    cluster.restart("n3")
    cluster.run(60.0)
    assert cluster.nodes["n3"].engine.statistics().entries == 20
    assert cluster.nodes["n3"].catalogue.digest == cluster.nodes["n1"].catalogue.digest


@pytest.mark.slow
def test_anti_entropy_is_idle_after_the_sweep() -> None:
    cluster = FakeCluster(3)
    for number in range(60):
        put(cluster, "n1", b"k%d" % number, *([b"t"] if number % 3 else []))
    for number in range(60):
        put(cluster, "n2", b"k%d" % number, b"t" if number % 2 else b"u")
    cluster.run(40.0)
    assert invalidate(cluster, "n1", TAG, b"t")[:1] == [DONE]
    cluster.run(60.0)

    def repaired() -> list[object]:
        return [
            (node.anti_entropy.statistics()["records_sent"], node.anti_entropy.statistics()["differences"])
            for node in cluster.nodes.values()
        ]

    before = repaired()
    cluster.run(60.0)
    assert repaired() == before
    for node in cluster.nodes.values():
        for partition in range(1024):
            assert node.engine.replica.check_trees(partition)
        assert node.engine.store.usage() == node.engine.store.recount()
    roots = [node.engine.replica.roots for node in cluster.nodes.values()]
    assert roots[0] == roots[1] == roots[2]


@pytest.mark.slow
def test_nodes_with_different_markers_do_not_repair_each_other_forever() -> None:
    cluster = FakeCluster(3)
    for number in range(30):
        put(cluster, "n1", b"k%d" % number, b"t")
    cluster.run(30.0)
    node = cluster.nodes["n1"]
    node.engine.invalidation.markers.raise_to(TAG, b"", b"t", node.turn.clock.last)
    node.engine.invalidation.schedule_sweep()
    before = sum(int(str(each.anti_entropy.statistics()["records_sent"])) for each in cluster.nodes.values())
    cluster.run(120.0)
    after = sum(int(str(each.anti_entropy.statistics()["records_sent"])) for each in cluster.nodes.values())
    assert node.engine.statistics().entries == 0
    assert after - before <= 30 * 2 * 13, "at most once per session and peer, never back and forth"
    cluster.nodes["n2"].catalogue.merge(marker_name(TAG, b"", b"t"), node.turn.clock.last, b"")
    cluster.run(60.0)
    last = sum(int(str(each.anti_entropy.statistics()["records_sent"])) for each in cluster.nodes.values())
    cluster.run(60.0)
    assert last == sum(int(str(each.anti_entropy.statistics()["records_sent"])) for each in cluster.nodes.values())


def test_counters_start_at_zero_after_an_invalidation() -> None:
    cluster = FakeCluster(3)
    for name in cluster.nodes:
        assert cluster.ask(name, [INCREMENT, b"n", 5, Level.ALL])[0] == NUMBER
    cluster.run(1.0)
    assert invalidate(cluster, "n1", PATTERN, b"n")[:1] == [DONE]
    cluster.run(1.0)
    for count, name in enumerate(cluster.nodes, 1):
        assert cluster.ask(name, [INCREMENT, b"n", 2, Level.ALL]).value == 2 * count


def test_touch_keeps_the_tags_and_does_not_restore_an_invalidated_value() -> None:
    cluster = FakeCluster(3)
    put(cluster, "n1", b"k", b"t", ttl_ms=60_000)
    for ttl_ms in (90_000, 30_000):
        assert cluster.ask("n2", [TOUCH, b"k", ttl_ms, Level.QUORUM]).applied is True
        assert cluster.ask("n1", [GET, b"k", Level.QUORUM, 0, FLAG_METADATA]).metadata[META_TAGS] == [b"t"]
    cluster.run(1.0)
    assert invalidate(cluster, "n3", TAG, b"t")[:1] == [DONE]
    assert cluster.ask("n1", [TOUCH, b"k", 90_000, Level.QUORUM]).applied is False
    assert not found(cluster, "n2", b"k")


def test_invalidating_a_version_keeps_newer_versions() -> None:
    cluster = FakeCluster(3)
    put(cluster, "n1", b"k")
    first = cluster.ask("n1", [GET, b"k", Level.QUORUM, 0, FLAG_METADATA]).metadata[META_CONTEXT]
    put(cluster, "n1", b"k")
    assert cluster.ask("n2", [DELETE, b"k", Level.QUORUM, 0, 0, 0, first]).applied is False
    assert found(cluster, "n3", b"k")
    second = cluster.ask("n1", [GET, b"k", Level.QUORUM, 0, FLAG_METADATA]).metadata[META_CONTEXT]
    assert cluster.ask("n2", [DELETE, b"k", Level.QUORUM, 0, 0, 0, second]).applied is True
    assert not found(cluster, "n3", b"k")


# Limits and time.


def small(**settings: int) -> Config:
    return Config(
        coordination=CoordinationConfig(**settings),
        storage=StorageSettings(limit_bytes=64 * 1024 * 1024),
    )


def test_at_the_pattern_limit_only_new_patterns_are_refused() -> None:
    cluster = FakeCluster(3, small(pattern_epochs_limit=2))
    for glob in (b"a*a", b"b*b", b"a*a"):
        assert invalidate(cluster, "n1", PATTERN, glob)[:1] == [DONE]
    refused = invalidate(cluster, "n2", PATTERN, b"c*c")
    assert refused.code == Overloaded.code
    assert "128" not in refused.text
    cluster.run(9.0)
    assert invalidate(cluster, "n2", PATTERN, b"c*c")[:1] == [DONE], "older patterns have been retired"


def test_concurrent_invalidations_respect_the_limit() -> None:
    cluster = FakeCluster(3, small(pattern_epochs_limit=4))
    messages = [[INVALIDATE, PATTERN, b"", b"*:%d" % number, Level.QUORUM, 900] for number in range(40)]
    replies = cluster.ask_many("n1", messages, 1.0)
    assert [reply[0] for reply in replies].count(DONE) == 4
    assert {reply.code for reply in replies if reply[0] != DONE} == {Overloaded.code}
    assert cluster.nodes["n1"].engine.invalidation.markers.get(FLUSH, b"") == 0


def test_a_flush_replaces_the_markers_it_includes() -> None:
    cluster = FakeCluster(3)
    for kind, argument in ((TAG, b"t"), (PATTERN, b"x*"), (FLUSH, b"")):
        cluster.run(0.1)
        assert invalidate(cluster, "n1", kind, argument)[:1] == [DONE]
    cluster.run(5.0)
    for node in cluster.nodes.values():
        assert list(node.catalogue.entries) == [marker_name(FLUSH, b"")]
        assert node.engine.invalidation.markers.count == 1


def test_markers_from_a_wrong_clock_are_dropped_with_the_catalogue() -> None:
    cluster = FakeCluster(1, copies=1)
    assert invalidate(cluster, "n1", TAG, b"t")[:1] == [DONE]
    node = cluster.nodes["n1"]
    node.catalogue_sync.forget_after(0)
    assert not node.engine.invalidation.markers


@pytest.mark.parametrize(
    "fields",
    [
        [1, b"", b"t"],
        [TAG, b"", b""],
        [TAG, b"", b"x" * 129],
        [TAG, "text", b"t"],
        [TAG, b"n" * 65, b"t"],
        [TAG, b"No name", b"t"],
        [PATTERN, b"", b"x" * 1_025],
        [FLUSH, b"", b"something"],
        [TAG, b"", b"t", 5],
        [TAG, b"", b"t", 2, -1],
        [TAG, b"", b"t", 2, 0, True, 1],
        [],
    ],
)
def test_bad_requests_get_a_clear_error_and_change_nothing(fields: list[Any]) -> None:
    cluster = FakeCluster(1, copies=1)
    reply = cluster.ask("n1", [INVALIDATE, *fields])
    assert reply.code == InvalidRequest.code
    assert "got" in reply.text
    assert not cluster.nodes["n1"].catalogue.entries


@pytest.mark.parametrize("tags", ["text", [b""], [1], [b"%d" % number for number in range(65)]])
def test_bad_tags_are_refused(tags: Any) -> None:
    cluster = FakeCluster(1, copies=1)
    for flags in (0, FLAG_METADATA):
        reply = cluster.ask("n1", set_message(b"k", b"v", flags=flags, tags=tags))
        assert reply.code == InvalidRequest.code
    assert cluster.ask("n1", [GET, b"k"]).reason == MissReason.NEVER_WRITTEN
