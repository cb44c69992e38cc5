"""Two owners settle a ballot while the third is silent, and there is still one winner."""

import pytest

from dynacache.common.wire.messages import DONE, ERROR, FLAG_PREVIOUS, SUBSCRIBE
from dynacache.core.coordinator.write.group import BULK_BYTES
from dynacache.types import KeyChange
from tests.core.coordinator.push.watching import SWITCHED_ON, pending_events
from tests.core.coordinator.transaction.decided import add, get_and_delete, has_won, holds_nothing
from tests.core.coordinator.transaction.pending import answer, send
from tests.core.coordinator.transaction.programs import A, call, put, value
from tests.fake_cluster import FakeCluster

SOON_S = 0.1


def reply_soon(cluster, rid):
    cluster.run(SOON_S)
    (reply,) = cluster.replies[rid]
    return reply


def wake(cluster):
    cluster.heal()
    cluster.run(3)
    assert holds_nothing(cluster)


@pytest.mark.parametrize("fault", ["block", "cut_link"])
@pytest.mark.parametrize("job_bytes", [10, BULK_BYTES + 1])
def test_a_pop_is_settled_by_an_owner_that_was_behind(job_bytes, fault):
    cluster = FakeCluster(repair=False)
    first, second, third = cluster.owners(A)
    cluster.ask(first, call(A, "list.push_right", [b"1"]))
    behind = cluster.record(second, A)
    cluster.ask(first, call(A, "list.push_right", [bytes(job_bytes)]))
    cluster.nodes[second].engine.put(cluster.partition(A), A, behind)
    cluster.block(third, first)
    rid = send(cluster, first, call(A, "list.pop_left", 1))
    cluster.run(3 * cluster.delay_s)
    getattr(cluster, fault)(third, first)
    assert reply_soon(cluster, rid).result == [b"1"]
    wake(cluster)
    assert [cluster.ask(name, call(A, "list.range")).result for name in cluster.nodes] == [[bytes(job_bytes)]] * 3


@pytest.mark.parametrize("gap_s", [0.0, 0.0004, 0.0008])
@pytest.mark.parametrize("skew_ms", [-5, 5])
@pytest.mark.parametrize("sets", [1, 3])
def test_the_sets_that_cross_a_proposal_follow_it(sets, skew_ms, gap_s):
    cluster = FakeCluster()
    first, second, third = cluster.owners(A)
    cluster.ask(first, put(A, b"old"))
    cluster.wall_offset_ms[first] = skew_ms
    cluster.block(third, first)
    cluster.block(second, third)
    settings = [send(cluster, second, put(A, b"new")) for _ in range(sets)]
    cluster.run(gap_s)
    assert "b'old'" in repr(reply_soon(cluster, send(cluster, first, put(A, b"taken", flags=FLAG_PREVIOUS))))
    assert [cluster.replies[rid][0][0] for rid in settings] == [DONE] * sets
    wake(cluster)
    assert value(cluster, A) == b"new"


@pytest.mark.parametrize("is_overwritten", [False, True])
def test_a_proposal_that_has_missed_a_winner_neither_wins_nor_is_refused(is_overwritten):
    cluster = FakeCluster(repair=False)
    first, second, third = cluster.owners(A)
    cluster.ask(first, put(A, b"token"))
    missed = cluster.record(first, A)
    assert "b'token'" in repr(cluster.ask(first, get_and_delete()))
    cluster.nodes[first].engine.put(cluster.partition(A), A, missed)
    cluster.block(third, first)
    rid = send(cluster, first, get_and_delete())
    if is_overwritten:
        send(cluster, second, put(A, b"new"))
    assert answer(cluster, rid)[0] == ERROR


def test_an_add_does_not_precede_a_set_that_was_acknowledged_before_it():
    cluster = FakeCluster(repair=False)
    first, second, third = cluster.owners(A)
    cluster.hold_streams(second, first)
    assert has_won(cluster.ask(second, put(A, b"theirs"), 0.8))
    cluster.block(third, first)
    rid = send(cluster, first, add(A, b"mine"))
    cluster.heal()
    cluster.block(third, first)
    assert not has_won(answer(cluster, rid))


def test_a_subscriber_that_arrives_during_the_vote_gets_the_event():
    cluster = FakeCluster(config=SWITCHED_ON)
    first = cluster.owners(A)[0]
    rid = send(cluster, first, add(A, b"mine"))
    _, _, number = cluster.ask(first, [SUBSCRIBE, b"", 15], 0.0)
    assert has_won(answer(cluster, rid))
    assert pending_events(cluster, {first: number}) == [(first, KeyChange.SET, A)]
