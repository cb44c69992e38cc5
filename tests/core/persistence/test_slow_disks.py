"""Under ``everysec``, a slow disk delays only the acknowledgements that depend on it."""

import pytest

from dynacache.common.placement.partitions import partition_of_key
from dynacache.common.wire import messages as wire
from dynacache.common.wire.peers import UNSYNCED
from dynacache.core.coordinator.write.replica import Replica
from dynacache.core.events import Effects, Note
from dynacache.core.observability.restart_gate import why_incomplete
from dynacache.core.persistence.core import STALL_S, WINDOW_S
from dynacache.core.versioning.records import packed
from dynacache.errors import DynacacheError, InvalidRequest, OutOfMemory, ReplicasFull, Unconfirmed
from sim.cluster import SimulatedCluster
from tests.core.persistence.lone import CLIENT, Lone, disk_of

KEYS = [f"k{number}" for number in range(12)]


def stalled(**persistence):
    """Return a single node whose sync is overdue, and the batch that the disk has not finished."""
    lone = Lone(disk_of({}), "everysec", **persistence)
    lone.flush()
    lone.set(b"old", b"1")
    lone.turn(after_s=1.0)
    batch = lone.core.take_batch(lone.now_s)
    lone.turn(after_s=WINDOW_S + 0.1)
    lone.replies.clear()
    return lone, batch


def kinds(lone):
    return [reply[0] for reply in lone.replies]


def events(lone):
    return [each.event for each in lone.others if isinstance(each, Note) and each.event.startswith("disk.")]


def test_a_single_node_answers_reads_and_acknowledges_a_write_after_its_own_sync():
    lone, batch = stalled()
    lone.set(b"new", b"2")
    lone.turn((wire.GET, 2, b"old"))
    lone.write(batch)
    lone.turn()
    assert kinds(lone) == [wire.VALUE]
    lone.flush()
    lone.turn()
    assert kinds(lone) == [wire.VALUE, wire.DONE]
    lone.disk.crash()
    assert b"new" in Lone(lone.disk, "everysec", now_s=1_000).records()


def test_a_waiting_write_fails_when_the_disk_does():
    lone, _ = stalled()
    lone.set(b"new", b"2")
    lone.turn(after_s=STALL_S)
    lone.turn()
    assert [reply[:3] for reply in lone.replies] == [(wire.ERROR, 1, Unconfirmed.code)]


def test_clients_are_paused_while_waiting_writes_fill_the_buffer():
    lone, batch = stalled(buffer_bytes=10_000)
    lone.set(b"new", bytes(12_000))
    assert lone.core.pauses_clients
    lone.write(batch)
    lone.flush()
    assert not lone.core.pauses_clients


@pytest.mark.parametrize("problem", ["is slow", "has failed"])
def test_a_bad_disk_fails_complete_but_not_recovered(problem):
    lone, _ = stalled()
    lone.node.reports.disk_statistics = lone.core.figures
    if problem == "has failed":
        lone.turn(after_s=STALL_S)
    report = lone.node.reports.ready()
    assert report["ready"]
    assert why_incomplete(report).startswith(f"the node's disk {problem}")
    assert why_incomplete(report, excuses_absent=True) is None
    assert lone.node.reports.own_state()["disk"] == problem.split()[-1]


def test_a_slow_disk_is_logged_once_and_reported_until_it_has_kept_up():
    lone, batch = stalled()
    lone.turn(after_s=1.0)
    lone.write(batch)
    lone.flush()
    lone.turn(after_s=1.0)
    assert (events(lone), lone.core.figures()["disk_slow"]) == (["disk.slow"], 1)
    lone.turn(after_s=10.0)
    assert (events(lone), lone.core.figures()["disk_slow"]) == (["disk.slow", "disk.caught_up"], 0)


def test_a_slow_replica_answers_at_once_and_confirms_its_writes_after_the_sync():
    lone, batch = stalled()
    node = lone.node
    record = lone.records()[b"old"]
    node.turn.effects = effects = Effects()
    head = (node.turn.clock.last, node.cluster.digest, 1_000)
    node.replica.write(CLIENT, (wire.WRITE, 1, *head, None, [b"bad", b"no record", b"copy", record]))
    node.replica_reads.read(CLIENT, (wire.READ, 2, *head, [b"copy", None]))
    lone.take(effects)
    lone.turn()
    lone.write(batch)
    lone.turn()
    assert [reply[3] for reply in lone.replies] == [[UNSYNCED, [0, InvalidRequest.code]], [packed.wire(record)]]
    lone.replies.clear()
    lone.flush()
    lone.turn()
    assert [(kind, request_id, exceptions) for kind, request_id, _, exceptions in lone.replies] == [
        (wire.WRITE_ACK, 1, None)
    ]


def slowed(*names, sync_s=4.0, **options):
    cluster = SimulatedCluster.start(fsync="everysec", partition_count=16, **options)
    cache = cluster.client(timeout=20.0)
    cache.set_many(dict.fromkeys(KEYS, 0), level="all")
    cluster.advance(3)
    for name in names:
        cluster.fault("disk_slow", node=name, extra_s=sync_s)
    cache.set("first", 1)
    cluster.advance(WINDOW_S + 0.5)
    assert all(cluster.world.machines[name].node.turn.state.disk_is_slow for name in names)
    return cluster, cache


def record_of(node, key):
    return node.engine.store.peek(partition_of_key(key, node.cluster.partition_shift), key)


def first_owner(cluster, key):
    view = cluster.world.machines["n1"].node.cluster
    return view.routes.route(partition_of_key(key.encode(), view.partition_shift)).first


def seconds(cluster, call, *arguments, **options):
    began_s = cluster.now_s
    call(*arguments, **options)
    return cluster.now_s - began_s


@pytest.mark.slow
def test_one_slow_disk_of_three_delays_nothing_and_causes_no_hints():
    cluster, cache = slowed("n1")
    for key in KEYS:
        assert seconds(cluster, cache.set, key, 1) < 0.1
        assert seconds(cluster, cache.set, key, 2, level="one") < 0.1
        assert seconds(cluster, cache.increment, f"count:{key}") < 0.1
        for level in ("one", "quorum", "strict_quorum", "all"):
            assert seconds(cluster, cache.get, key, level=level) < 0.1
        cluster.advance(0.7)
    assert [machine.node.counters.hints_stored for machine in cluster.world.machines.values()] == [0, 0, 0]


@pytest.mark.slow
def test_read_repair_does_not_wait_for_slow_disks():
    cluster, cache = slowed("n1", "n2", "n3")
    nodes = [machine.node for machine in cluster.world.machines.values()]
    record = record_of(nodes[0], b"k0")
    nodes[0].replica.local.merge(partition_of_key(b"lone", nodes[0].cluster.partition_shift), b"lone", record)
    assert seconds(cluster, cache.get, "lone", level="all") < 0.1
    assert all(packed.same(record_of(node, b"lone"), record) for node in nodes)


@pytest.mark.slow
def test_a_slow_replicas_refusal_is_final_and_its_other_writes_count_after_the_sync(monkeypatch):
    cluster, cache = slowed("n1", sync_s=3.0)
    local = cluster.world.machines["n1"].node.replica.local
    first, second, *_ = [key for key in KEYS if first_owner(cluster, key) == "n2"]
    merge = Replica._merge

    def refuse_first(replica, payload, *given):
        if replica.local is not local or len(payload) != 4:
            return merge(replica, payload, *given)
        merge(replica, payload[2:], *given)
        return [[0, OutOfMemory.code]]

    monkeypatch.setattr(Replica, "_merge", refuse_first)
    refused, taken = (cache.requests.set(key, 1, level="all") for key in (first, second))
    assert seconds(cluster, cache.run, [refused, taken]) > 3.0
    with pytest.raises(ReplicasFull):
        refused.result(cache.wall_ms())
    assert taken.result(cache.wall_ms())


@pytest.mark.slow
def test_a_replica_does_not_wait_for_its_first_owners_slow_disk():
    cluster, _ = slowed("n1")
    cache = cluster.client()
    cache.ping()
    cluster.fault("cut", sources=["client1"], targets=["n1"])
    cache.set_many(dict.fromkeys(KEYS, 1))
    cache.get_many(KEYS)
    cluster.advance(3)
    assert max(seconds(cluster, cache.set, key, 2) for key in KEYS) < 0.1


@pytest.mark.slow
@pytest.mark.parametrize("names", [("n1",), ("n1", "n2", "n3")])
@pytest.mark.parametrize("change", ["one", "quorum", "invalidation"])
def test_slow_disks_everywhere_serve_reads_and_lose_nothing_that_is_acknowledged(names, change):
    cluster, cache = slowed(*names, sync_s=3.0, nodes=len(names))
    assert max(seconds(cluster, cache.get, key, level="all") for key in KEYS) < 0.1
    assert all(machine.node.reports.ready()["ready"] for machine in cluster.world.machines.values())
    if change == "invalidation":
        cache.invalidate_pattern("k0*")
    else:
        cache.delete("k0", level=change)
    cluster.fault("power", down_s=1.0)
    cluster.heal()
    cluster.settle()
    assert cache.get_many(["k0", "k1"], level="all") == {"k1": 0}


@pytest.mark.slow
def test_a_slow_replica_does_not_count_before_its_sync():
    _, cache = slowed("n1", sync_s=20.0)
    for key in KEYS[:4]:
        with pytest.raises(DynacacheError):
            cache.set(key, 1, ttl=None, level="all", timeout=1.0)
