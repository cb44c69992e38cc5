"""Sets that reach a turn share a flight, and keep their order with the turn's other writes."""

from unittest.mock import patch

import pytest

from dynacache.common.namespaces.names import qualify, user_key
from dynacache.common.wire.messages import COMMAND, DELETE, DONE, FORWARD, INCREMENT, PING, PONG, SET, WRITE
from dynacache.common.wire.peers import Write
from dynacache.common.wire.rows import position
from dynacache.core.coordinator.write.group import GROUP_LIMIT_BYTES
from dynacache.core.node.direct.set_groups import VALUE_LIMIT_BYTES
from dynacache.core.runtime.in_flight import InFlight
from dynacache.core.runtime.turn import Turn
from tests.core.node.direct.rig import POLICIES, DirectCluster
from tests.fake_cluster import CLIENT


@pytest.fixture
def cluster():
    cluster = DirectCluster(repair=False, admits_late=True)
    cluster.ask("n1", [COMMAND, "namespace_set", {"name": "cluster", "options": {"slots": True}}], 1.0003)
    return cluster


def plain(rid, key, value=b"v"):
    return [SET, rid, key, 1, value, 0, 0, 0, 0, 0, None, b"id %d" % rid]


def payloads_for_n2(cluster, received):
    """Run one turn of n1, and return the payload of each WRITE that it sends to n2."""
    node = cluster.nodes["n1"]
    effects = node.handle(cluster.instant("n1"), received)
    link = node.links.link("n2").connection
    messages = effects.sends.get(link, []) + [message for links, message in effects.shared if link in links]
    cluster.perform("n1", effects)
    return [message[position(Write, "payload")] for message in messages if message[0] == WRITE]


def test_clients_of_all_protocols_share_one_flight(cluster):
    received = []
    for connection, protocol in enumerate(POLICIES, CLIENT):
        cluster.connect("n1", protocol, connection)
        received.append((connection, [plain(connection, protocol.encode())]))
    (payload,) = payloads_for_n2(cluster, received)
    assert payload[::2] == [protocol.encode() for protocol in POLICIES]
    node = cluster.nodes["n1"]
    (request_id,) = node.direct_writes.flights.by_id
    assert request_id in node.in_flight.pending
    assert node.counters.direct_sets == len(POLICIES)


@pytest.mark.parametrize("is_forwarded", [False, True])
def test_replicas_get_the_writes_of_a_turn_in_order(cluster, is_forwarded):
    node = cluster.nodes["n1"]
    keys = [key for key in (b"k%d" % number for number in range(30)) if cluster.owners(key)[0] == "n1"][:3]
    cluster.ask("n1", [SET, keys[1], 1, b"old"])
    node.counters.direct_sets = 0
    delete = (CLIENT, [[DELETE, 901, keys[1]]])
    if is_forwarded:
        delete = (cluster.inbound("n1", "n3"), [[FORWARD, node.turn.clock.last, node.cluster.digest, 1, delete[1]]])
    payloads = payloads_for_n2(cluster, [(CLIENT, [plain(900, keys[0])]), delete, (CLIENT, [plain(902, keys[2])])])
    assert [key for payload in payloads for key in payload[::2]] == keys
    assert node.counters.direct_sets == 1


def test_a_large_redis_pipeline_is_replicated_in_several_messages(cluster):
    cluster.connect("n1", "redis")
    requests = [plain(rid, b"k%d" % rid, bytes(VALUE_LIMIT_BYTES)) for rid in range(900, 1_050)]
    payloads = payloads_for_n2(cluster, [(CLIENT, requests)])
    assert max(sum(map(len, payload)) for payload in payloads) < GROUP_LIMIT_BYTES + 2 * VALUE_LIMIT_BYTES
    cluster.run(0.1)
    assert {cluster.replies[request[1]][0][0] for request in requests} == {DONE}


@pytest.mark.parametrize("protocol", POLICIES)
def test_operation_ids_are_kept_only_for_clients_that_retry(cluster, protocol):
    cluster.connect("n1", protocol)
    payloads_for_n2(cluster, [(CLIENT, [plain(900, b"k")])])
    assert bool(cluster.nodes["n1"].operations.recall(b"id 900", b"k")) == (protocol in ("native", "http"))


def test_a_set_does_not_overtake_the_waiting_writes_of_its_slot(cluster):
    keys = [qualify("cluster", b"{q}%d" % number) for number in range(3)]
    name = cluster.owners(keys[0])[0]
    node = cluster.nodes[name]
    cluster.connect(name, "redis cluster")
    stored = []
    node.engine.store.listen("test", lambda _, key, *__: stored.append(user_key(key)))
    cluster._turn(name, [(CLIENT, [[INCREMENT, 900, keys[0], 1], plain(901, keys[1])])], ())
    assert not stored
    cluster._turn(name, [(CLIENT, [plain(902, keys[2])])], ())
    cluster.run(0.1)
    assert stored == list(map(user_key, keys))


def test_a_bug_in_sending_a_flight_spares_the_next_connection(cluster):
    other = CLIENT + 1
    cluster.connect("n1", "native", other)
    received = [(CLIENT, [plain(900, b"k")]), (other, [[PING, 1]])]
    with patch.object(InFlight, "adopt", side_effect=RuntimeError), patch.object(Turn, "report_bug") as report_bug:
        effects = cluster.nodes["n1"].handle(cluster.instant("n1"), received)
    assert report_bug.call_count == 1
    assert effects.sends[other] == [(PONG, 1)]
