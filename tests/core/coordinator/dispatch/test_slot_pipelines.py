"""Pipelines under one hash tag between distant nodes: their round trips, their replies, and a sender that closes."""

from random import Random

import pytest

from dynacache.common.namespaces.names import qualify, user_key
from dynacache.common.wire.messages import COMMAND, FORWARD, SET, SUBSCRIBE
from dynacache.core.coordinator.dispatch import slot_order
from dynacache.core.events import Connected, Disconnected
from dynacache.core.redis.client import Client, Shared
from dynacache.core.redis.session import Session
from dynacache.types import KeyChange, Role
from sim.world.redis_listener import OpenHost
from sim.world.redis_wire import Error, decode, encode
from tests.fake_cluster import CLIENT, FakeCluster

DELAY_S = 0.02
SERIAL = "SET {q}# v NX EX 90;EXPIRE {q}# 900"
"""A quorum must mark the new version before its TTL is extended, which cannot be done ahead."""


class Connection:
    """A Redis session at the slot's first owner, at a later one, or with ``place`` 3 at a node that is no owner."""

    def __init__(self, place=0):
        self.cluster = cluster = FakeCluster(max(3, place + 1))
        options = {"slots": True, "key_events": True}
        cluster.ask("n1", [COMMAND, "namespace_set", {"name": "cluster", "options": options}], 1.0)
        self.owners = cluster.owners(qualify("cluster", b"{q}"))
        self.name = [*self.owners, *cluster.nodes.keys() - self.owners][place]
        self.written = []
        for name, node in cluster.nodes.items():
            cluster.ask(name, [SUBSCRIBE, qualify("cluster", b"{"), int(KeyChange.SET)], 0.0)
            node.sampling.key_events.on_event = lambda _, key: self.written.append(user_key(key).decode())
        host = OpenHost(lambda: cluster.nodes[self.name], lambda: cluster.instant(self.name).wall_ms)
        shared = Shared(host, Random(1), 1 << 20, 1 << 20)
        client = Client(shared, CLIENT, "test", is_authenticated=True)
        self.session = Session(client, b"session")
        cluster.tell(self.name, Connected(CLIENT, Role.CLIENT, None, False, None, shared.pins.policy(is_cluster=True)))
        self.ask(["SELECT cluster"])
        cluster.delay_s = DELAY_S

    def send(self, commands):
        self.cluster.replies.clear()
        self.session.receive(b"".join(encode(each.split()) for each in commands), self.cluster.now_s)
        self._offer()

    def replies(self):
        cluster = self.cluster
        began_s = cluster.now_s
        while not self.session.is_idle:
            assert cluster.now_s < began_s + 10
            cluster.run(DELAY_S / 2)
            self.session.answer([list(reply) for (reply,) in cluster.replies.values()])
            cluster.replies.clear()
            self.session.advance(cluster.now_s)
            self._offer()
        self.round_trips = (cluster.now_s - began_s) / (2 * DELAY_S)
        return list(decode(self.session.take_output()))

    def ask(self, commands):
        self.send(commands)
        return self.replies()

    def close(self):
        self.cluster.tell(self.name, Disconnected(CLIENT))

    def _offer(self):
        requests, self.session.requests = self.session.requests, []
        if requests:
            node = self.cluster.nodes[self.name]
            self.cluster.perform(self.name, node.handle(self.cluster.instant(self.name), [(CLIENT, requests)]))


def numbered(pattern, count=20):
    return [each.replace("#", str(number)) for number in range(count) for each in pattern.split(";")]


@pytest.mark.parametrize("place", [0, 1])
def test_a_pipeline_takes_a_few_round_trips(place):
    connection = Connection(place)
    round_trips = {}
    for pattern in (
        "SET {q}a# 1 NX",
        "EXPIRE {q}a# 900",
        "INCR {q}a#;EXPIRE {q}a# 1000",
        "DEL {q}b#",
        "HSET {q}h# f v;EXPIRE {q}h# 900;LPUSH {q}ids #",
        "HDEL {q}h# f",
        "SET {q}c# v;GETDEL {q}c#",
        "SET {q}d# v NX;GET {q}d#",
        "SETNX {q}e# v;EXPIRE {q}e# 90",
        "RPUSH {q}f# v;LTRIM {q}f# 0 9;EXPIRE {q}f# 90",
        "GET {q}g#;SETNX {q}g# v",
        "MSET {q}i# 1 {q}j# 2;DEL {q}i# {q}k#",
        "MULTI;INCR {q}l#;EXPIRE {q}l# 90;EXEC",
        "SET {q}lock v NX;GET {q}lock;DEL {q}lock",
        "GETSET {q}m #;GET {q}m",
        "LPOP {q}ids;LLEN {q}ids",
    ):
        assert not [reply for reply in connection.ask(numbered(pattern)) if isinstance(reply, Error)]
        round_trips[pattern] = connection.round_trips
    assert not {pattern: count for pattern, count in round_trips.items() if count > 7}


def test_reads_are_shared_while_an_owner_is_down():
    connection = Connection(1)
    connection.cluster.kill(connection.owners[0])
    connection.cluster.run(1.0)
    assert connection.ask(numbered("SETNX {q}# 1")) == [1] * 20
    assert connection.round_trips < 4


@pytest.mark.parametrize("place", [0, 3])
def test_a_pipeline_does_what_its_commands_do_one_by_one(place):
    random = Random(place)
    forms = ["SET # 1", "SETNX # 2", "INCR #", "DEL #", "EXPIRE # 90", "GET #", "GETDEL #", "RPUSH # a", "LPOP #"]
    forms += ["MSET # 3 {q}m 4", "DEL # {q}m"]
    commands = [random.choice(forms).replace("#", f"{{q}}{random.randrange(8)}") for _ in range(100)]
    together, singly = Connection(place), Connection()
    assert together.ask(commands) == [singly.ask([each])[0] for each in commands]
    assert together.written == singly.written


def test_a_key_that_changes_after_its_early_read_is_read_again():
    connection = Connection()
    cluster = connection.cluster
    cluster.next_rid = 1_000_000
    connection.send([*numbered(SERIAL, 5), "SETNX {q}lock mine"])
    cluster.run(3 * DELAY_S)
    cluster.ask(connection.owners[1], [SET, qualify("cluster", b"{q}lock"), 0, b"theirs"], 3 * DELAY_S)
    del cluster.replies[1_000_000]
    assert connection.replies()[-1] == 0


def test_a_sequence_that_outlasts_its_timeout_keeps_its_order():
    connection = Connection(1)
    assert connection.ask(numbered(f"{SERIAL};INCR {{q}}count", 40))[2::3] == list(range(1, 41))
    assert connection.round_trips * 2 * DELAY_S > 2
    assert connection.written == numbered("{q}#;{q}count", 40)


@pytest.mark.parametrize("place", [1, 2])
def test_a_refused_sequence_keeps_its_order_at_the_next_owner(place):
    connection = Connection(place)
    connection.send(numbered("INCR {q}#;SET {q}s# v"))
    connection.cluster.stop(connection.owners[0], 5.0)
    assert connection.replies()[::2] == [1] * 20
    assert connection.written == numbered("{q}#;{q}s#")


@pytest.mark.parametrize(
    ("module", "name", "value", "forwards"),
    [(slot_order, "SEQUENCE_LIMIT_BYTES", 999, 2)],
)
def test_writes_that_cannot_go_along_wait_for_a_reply(monkeypatch, module, name, value, forwards):
    monkeypatch.setattr(module, name, value)
    connection = Connection(1)
    assert connection.ask(numbered("INCR {q}#", 6)) == [1] * 6
    assert sum(message[0] == FORWARD for *_, message in connection.cluster.seen) == forwards


def test_a_node_without_room_refuses_a_sequence():
    connection = Connection(1)
    connection.cluster.nodes[connection.owners[0]].key_order.limit_bytes = 0
    assert all(isinstance(reply, Error) for reply in connection.ask(numbered("INCR {q}#", 3)))
    assert not connection.written


@pytest.mark.parametrize("place", [0, 1, 3])
def test_the_writes_of_a_closed_connection_are_applied_in_order(place):
    connection = Connection(place)
    connection.send(numbered("SETNX {q}# 1;INCR {q}#;LPUSH {q}ids #"))
    connection.close()
    connection.cluster.run(1.0)
    assert connection.written == numbered("{q}#;{q}#;{q}ids")
    for node in connection.cluster.nodes.values():
        assert not node.key_order.lanes
        assert not node.peer_messages.slot_order.queues


@pytest.mark.parametrize("place", [0, 1])
def test_they_are_not_applied_after_their_deadline(place):
    connection = Connection(place)
    cluster = connection.cluster
    connection.send(numbered("INCR {q}#;SETNX {q}lock# 1;SET {q}# 2;SET {q}plain# 3"))
    connection.close()
    cluster.run(1.5 * DELAY_S)
    cluster.paused.add(connection.owners[0])
    cluster.run(2.5)
    cluster.paused.clear()
    cluster.run(3.0)
    assert not connection.written
