"""A decided write has one winner, even if every owner coordinates it."""

import pytest

from dynacache.common.placement.table import MemberState
from dynacache.common.wire import peers
from dynacache.common.wire.messages import (
    BATCH,
    DELETE,
    DONE,
    ERROR,
    GET,
    INCREMENT,
    MISS,
    READ,
    REPORT,
    RESULT,
    SUBSCRIBE,
    TRANSACT,
    VALUE,
    WRITE,
)
from dynacache.common.wire.rows import build
from dynacache.core.coordinator.write.group import BULK_BYTES
from dynacache.errors import InvalidRequest, NotEnoughReplicas, TimedOut
from dynacache.types import KeyChange, Level
from tests.core.coordinator.push.watching import SWITCHED_ON, pending_events
from tests.core.coordinator.transaction.decided import add, get_and_delete, has_won, holds_nothing
from tests.core.coordinator.transaction.pending import answer, send
from tests.core.coordinator.transaction.programs import A, B, call, put, run, teach, value
from tests.fake_cluster import FakeCluster


def take_lock(scope, holder):
    """Sets two keys unless the first exists. Sliced, it takes several turns."""
    is_free = run(scope, [GET, A])[0] == MISS
    yield
    if is_free:
        run(scope, put(A, holder))
        yield
        run(scope, put(B, holder))
    return is_free


def race(cluster, request_of, gap_s=0.0):
    """Send a request through each owner, and return the replies by node."""
    rids = {}
    for name in cluster.owners(A):
        for node in cluster.nodes.values():
            node.cluster.routes.set_standby(node.cluster.node_id, False)
        rids[name] = send(cluster, name, request_of(name.encode()))
        cluster.run(gap_s)
    return {name: answer(cluster, rid) for name, rid in rids.items()}


def proposals(cluster):
    return [each for each in cluster.seen if each[3][0] == WRITE and each[3][8:9] == [peers.CHECK_VOTE]]


CLAIMS = {
    "add": lambda holder: add(A, holder),
    "batch": lambda holder: [BATCH, [add(A, holder), put(B, holder)]],
    "program": lambda holder: [TRANSACT, [A], "test", holder],
    "sliced": lambda holder: [TRANSACT, [A], "test", holder, "", 0, 0, True],
}


@pytest.mark.parametrize("copies", [2, 3, 5])
@pytest.mark.parametrize("gap_s", [0.0, 0.0005, 0.0015, 0.003])
@pytest.mark.parametrize("kind", CLAIMS)
def test_one_of_several_coordinators_wins_and_its_value_stays(kind, gap_s, copies):
    cluster = teach(FakeCluster(max(3, copies), copies=copies, pinned=True), take_lock)
    replies = race(cluster, CLAIMS[kind], gap_s)
    winners = [name.encode() for name, reply in replies.items() if has_won(reply)]
    uncertain = [name.encode() for name, reply in replies.items() if reply[0] == ERROR]
    assert len(winners) == 1 or (copies == 5 and uncertain and not winners)
    assert holds_nothing(cluster)
    assert value(cluster, A) in (winners or uncertain)
    assert value(cluster, B) == (None if kind == "add" else value(cluster, A))


@pytest.mark.parametrize("gap_s", [0.0, 0.0005, 0.0015])
def test_each_coordinator_pops_another_job(gap_s):
    cluster = FakeCluster(pinned=True)
    cluster.ask("n1", call(A, "list.push_right", [b"1", b"2", b"3", b"4"]))
    replies = race(cluster, lambda _: call(A, "list.pop_left", 1), gap_s)
    assert sorted(reply.result for reply in replies.values()) == [[b"1"], [b"2"], [b"3"]]
    assert [cluster.ask(name, call(A, "list.range")).result for name in cluster.nodes] == [[b"4"]] * 3


def test_one_coordinator_gets_a_deleted_value():
    cluster = FakeCluster(pinned=True)
    cluster.ask("n1", put(A, b"token"))
    assert sum(reply[2] for reply in race(cluster, lambda _: get_and_delete()).values()) == 1


def test_a_healthy_add_makes_no_read_and_is_stored_last_by_its_coordinator():
    cluster = FakeCluster()
    first, *others = cluster.owners(A)
    rid = send(cluster, first, add(A, b"mine"))
    cluster.run(1.5 * cluster.delay_s)
    assert sorted(cluster.holders(A)) == sorted(others)
    cluster.run(cluster.delay_s)
    assert cluster.replies[rid][0][::2] == [DONE, True]
    assert not [message for *_, message in cluster.seen if message[0] == READ]


def test_an_add_is_refused_for_a_value_that_its_coordinator_has_missed():
    cluster = FakeCluster(pinned=True, repair=False)
    first, second, _ = cluster.owners(A)
    cluster.ask(second, put(A, b"theirs"))
    cluster.nodes[first].engine.store.live.remove(cluster.partition(A), A)
    assert cluster.ask(first, add(A, b"mine"))[::2][:2] == [DONE, False]
    assert value(cluster, A) == b"theirs"


def test_a_write_without_answers_is_uncertain_and_loses_to_the_next_winner():
    cluster = FakeCluster(pinned=True)
    first, second, third = cluster.owners(A)
    cluster.block(first, second)
    cluster.block(first, third)
    reply = answer(cluster, send(cluster, first, add(A, b"late")))
    assert reply.code in (TimedOut.code, NotEnoughReplicas.code)
    assert cluster.record(first, A) is None
    assert has_won(cluster.ask(second, add(A, b"winner"), 0.6))
    cluster.heal()
    cluster.run(3)
    assert value(cluster, A) == b"winner"
    assert holds_nothing(cluster)


def test_an_increment_does_not_create_the_key_that_an_uncertain_add_was_to_give_a_ttl():
    cluster = FakeCluster(5)
    first, *others = cluster.owners(A)
    cluster.paused |= set(others)
    rids = [send(cluster, first, add(A, b"0", ttl_ms=60_000)), send(cluster, first, [INCREMENT, A, 1, 0, 9_000])]
    for other in others:
        cluster.cut_link(first, other)
    assert [answer(cluster, rid)[0] for rid in rids] == [ERROR, ERROR]
    assert cluster.record(first, A) is None


def test_a_pipeline_keeps_its_order_when_its_proposal_loses():
    cluster = FakeCluster(pinned=True, repair=False)
    first, second, _ = cluster.owners(A)
    cluster.ask(second, put(A, b"theirs"))
    cluster.nodes[first].engine.store.live.remove(cluster.partition(A), A)
    pipeline = [add(A, b"1"), [GET, A], [DELETE, A], add(A, b"2"), [GET, A], add(A, b"3")]
    refused, before, deleted, added, after, last = cluster.ask_many(first, pipeline)
    assert (refused[2], deleted[2], added[2], last[2]) == (False, True, True, False)
    assert (before[0], before.payload, after.payload) == (VALUE, b"theirs", b"2")
    assert value(cluster, A) == b"2"


def test_the_pops_of_one_turn_share_a_proposal():
    cluster = FakeCluster()
    first = cluster.owners(A)[0]
    cluster.ask(first, call(A, "list.push_right", [b"%d" % job for job in range(50)]))
    replies = cluster.ask_many(first, [call(A, "list.pop_left", 1) for _ in range(40)])
    assert [(reply[0], reply.result) for reply in replies] == [(RESULT, [b"%d" % job]) for job in range(40)]
    assert len(proposals(cluster)) == 2


def test_a_large_proposal_takes_the_bulk_connection():
    cluster = FakeCluster()
    first, *others = cluster.owners(A)
    assert has_won(cluster.ask(first, add(A, bytes(BULK_BYTES + 1))))
    links = cluster.nodes[first].links
    assert {connection for _, _, connection, _ in proposals(cluster)} == {links.link(n).bulk_connection for n in others}


def test_an_owner_that_is_down_gets_a_hint():
    cluster = FakeCluster(repair=False)
    first, _, third = cluster.owners(A)
    cluster.cut_link(first, third)
    assert has_won(cluster.ask(first, add(A, b"mine")))
    assert cluster.nodes[first].hints.targets() == [third]


def test_a_restarted_owner_votes_after_a_read():
    cluster = FakeCluster(repair=False)
    first, second, third = cluster.owners(A)
    cluster.ask(first, put(A, b"token"))
    for name in (second, third):
        cluster.kill(name)
        cluster.restart(name)
    cluster.run(1)
    assert cluster.ask(first, get_and_delete(), 1)[2]
    assert holds_nothing(cluster)


def test_level_one_takes_no_votes():
    cluster = FakeCluster()
    first = cluster.owners(A)[0]
    message = add(A, b"mine")
    message[4:5] = [Level.ONE]
    assert has_won(cluster.ask(first, message))
    assert not proposals(cluster)


@pytest.mark.parametrize("is_batch", [False, True])
@pytest.mark.parametrize("proposal", [None, [1, 0, []], [1, 0, [[b"", 0, 0, []]]], [2**62, 0, [[A, 0, 0, [0]]]]])
def test_a_malformed_proposal_is_refused(proposal, is_batch):
    cluster = FakeCluster()
    node = cluster.nodes["n1"]
    connection = cluster.inbound("n1", "n2")
    head = {"request_id": 7, "clock": node.turn.clock.last, "digest": node.cluster.digest, "remaining_ms": 100}
    fields = {"payload": [A, b"junk"], "is_batch": is_batch, "must_win": peers.CHECK_VOTE, "proposals": [proposal]}
    message = [
        list(each) if type(each) is tuple else each for each in build(peers.Write, **head, hint_for=None, **fields)
    ]
    (reply,) = node.handle(cluster.instant("n1"), [(connection, [message])]).sends[connection]
    assert reply[3] == [[0, InvalidRequest.code]]
    assert cluster.holders(A) == []


def test_a_miss_between_two_votes_of_a_pipeline_is_counted_with_its_reason():
    cluster = FakeCluster()
    first = cluster.owners(A)[0]
    cluster.ask(first, put(A, b"token"))
    _, read, _ = cluster.ask_many(first, [get_and_delete(), [GET, A], add(A, b"mine")])
    assert read[0] == MISS
    assert len(proposals(cluster)) == 2  # one for each other owner
    assert cluster.ask(first, [REPORT, "misses"]).report["by_reason"]["deleted"] == 1


@pytest.mark.parametrize("gap_s", [0.0003, 0.0007, 0.0011, 0.0023])
@pytest.mark.parametrize("set_at", [0, 1, 2, 3])
def test_a_set_of_another_coordinator_is_taken_exactly_once(gap_s, set_at):
    cluster = FakeCluster()
    first, second, _ = cluster.owners(A)
    cluster.ask(first, put(A, b"old"))
    takes = []
    for step in range(40):
        if step == set_at:
            send(cluster, second, put(A, b"new"))
            cluster.run(0.0002)
        takes.append(send(cluster, first, get_and_delete()))
        cluster.run(gap_s)
    taken = "".join(repr(answer(cluster, rid)) for rid in takes)
    assert taken.count("b'new'") == 1


def test_a_set_that_a_winning_proposal_has_not_seen_is_not_lost():
    cluster = FakeCluster()
    first, second, third = cluster.owners(A)
    cluster.ask(first, put(A, b"old"))
    cluster.block(second, third)
    setting = send(cluster, second, put(A, b"token"))
    cluster.run(0.0006)
    cluster.wall_offset_ms[first] = 5  # so the proposal has the later timestamp
    assert "b'old'" in repr(answer(cluster, send(cluster, first, get_and_delete())))
    assert answer(cluster, setting)[0] == DONE
    cluster.heal()
    assert value(cluster, A) == b"token"


@pytest.mark.parametrize("steps", range(12))
def test_a_sliced_transaction_ends_if_the_other_owners_leave_meanwhile(steps):
    cluster = teach(FakeCluster(), take_lock)
    first, *others = cluster.owners(A)
    rid = send(cluster, first, CLAIMS["sliced"](b"mine"))
    cluster.run(0.0005 * steps)
    for name in others:
        cluster.set_state(name, MemberState.LEFT)
    answer(cluster, rid)
    assert holds_nothing(cluster)


@pytest.mark.parametrize("kind", ["program", "sliced"])
def test_a_transaction_whose_votes_never_arrive_still_has_its_events(kind):
    cluster = teach(FakeCluster(config=SWITCHED_ON), take_lock)
    first, *others = cluster.owners(A)
    _, _, number = cluster.ask(first, [SUBSCRIBE, b"", 15], 0.0)
    rid = send(cluster, first, [TRANSACT, [A], "test", b"mine", "", 0, 400, kind == "sliced"])
    while not cluster.nodes[first].updater.context.ballots.unclosed:
        cluster.run(0.0001)
    cluster.paused.update(others)
    assert answer(cluster, rid)[0] == ERROR
    assert pending_events(cluster, {first: number}) == [(first, KeyChange.SET, A), (first, KeyChange.SET, B)]
