"""A replica merges a large store in slices, and keeps the writes of its key that overtake it."""

from types import SimpleNamespace
from unittest.mock import patch

import pytest

from dynacache.core.coordinator.read.replica_reads import ReplicaReads
from dynacache.core.coordinator.write.replica_batches import ReplicaBatch
from dynacache.core.runtime import jobs
from dynacache.core.versioning.collections import merge
from dynacache.core.versioning.records.packed import same
from tests.core.redis.clients import Clients

SIZE = 8_400
OVERTAKING = {
    "additions": [["SADD", "done", f"late{n}"] for n in range(3)],
    "removals": [["SREM", "done", 0], ["SREM", "done", SIZE - 1], ["SADD", "done", 1]],
    "a transaction": [["MULTI"], ["SADD", "done", "late"], ["SREM", "done", 7], ["EXEC"]],
    "a TTL": [["EXPIRE", "done", 900], ["SADD", "done", "late"]],
    "a delete": [["DEL", "done"], ["SADD", "done", "late"]],
    "another store": [["SDIFFSTORE", "done", "all", "few"]],
}


@pytest.fixture
def storing():
    """A cluster that has acknowledged a store to ``done``, and a replica that stays in the middle of it."""
    clients = Clients(["SADD", "all", *range(SIZE)], "SADD few 1 2 3", "SADD done old")
    cluster = clients.cluster
    first, _, replica = cluster.owners(b"done")
    steps = ReplicaBatch._steps
    state = SimpleNamespace(clients=clients, first=first, replica=replica, held=[], may_finish=False)

    def held_steps(batch, parts, store, pause):
        is_held = batch.local is cluster.nodes[replica].local and not state.held
        state.held += [batch] * is_held
        for count, step in enumerate(steps(batch, parts, store, pause)):
            yield step
            while is_held and count == 2 and not state.may_finish:
                yield pause

    with patch.object(ReplicaBatch, "_steps", held_steps), patch.object(ReplicaReads, "read", silent_while_storing):
        assert clients.ask("SUNIONSTORE done all", node=first) == b":%d\r\n" % SIZE
        cluster.run(0.7)
        yield state


def silent_while_storing(reads, *arguments, read=ReplicaReads.read):
    """Leave the reads to the other replica, so that no read repair helps."""
    if not reads.local.key_locks.is_active:
        read(reads, *arguments)


@pytest.mark.parametrize("name", OVERTAKING)
def test_writes_that_overtake_a_store_are_kept_without_a_whole_merge(storing, name):
    clients = storing.clients
    before = clients.cluster.record(storing.replica, b"done")
    assert b"-" not in clients.finish(clients.start(*OVERTAKING[name], node=storing.first), within_s=2)[0]
    clients.cluster.run(0.05)
    assert not same(clients.cluster.record(storing.replica, b"done"), before)
    storing.may_finish = True
    with patch.object(merge, "_merge_all", wraps=merge._merge_all) as merge_all:
        clients.cluster.run(0.05)
    assert same(clients.cluster.record(storing.replica, b"done"), clients.cluster.record(storing.first, b"done"))
    assert all(call.args[1].pages.count < SIZE // 2 for call in merge_all.call_args_list)


def test_a_change_that_a_store_does_not_know_of_is_kept_too(storing):
    clients = storing.clients
    storing.held[0]._overtaking_room_bytes = 0
    clients.ask(*OVERTAKING["removals"], "SADD done late", node=storing.first)
    storing.may_finish = True
    clients.cluster.run(0.05)
    assert same(clients.cluster.record(storing.replica, b"done"), clients.cluster.record(storing.first, b"done"))


def test_a_key_waits_for_replicas_that_take_as_long_as_its_coordinator():
    clients = Clients(["SADD", "all", *range(SIZE)], "SADD done old")
    key_locks = clients.cluster.nodes[clients.cluster.owners(b"done")[0]].local.key_locks
    with patch.object(jobs, "_PAUSE_MS", 100):
        store = clients.start("SUNIONSTORE done all")
        while not key_locks.is_in_transit(b"done"):
            clients.step()
        clients.cluster.run(0.7)
        assert key_locks.is_in_transit(b"done")
        assert clients.finish(store, within_s=2) == [b":%d\r\n" % SIZE]
        clients.cluster.run(0.2)
    assert not key_locks.is_active
