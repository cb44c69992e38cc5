"""An ``add`` or a creation runs between turns. Any other conditional set or creation needs a turn."""

import pytest

from dynacache.common.wire.messages import DELETE, DONE, GET, INCREMENT, NUMBER, SET
from dynacache.core.admission.pacing import DIRECT_CREDIT
from dynacache.core.node.direct.additions import TOGETHER_LIMIT
from dynacache.types import WriteCondition
from tests.core.node.direct.rig import DirectCluster, add, key_of, plain, replace
from tests.fake_cluster import CLIENT


def turns(cluster):
    return sum(node.key_order.turn for node in cluster.nodes.values())


def cluster_with_key(place=0):
    cluster = DirectCluster(3, repair=False, delay_s=1e-6)
    cluster.connect("n1", "redis")
    cluster.run(0.013)  # away from the timers
    return cluster, key_of(cluster, place=place)


def is_idle(node):
    return not (node.key_order.lanes or node.local.proposed or node.direct_writes.unanswered_cost())


@pytest.mark.parametrize("place", [0, 1], ids=["at the first owner", "relayed"])
@pytest.mark.parametrize(
    ("earlier", "request_of", "kind", "result", "takes_turn"),
    [
        ([], add, DONE, True, False),
        ([plain], add, DONE, False, False),
        ([plain], replace, DONE, True, True),
        ([plain, lambda key: [DELETE, key]], add, DONE, True, False),
        ([], lambda key: [INCREMENT, key, 5], NUMBER, 5, False),
        ([plain, lambda key: [DELETE, key]], lambda key: [INCREMENT, key, 5], NUMBER, 5, True),
    ],
)
def test_only_a_transaction_takes_a_turn(place, earlier, request_of, kind, result, takes_turn):
    cluster, key = cluster_with_key(place)
    for each in earlier:
        cluster.ask("n1", each(key), 1e-4)
    before = turns(cluster)
    reply = cluster.ask("n1", request_of(key), 1e-4)
    assert (reply[0], reply[2]) == (kind, result)
    assert (turns(cluster) > before) == takes_turn
    assert all(map(is_idle, cluster.nodes.values()))
    assert len({repr(each) for each in cluster.versions([key]).values()}) == 1


@pytest.mark.parametrize("place", [0, 1], ids=["at the first owner", "relayed"])
@pytest.mark.parametrize("first", [add, lambda key: [INCREMENT, key, 5]], ids=["add", "creation"])
def test_later_input_on_the_key_waits(place, first):
    cluster, key = cluster_with_key(place)
    kind, *fields = first(key)
    assert not cluster.offer("n1", CLIENT, [[kind, 900, *fields]])
    cluster.ask("n1", plain(key, b"last"))
    assert cluster.ask("n1", [GET, key, 3])[3] == b"last"


def test_an_add_that_an_owner_objects_to_is_refused():
    cluster, key = cluster_with_key()
    cluster.ask("n1", plain(key, b"earlier"))
    first = cluster.nodes["n1"]
    first.engine.store.remove(first.peer_messages.replica.checked_partition(key), key)
    assert cluster.ask("n1", add(key))[2] is False
    assert cluster.ask("n1", [GET, key])[3] == b"earlier"


def test_a_creation_counts_what_only_the_other_owners_have():
    cluster, key = cluster_with_key()
    cluster.ask("n1", [INCREMENT, key, 100])
    first = cluster.nodes["n1"]
    first.engine.store.remove(first.peer_messages.replica.checked_partition(key), key)
    replies = cluster.ask_many("n1", [[INCREMENT, key, 1], [INCREMENT, key, 1]])
    assert [reply[2] for reply in replies] == [101, 102]


def test_waiting_direct_adds_use_up_the_credit():
    cluster, _ = cluster_with_key()
    keys = [key for key in (b"k%d" % number for number in range(30)) if cluster.owners(key)[0] == "n1"]
    requests = [[SET, rid, key, 1, b"v", 0, 0, 0, 0, int(WriteCondition.IF_ABSENT)] for rid, key in enumerate(keys)]
    assert not cluster.offer("n1", CLIENT, requests, room=DIRECT_CREDIT)
    assert cluster.nodes["n1"].direct_writes.unanswered_cost() == len(keys)


def test_a_creation_is_not_refused_for_the_replies_of_the_last_turn():
    cluster, key = cluster_with_key()
    first = cluster.nodes["n1"]
    first.turn.reply_bytes = first.config.coordination.turn_reply_limit_bytes + 1
    reply = cluster.ask("n1", [INCREMENT, key, 5], 1e-4)
    assert (reply[0], reply[2]) == (NUMBER, 5)


def test_a_few_clients_create_a_key_together_and_a_turn_combines_the_others():
    cluster, key = cluster_with_key()
    writes, now = cluster.nodes["n1"].direct_writes, cluster.instant("n1")
    request = [INCREMENT, 900, key, 1]

    def is_taken(connection):
        return not writes.take_updates(connection, [request], None, now.monotonic_s, now.wall_ms)

    assert [is_taken(CLIENT + number) for number in range(TOGETHER_LIMIT + 1)] == [True] * TOGETHER_LIMIT + [False]
    writes.end_call()
