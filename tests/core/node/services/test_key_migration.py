"""Every owner moves the entries whose key has an outdated replication factor, without losing any."""

import pytest

from dynacache.common.namespaces.names import qualify, with_factor
from dynacache.common.wire.marker_names import FLUSH, marker_name
from dynacache.common.wire.messages import DELETE, DONE, ERROR, GET, MISS, REPORTED, SCAN, SCANNED, VALUE
from dynacache.core.events import Effects
from dynacache.core.node.catalogue.acknowledgements import LevelCheck
from dynacache.core.node.services import key_migration
from dynacache.core.node.services.key_migration import KeyMigration
from dynacache.core.repair.hints.store import HintStore
from dynacache.errors import NotReady
from dynacache.types import Level, NodeId
from tests.core.node.services.factors import set_factor, written
from tests.core.storage.builders import key_of, value
from tests.fake_cluster import FakeCluster
from tests.messages import set_message


def values(cluster: FakeCluster, node: str, keys: list[bytes]) -> set[bytes | None]:
    replies = cluster.ask_many(node, [[GET, key, Level.STRICT_QUORUM] for key in keys], 0.5)
    return {reply.payload if reply[0] == VALUE else None for reply in replies}


def copies(cluster: FakeCluster, key: bytes) -> int:
    """Return the number of replicas of exactly this key."""
    return sum(
        node.engine.peek(partition, key) is not None
        for node in cluster.nodes.values()
        for numbers in node.engine.store.partitions
        for partition in numbers
    )


def moved(cluster: FakeCluster) -> int:
    return sum(node.key_migration.moved for node in cluster.nodes.values())


def test_a_namespace_that_gets_a_factor_keeps_its_entries() -> None:
    cluster = FakeCluster(6)
    cluster.run(3.0)
    keys = written(cluster, "n1", "web", 60)
    deleted = keys[:5]
    assert all(reply[0] == DONE for reply in cluster.ask_many("n2", [[DELETE, key, Level.ALL] for key in deleted]))
    assert set_factor(cluster, "n1", "web", 5)[0] == REPORTED
    cluster.run(20.0)
    assert values(cluster, "n4", keys[5:]) == {b"1"}
    assert values(cluster, "n4", deleted) == {None}
    for key in keys[5:10]:
        assert copies(cluster, key) == 0
        assert copies(cluster, with_factor(key, 5)) == 5
    assert moved(cluster) == 3 * 60
    assert all(node.key_migration.is_idle for node in cluster.nodes.values())
    assert all(not node.hints.total_bytes for node in cluster.nodes.values())
    assert not [note for _, note in cluster.notes if note.event in ("hint.lost", "namespace.entries_dropped")]


def test_newer_writes_win_over_moved_entries() -> None:
    cluster = FakeCluster(4)
    cluster.run(3.0)
    keys = written(cluster, "n1", "web", 20)
    assert set_factor(cluster, "n1", "web", 1)[0] == REPORTED
    for key in keys[:10]:
        cluster.ask("n2", set_message(key, b"2", level=Level.ONE), 0.01)
    for key in keys[10:]:
        cluster.ask("n2", [DELETE, key, Level.ONE], 0.01)
    cluster.run(20.0)
    assert values(cluster, "n3", keys[:10]) == {b"2"}
    assert values(cluster, "n3", keys[10:]) == {None}


@pytest.mark.slow
def test_conflicting_factors_converge_after_a_network_partition_and_keep_every_entry() -> None:
    cluster = FakeCluster(6)
    cluster.run(3.0)
    for first in ("n1", "n2", "n3"):
        for second in ("n4", "n5", "n6"):
            cluster.cut_link(first, second)
    cluster.run(1.0)
    set_factor(cluster, "n1", "web", 1)
    set_factor(cluster, "n4", "web", 5)
    near = [
        key
        for key in (qualify("web", b"near %d" % number) for number in range(60))
        if cluster.ask("n1", set_message(key, b"1", level=Level.ONE), 0.05)[0] == DONE
    ]
    far = [
        key
        for key in (qualify("web", b"far %d" % number) for number in range(20))
        if cluster.ask("n4", set_message(key, b"1", level=Level.QUORUM), 0.05)[0] == DONE
    ]
    assert near
    assert far
    cluster.heal()
    cluster.run(60.0)
    assert {node.namespaces.factor("web") for node in cluster.nodes.values()} == {5}
    assert values(cluster, "n2", near) == {b"1"}
    assert values(cluster, "n5", far) == {b"1"}
    assert all(copies(cluster, with_factor(key, 1)) == 0 for key in near)
    assert all(node.key_migration.is_idle for node in cluster.nodes.values())


def test_entries_stay_until_there_is_room_to_move_them(monkeypatch: pytest.MonkeyPatch) -> None:
    cluster = FakeCluster(5)
    cluster.run(3.0)
    keys = written(cluster, "n1", "web", 10)
    monkeypatch.setattr(HintStore, "add", lambda *_, **__: False)
    assert set_factor(cluster, "n1", "web", 1)[0] == REPORTED
    cluster.run(5.0)
    assert all(copies(cluster, key) + copies(cluster, with_factor(key, 1)) for key in keys)
    monkeypatch.undo()
    cluster.run(20.0)
    assert values(cluster, "n2", keys) == {b"1"}
    assert all(copies(cluster, key) == 0 for key in keys)


def test_entries_that_are_too_old_are_dropped_and_logged() -> None:
    cluster = FakeCluster(3)
    cluster.run(3.0)
    keys = written(cluster, "n1", "web", 8)
    node = cluster.nodes["n1"]
    node.local.stale_after_ms = -1
    assert set_factor(cluster, "n1", "web", 1)[0] == REPORTED
    cluster.run(3.0)
    assert node.key_migration.dropped == len(keys)
    logged = [
        (name, note.fields["entries"]) for name, note in cluster.notes if note.event == "namespace.entries_dropped"
    ]
    assert {name for name, _ in logged} == {"n1"}
    assert sum(int(str(entries)) for _, entries in logged) == len(keys)


def test_a_scan_runs_in_slices(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(key_migration, "TICK_COUNT", 1_600)
    cluster = FakeCluster(3)
    cluster.run(3.0)
    keys = written(cluster, "n1", "web", 50)
    assert set_factor(cluster, "n1", "web", 2)[0] == REPORTED
    cluster.run(15.0)
    assert moved(cluster) == 3 * len(keys)
    assert values(cluster, "n1", keys) == {b"1"}


def test_a_step_examines_a_bounded_number_of_entries_of_one_partition() -> None:
    cluster = FakeCluster(1)
    cluster.run(3.0)
    walk = cluster.nodes["n1"].key_migration
    for number in range(2_000):
        walk.engine.put(0, key_of(number), value())
    steps = list(walk._scan())
    assert max(steps) < 200
    assert sum(steps) > 2_000


def test_without_factors_nothing_is_scanned() -> None:
    cluster = FakeCluster(3)
    written(cluster, "n1", "web", 5)
    node = cluster.nodes["n2"]
    assert isinstance(node.key_migration, KeyMigration)
    node.engine.store.census.tenants = None  # type: ignore[assignment]
    node.key_migration.tick()


def test_a_restarted_node_serves_no_namespace_before_it_knows_the_settings() -> None:
    cluster = FakeCluster(4)
    cluster.run(3.0)
    set_factor(cluster, "n1", "web", 2)
    keys = written(cluster, "n1", "web", 10)
    cluster.kill("n2")
    cluster.run(0.5)
    cluster.restart("n2")
    begun = cluster.nodes["n2"].namespaces
    assert [begun.is_known] == [False]
    reply = cluster.ask("n2", [GET, keys[0], Level.QUORUM], 0.0)
    assert reply is None or reply[0] not in (MISS, VALUE)
    cluster.run(0.3)
    assert begun.is_known
    cluster.run(12.0)
    assert values(cluster, "n2", keys) == {b"1"}


def restarted_in_isolation(*names: str, members: int) -> tuple[FakeCluster, list[bytes]]:
    """Return a cluster in which some nodes restarted empty and reach only each other, and keys of ``web``."""
    cluster = FakeCluster(members)
    cluster.run(3.0)
    set_factor(cluster, "n1", "web", 2)
    keys = written(cluster, "n1", "web", 10)
    for name in names:
        cluster.kill(name)
    cluster.run(0.5)
    for name in names:
        cluster.restart(name)
        for other in set(cluster.nodes) - set(names):
            cluster.cut_link(name, other)
    cluster.run(0.5)
    return cluster, keys


def known(cluster: FakeCluster, *names: str) -> list[bool]:
    return [cluster.nodes[name].namespaces.is_known for name in names]


def test_another_restarted_node_is_no_source_of_settings() -> None:
    cluster, keys = restarted_in_isolation("n2", "n3", members=5)
    assert known(cluster, "n2", "n3") == [False, False]
    assert cluster.ask("n2", set_message(keys[0], b"2", level=Level.ONE), 0.5)[0] == ERROR
    cluster.heal()
    cluster.run(12.0)
    assert known(cluster, "n2", "n3") == [True, True]
    assert values(cluster, "n2", keys) == {b"1"}


def test_a_restarted_majority_does_not_wait_for_unreachable_nodes() -> None:
    cluster, _ = restarted_in_isolation("n2", "n3", "n4", members=5)
    assert known(cluster, "n2", "n3", "n4") == [True, True, True]


def test_a_majority_without_the_settings_waits_for_a_connected_node_that_has_them() -> None:
    cluster = FakeCluster(3)
    cluster.run(3.0)
    set_factor(cluster, "n1", "web", 2)
    for name in ("n2", "n3"):
        cluster.kill(name)
    cluster.run(0.5)
    for name in ("n2", "n3"):
        cluster.restart(name)
    cluster.paused.add("n1")
    cluster.run(0.5)
    assert known(cluster, "n2", "n3") == [False, False]
    cluster.paused.clear()
    cluster.run(4.0)
    assert [cluster.nodes[name].namespaces.factor("web") for name in ("n2", "n3")] == [2, 2]
    assert known(cluster, "n2", "n3") == [True, True]


def test_a_scan_is_refused_and_not_empty_before_namespaces_are_known() -> None:
    cluster, keys = restarted_in_isolation("n2", "n3", members=5)
    prefix = keys[0][:5]
    reply = cluster.ask("n2", [SCAN, b"", prefix, None, 100, 0, 0], 0.2)
    assert (reply[0], reply.code) == (ERROR, NotReady.code)
    cluster.heal()
    cluster.run(12.0)
    reply = cluster.ask("n2", [SCAN, b"", prefix, None, 100, 0, 0], 0.2)
    assert reply[0] == SCANNED


def test_an_invalidation_covers_every_factor_while_settings_are_unknown(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    cluster, _ = restarted_in_isolation("n2", members=4)
    node, seen = cluster.nodes["n2"], list[frozenset[int]]()
    assert known(cluster, "n2") == [False]

    def lacking(_: LevelCheck, level: int, acknowledged: set[NodeId], factors: frozenset[int]) -> None:
        seen.append(factors)

    monkeypatch.setattr(LevelCheck, "lacking", lacking)
    node.turn.effects = Effects()
    entry = (marker_name(FLUSH, b"web"), node.turn.clock.last, b"")
    node.catalogue_sync.change([entry], Level.QUORUM, 1_000, lambda error: None)
    assert seen == [frozenset({0, 2})]
