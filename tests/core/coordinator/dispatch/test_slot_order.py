"""A cluster connection's writes to one slot are applied in order."""

import pytest

from dynacache.common.namespaces.names import qualify, user_key
from dynacache.common.wire.messages import COMMAND, ERROR, GET, SET
from dynacache.core.events import Connected
from dynacache.core.redis.client import Caller
from dynacache.core.redis.commands import lookup
from dynacache.core.redis.pins import Pins
from dynacache.types import Role
from tests.fake_cluster import CLIENT, FakeCluster


def request(command):
    words = command.encode().split()
    key = qualify("cluster", words[1])
    if words[0] in (b"SET", b"GET"):
        return [SET, key, 1, words[2]] if words[0] == b"SET" else [GET, key]
    caller = Caller()
    caller.select("cluster")
    ((kind, _, *fields),) = lookup(words).handler(caller, *words[1:]).requests
    return [kind, *fields]


class Producer:
    def __init__(self, is_cluster=True, place=0):
        self.cluster = cluster = FakeCluster(3)
        cluster.ask("n1", [COMMAND, "namespace_set", {"name": "cluster", "options": {"slots": True}}], 1.0)
        self.owners = cluster.owners(qualify("cluster", b"{q}"))
        self.name = self.owners[place]
        cluster.tell(self.name, Connected(CLIENT, Role.CLIENT, None, False, None, Pins().policy(is_cluster=is_cluster)))
        self.send(["LPUSH {q}ids 0"], 0.1)
        self.stored = []
        store = cluster.nodes[self.owners[0]].engine.store
        store.listen("test", lambda _, key, *__: self.stored.append(user_key(key).decode()))

    def send(self, commands, seconds):
        return self.cluster.ask_many(self.name, list(map(request, commands)), seconds)

    def isolate(self):
        for peer in self.owners[1:]:
            self.cluster.block(peer, self.name)


JOBS = ["HSET {q}1 f v", "LPUSH {q}ids 1", "INCR {q}2", "SET {q}3 v", "LPUSH {q}ids 3"]


@pytest.mark.parametrize("place", [0, 1])
@pytest.mark.parametrize("is_cluster", [True, False])
def test_a_job_is_stored_before_its_id(is_cluster, place):
    producer = Producer(is_cluster, place)
    *writes, read = producer.send([*JOBS, "GET {q}3"], 0.1)
    assert all(reply[0] != ERROR for reply in writes)
    assert read.payload == b"v"
    assert (producer.stored == [command.split()[1] for command in JOBS]) == is_cluster


def test_no_write_waits_for_an_acknowledgement():
    producer = Producer()
    producer.send(JOBS, 0.1)
    producer.isolate()
    producer.send(JOBS, 0.0)
    assert producer.stored == 2 * [command.split()[1] for command in JOBS]


def test_new_keys_share_one_round_of_reads():
    producer = Producer()
    batcher = producer.cluster.nodes[producer.name].read_batcher
    rounds = batcher.rounds
    commands = [each for number in range(20) for each in (f"HSET {{q}}{number} f v", f"LPUSH {{q}}ids {number}")]
    assert all(reply[0] != ERROR for reply in producer.send(commands, 0.1))
    assert producer.stored == [command.split()[1] for command in commands]
    assert batcher.rounds == rounds + 1


def test_a_waiting_write_builds_on_a_key_that_only_other_owners_have():
    producer = Producer()
    producer.send(["INCR {q}count"] * 5, 0.1)
    store = producer.cluster.nodes[producer.name].engine.store
    changed = []
    store.listen("keys", lambda partition, key, *_: changed.append((partition, key)))
    producer.send(["INCR {q}count"], 0.1)
    store.remove(*changed[0])
    _, first, _, second = producer.send(["HSET {q}1 f v", "INCR {q}count", "HSET {q}2 f v", "INCR {q}count"], 0.1)
    assert (first[2], second[2]) == (7, 8)


def test_timeouts_do_not_add_up_in_an_outage():
    producer = Producer()
    producer.isolate()
    assert all(producer.send([f"HSET {{q}}{number} f v" for number in range(20)], 4.0))
