"""A set or delete that has waited takes effect only until its caller retries it."""

from contextlib import ExitStack

import pytest

from dynacache.common.wire.messages import DELETE, DONE, ERROR, GET, MISS, SET, STAMP, VALUE
from dynacache.common.wire.requests import build
from dynacache.core.events import Disconnected
from dynacache.errors import Overloaded
from dynacache.types import Level
from tests.fake_cluster import CLIENT, FakeCluster

KEY = b"key"
ATTEMPT_MS = 1_000


def request(kind, name, **fields):
    kind, _, *fields = build(kind, key=KEY, timeout_ms=ATTEMPT_MS, operation_id=name * 16, **fields)
    return [kind, *fields]


def delete(level=Level.QUORUM):
    return request(DELETE, b"d", level=level.value)


def set_to(value, level=Level.QUORUM):
    return request(SET, value, payload_flags=0, payload=value, level=level.value)


def send(cluster, name, age_ms, requests):
    """Send a pipeline that has been on its way for some time, and return the ids of its requests."""
    ids = range(9_001, 9_001 + len(requests))
    messages = [[kind, rid, *fields] for rid, (kind, *fields) in zip(ids, requests, strict=True)]
    cluster._turn(name, [(CLIENT, [[STAMP, 0, int(cluster.now_s * 1000) - age_ms], *messages])], [])
    assert cluster.replies.keys().isdisjoint(ids), "they wait for a read"
    return ids


@pytest.fixture
def cluster():
    """The key's second owner has restarted and is still empty, so it reads a quorum before a delete."""
    cluster = FakeCluster(repair=False)
    warming = cluster.owners(KEY)[1]
    cluster.kill(warming)
    cluster.run(11)
    cluster.restart(warming)
    cluster.run(2)
    assert cluster.ask(cluster.owners(KEY)[0], set_to(b"0"))[0] == DONE
    return cluster


@pytest.mark.parametrize("age_ms", [0, 200, 500, 900])
@pytest.mark.parametrize("overdue_s", [0.05, 0.6])
@pytest.mark.parametrize("overwrite", [delete(), delete(Level.ALL), set_to(b"1", Level.ALL)])
def test_an_abandoned_attempt_does_not_undo_a_later_set(cluster, overwrite, overdue_s, age_ms):
    first, warming, _ = cluster.owners(KEY)
    send(cluster, warming, age_ms, [overwrite])
    cluster.paused.add(warming)
    cluster.run((ATTEMPT_MS - age_ms) / 1000)

    assert cluster.ask(first, set_to(b"2"), overdue_s)[0] == DONE
    cluster.paused.clear()
    cluster.tell(warming, Disconnected(CLIENT))
    cluster.run(2)
    assert cluster.ask(first, [GET, KEY, Level.QUORUM])[::3] == [VALUE, b"2"]


def test_the_delay_of_a_set_counts_while_it_waits_behind_a_delete(cluster):
    _, warming, _ = cluster.owners(KEY)
    _, set_id = send(cluster, warming, 800, [delete(), set_to(b"1")])
    cluster.paused.add(warming)
    cluster.run(0.4)
    cluster.paused.clear()
    cluster.run(1)
    assert cluster.replies[set_id][0][:3] == [ERROR, set_id, Overloaded.code]


@pytest.mark.parametrize("level", [Level.ONE, Level.QUORUM, Level.STRICT_QUORUM])
def test_a_delete_whose_read_is_not_answered_succeeds_within_its_attempt(cluster, level):
    first, warming, third = cluster.owners(KEY)
    cluster.paused.add(third)
    assert cluster.ask(warming, delete(level), 0.9 * ATTEMPT_MS / 1000)[0] == DONE
    cluster.paused.clear()
    assert cluster.ask(first, [GET, KEY, Level.QUORUM])[0] == MISS


def with_empty_first_owner(has_value=True):
    """Return a cluster in which the key's coordinator reads before a delete, its owners, and a node that forwards."""
    cluster = FakeCluster(4, repair=False)
    owners = cluster.owners(KEY)
    (outsider,) = set(cluster.nodes) - set(owners)
    cluster.ask(owners[0], set_to(b"0", Level.ALL) if has_value else request(DELETE, b"e", level=Level.ALL.value))
    cluster.kill(owners[0])
    cluster.run(11)
    cluster.restart(owners[0])
    cluster.run(3)
    assert cluster.record(owners[0], KEY) is None
    return cluster, owners, outsider


@pytest.mark.parametrize("has_value", [True, False])
@pytest.mark.parametrize("resumed", [1, 2])
@pytest.mark.parametrize("level", [Level.QUORUM, Level.STRICT_QUORUM])
def test_a_delete_takes_its_result_from_replicas_that_answer_late(has_value, resumed, level):
    cluster, (first, *others), outsider = with_empty_first_owner(has_value)
    cluster.paused.update([*others, outsider])
    (rid,) = send(cluster, first, 0, [delete(level)])
    cluster.run(0.8)
    cluster.paused.difference_update(others[:resumed])
    cluster.run(0.1)
    assert cluster.replies[rid] == [[DONE, rid, has_value]]


def test_only_one_of_two_stalled_deletes_finds_the_key():
    cluster, (first, *others), outsider = with_empty_first_owner()
    cluster.paused.update([*others, outsider])
    rids = send(cluster, first, 0, [delete(), request(DELETE, b"e")])
    cluster.run(0.9)
    cluster.paused.clear()
    cluster.run(0.1)
    assert [cluster.replies[rid][0][::2] for rid in rids] == [[DONE, True], [DONE, False]]


def forward_until_it_waits(cluster, outsider, first, stall_s):
    """Forward a delete as for a Redis client. Its coordinator stalls, takes it, and is paused again."""
    cluster.paused.add(first)
    cluster.ask(outsider, [DELETE, *build(DELETE, key=KEY, operation_id=b"d" * 16)[2:]], stall_s)
    cluster.paused = set(cluster.nodes) - {first}
    cluster.run(0.02)
    cluster.paused = {first}
    return cluster.next_rid - 1


def assert_a_later_set_stays(cluster, outsider, delete_id, resume=lambda: None):
    for _ in range(300):
        if delete_id not in cluster.replies:
            cluster.run(0.01)
    assert cluster.replies[delete_id][0][0] == DONE
    assert cluster.ask(outsider, set_to(b"2"), 0.03)[0] == DONE
    resume()
    cluster.paused.clear()
    cluster.heal()
    cluster.run(3)
    assert cluster.ask(outsider, [GET, KEY, Level.QUORUM])[::3] == [VALUE, b"2"]


def test_a_large_transaction_does_not_revive_a_late_delete():
    cluster, (first, *_), outsider = with_empty_first_owner()
    key_locks = cluster.nodes[first].key_order.key_locks
    with ExitStack() as locks:
        locks.enter_context(key_locks.paused())
        delete_id = forward_until_it_waits(cluster, outsider, first, 0.4)

        def resume():
            with key_locks.storing([b"another"]):
                with key_locks.storing([b"a third"]):
                    pass  # each release lets the node look at its waiting requests again
                cluster.paused.clear()
                cluster.run(0.01)
            locks.close()

        assert_a_later_set_stays(cluster, outsider, delete_id, resume)


@pytest.mark.parametrize("stall_s", [0.02, 0.4, 0.7])
@pytest.mark.parametrize("waits_for", ["a read", "its key"])
def test_a_forwarded_delete_does_not_run_after_its_repeat(stall_s, waits_for):
    cluster, (first, *_), outsider = with_empty_first_owner()
    with ExitStack() as locks:
        if waits_for == "its key":
            locks.enter_context(cluster.nodes[first].key_order.key_locks.paused())
        delete_id = forward_until_it_waits(cluster, outsider, first, stall_s)
        assert_a_later_set_stays(cluster, outsider, delete_id, locks.close)
