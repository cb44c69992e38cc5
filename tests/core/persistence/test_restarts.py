"""Simulated clusters that restart from their disks."""

import pytest

from dynacache.errors import DynacacheError, NotEnoughReplicas
from tests.core.persistence.clusters import node, start, stored

SHORT_GRACE = {"hint_lifetime_ms": 3_000, "longest_timeout_ms": 5_000, "tombstone_grace_ms": 20_000}


def test_a_crashed_node_fetches_only_what_it_missed():
    cluster = start("everysec", compact_above_bytes=1 << 30)
    cache = cluster.client()
    cache.set_many({f"k{number}": bytes(500) for number in range(2_000)}, level="all")
    cluster.advance(2)
    cluster.fault("disk_slow", node="n3", extra_s=5.0)
    cache.set_many({f"k{number}": b"new" for number in range(20)}, level="all")
    cluster.fault("disk_full", node="n3")
    cluster.fault("crash", node="n3")
    cluster.settle()
    assert 0 < node(cluster, "n3").transfer.bytes_in < 2_000 * 500 / 5
    assert node(cluster, "n3").engine.replica.roots == node(cluster, "n1").engine.replica.roots


def test_a_loaded_watermark_guards_against_the_first_source_of_a_transfer():
    cluster = start("everysec")
    cache = cluster.client()
    keys = [f"k{number}" for number in range(40)]
    cache.set_many(dict.fromkeys(keys, "old"), level="all")
    cluster.advance(2)
    cluster.fault("crash", node="n3")
    cache.delete_many(keys)
    cluster.advance(8)
    for each in (node(cluster, "n1"), node(cluster, "n2")):
        for target, key, _ in list(each.hints.items()):
            each.hints.remove(target, key)
        for partition in range(16):
            for key, _ in each.engine.store.items(partition):
                each.engine.absence.evict_tombstone(partition, key)
    cache.set("later", 1)
    cluster.advance(3)
    cluster.fault("power", down_s=1.0)
    cluster.settle()
    assert cache.get_many(keys, level="all") == {}


@pytest.mark.slow
@pytest.mark.parametrize("fsync", ["always", "everysec"])
@pytest.mark.parametrize("others_crash", [False, True])
def test_a_node_that_was_down_beyond_the_grace_period_brings_nothing_back(fsync, others_crash):
    cluster = start(fsync, **SHORT_GRACE)
    cache = cluster.client()
    cache.set_many({"deleted": 1, "kept": 2}, level="all")
    cluster.advance(2)
    cluster.fault("crash", node="n3")
    cache.delete("deleted")
    cluster.advance(30)
    assert node(cluster, "n1").engine.statistics().tombstones == 0
    if others_crash:
        cluster.fault("power", down_s=1.0)
    cluster.settle()
    assert cache.get_many(["deleted", "kept"], level="all") == {"kept": 2}


@pytest.mark.parametrize("fsync", ["always", "everysec"])
def test_a_cluster_that_was_down_beyond_the_grace_period_keeps_its_data(fsync):
    cluster = start(fsync, **SHORT_GRACE)
    cache = cluster.client()
    cache.set_many({"kept": 1, "deleted": 2})
    cache.set("expired", 3, ttl=20)
    cache.set("tagged", 4, tags=["t"])
    cache.invalidate_tag("t")
    cache.delete("deleted")
    cluster.advance(2)
    for name in cluster.nodes:
        cluster.fault("crash", node=name)
    cluster.advance(60)
    cluster.settle()
    assert cache.get_many(["kept", "deleted", "expired", "tagged"], level="all") == {"kept": 1}


def test_hints_survive_a_restart():
    cluster = start("always")
    cache = cluster.client()
    cluster.fault("crash", node="n3")
    cache.set_many({f"k{number}": number for number in range(10)})
    cluster.advance(3)
    cluster.fault("stop", node="n1", within_s=2.0, down_s=1.0)
    cluster.fault("crash", node="n2", down_s=3.0)
    cluster.advance(13)  # the stop first waits for n3
    assert sum(node(cluster, name).hints.counts().get("n3", 0) for name in ("n1", "n2")) == 10


def test_an_owners_hints_hold_only_keys_after_a_restart_too():
    cluster = start("always")
    cache = cluster.client()
    cluster.fault("crash", node="n3")
    cache.set_many({f"k{number}": "x" * 1_000 for number in range(10)})
    cluster.advance(3)
    size_bytes, name = max((node(cluster, name).hints.total_bytes, name) for name in ("n1", "n2"))
    assert 0 < size_bytes < 2_000
    cluster.fault("crash", node=name, down_s=1.0)
    cluster.advance(8)
    assert node(cluster, name).hints.total_bytes == size_bytes


def test_the_hint_of_a_small_collection_does_not_grow_in_a_restart():
    cluster = start("always")
    cache = cluster.client()
    cache.set_of("k").add(*range(20), level="all")
    partition = cache.owners("k")["partition"]
    cluster.fault("crash", node="n3")
    first = node(cluster, "n1")
    assert first.hints.add("n3", partition, b"k", first.engine.peek(partition, b"k"), first.turn.now_ms, counted=True)
    size_bytes = first.hints.total_bytes
    cluster.advance(3)
    cluster.fault("crash", node="n1", down_s=1.0)
    cluster.advance(8)
    assert node(cluster, "n1").hints.total_bytes == size_bytes


def test_a_hint_without_a_copy_gets_none_when_its_key_has_become_a_collection():
    cluster = start("always")
    cache = cluster.client()
    cluster.fault("crash", node="n3")
    cache.delete("k")
    cluster.advance(3)
    size_bytes, name = max((node(cluster, name).hints.total_bytes, name) for name in ("n1", "n2"))
    cluster.fault("crash", node=name, down_s=3.0)
    cluster.advance(1)
    cache.set_of("k").add("a", level="one")
    cluster.advance(8)
    cluster.fault("crash", node=name, down_s=1.0)
    cluster.advance(3)
    assert node(cluster, name).hints.total_bytes == size_bytes > 0


def test_one_failed_disk_fails_no_write_and_counts_for_none():
    cluster = start("always")
    cache = cluster.client()
    cluster.fault("disk_full", node="n1")
    cache.set("first", 0)
    cluster.advance(2)
    assert node(cluster, "n1").turn.state.disk_failed
    for number in range(10):
        cache.set(f"k{number}", number, level="strict_quorum")
        with pytest.raises(DynacacheError, match="n1: it cannot write to its disk"):
            cache.set(f"k{number}", number, level="all")
    cluster.fault("disk_full", node="n2")
    cluster.advance(2)
    with pytest.raises(DynacacheError):
        cache.set("last", 0)
    with pytest.raises(DynacacheError):
        cache.invalidate_tag("t")


def test_damage_is_repaired_from_the_replicas():
    cluster = start("always")
    cache = cluster.client()
    cache.set_many({f"k{number}": number for number in range(50)}, level="all")
    cluster.fault("disk_damage", node="n2")
    cluster.settle()
    assert cluster.world.recorder.coverage["note disk.damaged"]
    assert node(cluster, "n2").engine.store.held()[0] == 50


def test_a_node_with_a_damaged_disk_serves_named_namespaces_only_once_it_has_their_settings():
    cluster = start("always")
    cluster.client().namespace("payments").configure({"mode": "strong"})
    before = node(cluster, "n2")
    cluster.fault("disk_damage", node="n2", down_s=0.1)
    cluster.fault("isolate", node="n2", duration_s=3.0)
    assert cluster.wait_until(lambda: node(cluster, "n2") not in (None, before))
    assert not node(cluster, "n2").namespaces.is_known
    cluster.settle()
    assert node(cluster, "n2").namespaces.of(b"\0\10paymentsk").is_strong


def test_a_namespace_that_opts_out_is_kept_off_the_disk_and_refilled_by_peers():
    cluster = start("always")
    cache = cluster.client()
    sessions = cache.namespace("sessions")
    sessions.set("before", b"first secret", level="all")
    sessions.configure({"persistent": False})
    sessions.set("after", b"second secret", level="all")
    cache.set("plain", 1)
    cluster.advance(2)
    assert not any(b"secret" in stored(cluster, name) for name in cluster.nodes)

    cluster.fault("crash", node="n1")
    cluster.settle()
    assert node(cluster, "n1").engine.store.held()[0] == 3
    cluster.fault("power", down_s=1.0)
    cluster.settle()
    assert (cache.get("plain"), sessions.get("before"), sessions.get("after")) == (1, None, None)

    sessions.set("third", 3, level="all")
    sessions.configure({"persistent": True})
    cluster.advance(2)
    cluster.fault("power", down_s=1.0)
    cluster.settle()
    assert sessions.get("third") == 3


def test_a_write_to_a_large_collection_logs_only_its_page():
    cluster = start("always", nodes=1, compact_above_bytes=1 << 30)
    cache = cluster.client()
    scores, queue = cache.sorted_set("scores"), cache.list("queue")
    scores.add_many({f"m{number}": number for number in range(5_000)})
    queue.push_right(*range(1_000))
    before = len(stored(cluster, "n1"))
    scores.add("m7", -1)
    assert len(stored(cluster, "n1")) - before < before / 20
    queue.trim(300, 700)
    expected = scores.range(0, -1), queue.range(0, -1)
    cluster.fault("power", down_s=1.0)
    cluster.settle()
    assert (scores.range(0, -1), queue.range(0, -1)) == expected


def test_after_a_crash_of_all_nodes_only_strict_reads_wait_for_every_owner():
    cluster = start("everysec")
    cache = cluster.client()
    cache.set("kept", 1, level="all")
    cluster.advance(3)
    cluster.fault("crash", node="n3")
    for name in ("n1", "n2"):
        cluster.fault("crash", node=name, down_s=1.0)
    cluster.advance(10)
    for level in ("one", "quorum"):
        assert cache.get_many(["kept", "absent"], level=level) == {"kept": 1}
    with pytest.raises(NotEnoughReplicas):
        cache.get("kept", level="strict_quorum")
    cluster.settle()
    assert cache.get("kept", level="strict_quorum") == 1


@pytest.mark.slow
@pytest.mark.parametrize("fsync", ["always", "everysec"])
@pytest.mark.parametrize("old_starts_alone", [False, True])
def test_a_much_older_disk_gives_way_when_all_replicas_are_stale(fsync, old_starts_alone):
    cluster = start(fsync, **SHORT_GRACE)
    cache = cluster.client()
    deleted = [f"deleted{number}" for number in range(20)]
    cache.set_many(dict.fromkeys([*deleted, "kept"], 1), level="all")
    cluster.advance(2)
    cluster.fault("crash", node="n3", down_s=60.0)
    cache.delete_many(deleted)
    cache.set("new", 2)
    cluster.advance(30)
    cluster.fault("crash", node="n1", down_s=55.0 if old_starts_alone else 25.0)
    cluster.fault("crash", node="n2")
    if old_starts_alone:
        cluster.advance(50)
        cluster.fault("crash", node="n3", down_s=1.0)
    cluster.advance(40)
    cluster.settle()
    assert cache.get_many([*deleted, "kept", "new"], level="all") == {"kept": 1, "new": 2}
