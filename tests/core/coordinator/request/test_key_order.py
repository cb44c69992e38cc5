"""One connection's requests on a key run in order, and one owner decides conditional writes."""

import random

import msgpack
import pytest

from dynacache.common.wire import messages as m
from dynacache.core.events import Disconnected
from dynacache.errors import Overloaded
from dynacache.types import Level, WriteCondition
from tests.fake_cluster import CLIENT, FakeCluster
from tests.messages import set_message


def put(key, number, condition=0):
    return set_message(key, msgpack.packb(number), payload_flags=0, condition=condition)


def append(key, timeout_ms=0):
    return set_message(key, b"x", timeout_ms=timeout_ms, flags=m.FLAG_APPEND)


def draw(rng, model):
    """Return a request and the start of its reply, and apply it to the model."""
    key, number = rng.choice([b"a", b"b"]), rng.randrange(100)
    match rng.randrange(6):
        case 0:
            model[key] = number
            return put(key, number), [m.DONE, True]
        case 1:
            return [m.DELETE, key], [m.DONE, model.pop(key, None) is not None]
        case 2:
            model[key] = model.get(key, 0) + number
            return [m.INCREMENT, key, number], [m.NUMBER, model[key]]
        case 3:
            was_absent = key not in model
            model.setdefault(key, number)
            return put(key, number, WriteCondition.IF_ABSENT), [m.DONE, was_absent]
        case 4:
            model[key] = model.get(key, 0) + 1
            return [m.BATCH, [[m.INCREMENT, key, 1]]], [m.BATCHED, None, [[m.NUMBER, model[key]]]]
    level = rng.choice([Level.ONE, Level.QUORUM, Level.ALL])
    return [m.GET, key, level], [m.VALUE, 0, msgpack.packb(model[key])] if key in model else [m.MISS]


@pytest.mark.parametrize(("size", "drained"), [(1, False), (3, False), (4, False), (4, True)])
def test_pipelines_match_a_sequential_model_at_any_node(size, drained):
    cluster, rng, model = FakeCluster(size), random.Random(size), {}
    names = list(cluster.nodes)
    if drained:
        names.remove(first := cluster.owners(b"a")[0])
        cluster.nodes[first].shutdown.drain(True)
    for _ in range(40):
        requests, expected = zip(*[draw(rng, model) for _ in range(12)], strict=True)
        replies = cluster.ask_many(rng.choice(names), list(requests), 0.1)
        got = [[reply[0], *reply[2:]][: len(start)] for reply, start in zip(replies, expected, strict=True)]
        assert got == list(expected)
    for node in cluster.nodes.values():
        assert (node.key_order.lanes, node.key_order.queued_bytes) == ({}, 0)


@pytest.mark.parametrize("first_owner", ["up", "drained", "killed", "restarted"])
def test_add_has_one_winner_whichever_nodes_are_asked(first_owner):
    cluster = FakeCluster(4)
    first = cluster.owners(b"lock")[0]
    if first_owner == "drained":
        cluster.nodes[first].shutdown.drain(True)
    elif first_owner != "up":
        cluster.kill(first)
    if first_owner == "restarted":
        cluster.restart(first)
    cluster.run(0.1)
    cluster.replies.clear()
    for name in cluster.nodes:
        cluster.ask(name, put(b"lock", 1, WriteCondition.IF_ABSENT), 0)
    cluster.run(0.1)
    outcomes = [reply.applied for (reply,) in cluster.replies.values() if reply[0] == m.DONE]
    assert outcomes.count(True) == 1
    assert outcomes.count(False) >= 2


@pytest.mark.parametrize("owner", [0, 1])
def test_a_long_pipeline_on_one_key_takes_a_few_round_trips(owner):
    cluster = FakeCluster()
    replies = cluster.ask_many(cluster.owners(b"k")[owner], [append(b"k") for _ in range(200)], 10 * cluster.delay_s)
    assert [reply.value for reply in replies] == list(range(1, 201))


@pytest.mark.parametrize(("level", "is_stored"), [(Level.ONE, False), (Level.QUORUM, True), (Level.ALL, True)])
def test_a_long_pipeline_of_reads_of_one_key_takes_two_reads(level, is_stored):
    cluster = FakeCluster()
    name = cluster.owners(b"k")[0]
    if is_stored:
        cluster.ask(name, put(b"k", 1))
    reads = [[m.GET, b"k", level, 0, m.FLAG_METADATA if index % 3 else 0] for index in range(200)]
    replies = cluster.ask_many(name, reads, 4.5 * cluster.delay_s)
    assert {reply[0] for reply in replies} == {m.VALUE if is_stored else m.MISS}
    if is_stored:
        assert [len(reply) for reply in replies] == [5 if index % 3 else 4 for index in range(200)]


@pytest.mark.parametrize("sent_after_ms", [0.5, 1.5, 2.5, 3.5])
@pytest.mark.parametrize("levels", ["42", "41", "2412", "22122", "24242"])
def test_a_read_is_never_older_than_the_read_before_it(levels, sent_after_ms):
    cluster = FakeCluster(pinned=True, repair=False)
    first, _, third = cluster.owners(b"k")
    for number in range(1, 5):  # the coordinator compares with each peer in turn
        cluster.ask(first, put(b"k", 0))
        cluster.ask(third, put(b"k", number), 0)
        start = cluster.next_rid
        cluster.ask_many(first, [[m.GET, b"k", int(each)] for each in levels], sent_after_ms / 1000)
        cluster.ask(third, put(b"k", number + 10), 0.1)
        values = [msgpack.unpackb(cluster.replies[start + index][0].payload) for index in range(len(levels))]
        assert values == sorted(values)


def test_a_read_does_not_take_the_result_of_one_that_began_before_it_arrived():
    cluster = FakeCluster(pinned=True)
    first = cluster.owners(b"k")[0]
    cluster.ask(first, put(b"k", 0))
    cluster.ask_many(first, [[m.GET, b"k", Level.ALL] for _ in range(3)], 3.5 * cluster.delay_s)
    before = sum(message[0] == m.READ for *_, message in cluster.seen)
    cluster.ask(first, [m.GET, b"k", Level.ALL])
    assert sum(message[0] == m.READ for *_, message in cluster.seen) == before + 2


def test_a_request_that_timed_out_in_the_queue_is_not_run():
    cluster = FakeCluster()
    cluster.delay_s = 0.2
    first, second = cluster.ask_many(cluster.owners(b"k")[0], [[m.INCREMENT, b"k", 1], append(b"k", timeout_ms=300)], 1)
    assert (first.value, second[0], second.code) == (1, m.ERROR, Overloaded.code)


def test_queues_are_bounded_and_dropped_with_their_connection():
    cluster = FakeCluster()
    name = cluster.owners(b"k")[0]
    order = cluster.nodes[name].key_order
    order.limit_bytes = 500
    replies = cluster.ask_many(name, [[m.INCREMENT, b"k", 1], append(b"k"), append(b"k")], 0)
    assert [reply and reply.code for reply in replies] == [None, None, Overloaded.code]
    cluster.tell(name, Disconnected(CLIENT))
    cluster.run(0.1)
    assert order.queued_bytes == 0
    assert cluster.ask(name, [m.GET, b"k"]).payload == msgpack.packb(1)
