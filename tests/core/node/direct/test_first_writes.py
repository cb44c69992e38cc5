"""The first write of an absent key needs no transaction, and ends as one would."""

from random import Random

import pytest

from dynacache.common.wire.messages import DELETE, DONE, FLAG_METADATA, GET, INCREMENT, SET
from dynacache.core.coordinator.local.key_locks import Hold
from dynacache.core.coordinator.transaction.transaction import Transaction
from dynacache.core.events import Connected, LoopLag
from dynacache.types import Role, WriteCondition
from tests.core.node.direct.rig import DirectCluster, add, field, key_of, plain
from tests.fake_cluster import CLIENT


def quiet_cluster(size=3, **options):
    cluster = DirectCluster(size, repair=False, delay_s=1e-6, **options)
    cluster.connect("n1", "redis")
    cluster.run(0.013)  # away from the timers
    return cluster


def is_idle(cluster):
    def has_work(node):
        first = node.direct_writes.first_writes
        return node.key_order.lanes or node.local.proposed or first.by_id or first.creations or first.waiting_count

    return not any(map(has_work, cluster.nodes.values()))


def forget(cluster, name, key):
    cluster.nodes[name].engine.store.remove(cluster.partition(key), key)


@pytest.fixture
def transactions(monkeypatch):
    begun = []
    real = Transaction.__init__
    monkeypatch.setattr(Transaction, "__init__", lambda self, *given: begun.append(real(self, *given)))
    return begun


@pytest.mark.parametrize("place", [0, 1], ids=["at the first owner", "relayed"])
@pytest.mark.parametrize("is_full", [False, True])
@pytest.mark.parametrize("request_of", [add, field, lambda key: [INCREMENT, key, 1]], ids=["add", "hash", "counter"])
def test_no_transaction_begins(transactions, request_of, is_full, place):
    cluster = quiet_cluster()
    key = key_of(cluster, place=place)
    for node in cluster.nodes.values() if is_full else ():
        node.engine.absence.inherit_watermark(cluster.partition(key), node.turn.clock.last)
    assert cluster.ask("n1", request_of(key), 1e-4)[2] == 1
    assert not transactions
    assert is_idle(cluster)
    assert len({repr(each) for each in cluster.versions([key]).values()}) == 1
    assert len(cluster.holders(key)) == 3


def test_a_released_lock_is_taken_again_without_a_transaction(transactions):
    cluster = quiet_cluster()
    key = key_of(cluster)
    for request in add(key), [DELETE, key, 0, 0, 0, 0, None, None], add(key, b"next"):
        assert cluster.ask("n1", request, 1e-4)[2] is True
    assert not transactions
    assert cluster.ask("n1", [GET, key, 3])[3] == b"next"


@pytest.mark.parametrize("place", [0, 1])
@pytest.mark.parametrize("count", [2, 4, 9])
@pytest.mark.parametrize("is_one_input", [False, True])
@pytest.mark.parametrize("earlier", [0, 100])
def test_pipelined_increments_of_a_key_that_only_others_hold(earlier, is_one_input, count, place):
    cluster = quiet_cluster()
    key = key_of(cluster, place=place)
    if earlier:
        cluster.ask("n1", [INCREMENT, key, earlier])
        forget(cluster, cluster.owners(key)[0], key)
    cluster.replies.clear()
    for part in [count] if is_one_input else [1] * count:
        cluster.ask_many("n1", [[INCREMENT, key, 1] for _ in range(part)], 0.0)
    cluster.run(0.2)
    assert [each[0][2] for _, each in sorted(cluster.replies.items())] == list(range(earlier + 1, earlier + count + 1))
    assert is_idle(cluster)


def test_a_creation_waits_for_every_owner_if_the_key_may_have_been_forgotten():
    cluster = quiet_cluster()
    key = key_of(cluster)
    first, _, third = cluster.owners(key)
    node = cluster.nodes[first]
    node.engine.absence.inherit_watermark(cluster.partition(key), node.turn.clock.last)
    cluster.hold_streams(third, first)
    rid = cluster.next_rid
    assert cluster.ask("n1", [INCREMENT, key, 1], 1e-4) is None
    assert not cluster.holders(key)
    cluster.run(1.5)
    assert cluster.replies[rid][0][2] == 1


def test_a_claim_is_stored_here_only_after_a_vote():
    cluster = quiet_cluster()
    key = key_of(cluster)
    for peer in cluster.owners(key)[1:]:
        cluster.hold_streams("n1", peer)
    assert cluster.ask("n1", add(key), 0.01) is None
    assert not cluster.holders(key)


@pytest.mark.parametrize("is_one_input", [False, True])
@pytest.mark.parametrize(("later", "result"), [(add, False), (plain, True), (lambda key: [DELETE, key], True)])
def test_a_request_of_another_client_meets_a_claim(later, result, is_one_input):
    cluster = quiet_cluster()
    key = key_of(cluster)
    writes, now = cluster.nodes["n1"].direct_writes, cluster.instant("n1")
    kind, *fields = add(key)
    assert not writes.take_updates(CLIENT + 1, [[kind, 900, *fields]], None, now.monotonic_s, now.wall_ms)
    if not is_one_input:
        writes.end_call()
    assert cluster.ask("n1", later(key))[2] is result
    assert not cluster.nodes["n1"].local.proposed


@pytest.mark.parametrize("seed", range(12))
def test_two_nodes_that_both_lead_have_one_winner(seed):
    random = Random(seed)
    cluster = DirectCluster(3, repair=False)
    key = key_of(cluster)
    _, rival, _ = cluster.owners(key)
    cluster.nodes[rival].cluster.routes.set_standby("n1", True)
    cluster.ask(rival, [GET, key])
    cluster.replies.clear()
    for name in random.sample(["n1", rival], 2):
        cluster.ask(name, add(key, name.encode()), random.choice([0.0, 0.0005, 0.0015]))
    cluster.run(3)
    assert sorted(each[0][2] for each in cluster.replies.values() if each[0][0] == DONE) == [False, True]


@pytest.mark.parametrize("is_whole", [False, True])
@pytest.mark.parametrize("is_between_turns", [False, True])
def test_an_add_waits_for_every_hold_and_a_creation_for_that_of_a_whole_key(is_whole, is_between_turns):
    for request_of, waits in (add, True), (lambda key: [INCREMENT, key, 1], is_whole):
        cluster = DirectCluster(3, repair=False, admits_late=not is_between_turns)
        key = key_of(cluster)
        hold = Hold(is_whole)
        rid = cluster.next_rid
        with cluster.nodes["n1"].local.key_locks.holding(key, hold):
            cluster.tell("n1", LoopLag(0.0))  # a hold begins in a turn
            assert (cluster.ask("n1", request_of(key), 0.01) is None) == waits
            assert bool(cluster.holders(key)) != waits
        for waiter in hold.waiters:
            waiter()
        cluster.run(0.6)
        assert cluster.replies[rid][0][2] == 1


@pytest.mark.parametrize("earlier", [plain, lambda key: [INCREMENT, key, 1]], ids=["value", "counter"])
@pytest.mark.parametrize("flags", [0, FLAG_METADATA])
def test_a_losing_add_gets_the_reply_of_a_transaction_without_one(transactions, earlier, flags):
    cluster = quiet_cluster()
    key = key_of(cluster)
    cluster.ask("n1", earlier(key), 1e-4)
    request = [SET, key, 1, b"v", 0, 0, 0, flags, int(WriteCondition.IF_ABSENT)]
    direct = cluster.ask("n1", list(request), 1e-4)
    assert not transactions
    cluster.is_direct = False
    assert cluster.ask("n1", list(request), 1e-4)[2:] == direct[2:]
    assert transactions
    assert direct[2] is False
    assert is_idle(cluster)


def test_an_add_wins_if_only_its_coordinator_has_missed_a_delete():
    cluster = quiet_cluster()
    key = key_of(cluster)
    cluster.ask("n1", plain(key))
    old = cluster.record("n1", key)
    cluster.ask("n1", [DELETE, key])
    cluster.nodes["n1"].engine.put(cluster.partition(key), key, old)
    assert cluster.ask("n1", add(key))[2] is True
    assert is_idle(cluster)


@pytest.mark.parametrize("change", ["delete", "expiry", "silence"])
def test_a_refusal_that_waits_for_its_read_ends_as_a_transaction(change):
    cluster = quiet_cluster()
    key = key_of(cluster)
    cluster.ask("n1", plain(key, ttl_ms=1 if change == "expiry" else 0), 1e-4)
    cluster.hold_streams(cluster.owners(key)[1], "n1")
    rid = cluster.next_rid
    assert cluster.ask("n1", add(key), 1e-4) is None
    if change == "delete":
        cluster.tell("n1", Connected(CLIENT + 1, Role.CLIENT, None, False))
        cluster.perform("n1", cluster.nodes["n1"].handle(cluster.instant("n1"), [(CLIENT + 1, [[DELETE, 1, key]])]))
    cluster.run(0.3)
    assert cluster.replies[rid][0][2] is (change != "silence")
    assert is_idle(cluster)


def test_a_slow_read_leaves_nothing_for_a_stop_to_wait_for():
    cluster = quiet_cluster()
    key = key_of(cluster)
    cluster.ask("n1", plain(key), 1e-4)
    cluster.hold_streams(cluster.owners(key)[1], "n1")
    node = cluster.nodes["n1"]
    assert cluster.ask("n1", add(key), 1e-4) is None
    (request_id,) = node.direct_writes.first_writes.by_id
    cluster.run(0.3)
    awaited = set(node.in_flight.pending)
    assert request_id not in awaited
