"""An addition without a TTL counts exactly once, although its coordinator has missed a set or delete."""

import random

import msgpack
import pytest

from dynacache.common.encoding.members import encode_member
from dynacache.common.wire.messages import BATCH, CALL, DELETE, ERROR, INCREMENT, PAYLOAD_RAW, SET
from dynacache.core.coordinator.transaction.missed_writes import content_of
from dynacache.errors import Unconfirmed, WrongType
from dynacache.types import Level
from tests.core.coordinator.transaction.broken_link import (
    NEIGHBOR,
    SOON_S,
    after_a_missed,
    fetch,
    holding,
    overwrite,
    program,
    reads,
    ttl_s,
)
from tests.core.coordinator.ttl_requests import KEY, NUMBERS, add, increment, total
from tests.fake_cluster import CLIENT
from tests.messages import set_message


def call(name, *arguments):
    return [CALL, KEY, NUMBERS[name], list(arguments), Level.QUORUM]


ADDITIONS = {
    "increment": lambda n: increment(),
    "set": lambda n: add(member=encode_member(n)),
    "hash increment": lambda n: call("hash.increment", encode_member(n % 2), 1),
    "score": lambda n: call("sorted_set.increment", encode_member(n % 2), 1.0),
    "push": lambda n: call("list.push_right", [b"\0" + msgpack.packb(n)]),
    "bit": lambda n: call("bitmap.set", n, True),
}
MISSED = {
    "number": overwrite,
    "text": lambda: set_message(KEY, b"text", level=Level.QUORUM),
    "delete": lambda: [DELETE, KEY, Level.QUORUM],
}


def send(cluster, node, requests, gap_s):
    """Send requests in one turn, or in a turn each. Return their results or error codes."""
    first_rid = cluster.next_rid
    for together in [requests] if gap_s is None else [[each] for each in requests]:
        cluster.ask_many(node, together, gap_s or 0)
    cluster.run(0.7)
    replies = [cluster.replies[rid] for rid in range(first_rid, cluster.next_rid)]
    return [(reply[0], reply[2]) for (reply,) in replies]


def content(cluster, node):
    return content_of(cluster.record(node, KEY), cluster.nodes[node].turn.now_ms)


@pytest.mark.parametrize(("count", "gap_s"), [(1, None), (3, None), (3, 0.01)])
@pytest.mark.parametrize("missed", ["number", "delete"])
@pytest.mark.parametrize("name", ADDITIONS)
def test_additions_end_as_in_a_healthy_cluster(name, missed, count, gap_s):
    write = ADDITIONS[name]
    healthy, (first, _, third) = holding(write(0), write(1), MISSED[missed]())
    broken, _, _ = after_a_missed(MISSED[missed](), write(0), write(1))
    right, actual = (send(each, first, [write(2 + n) for n in range(count)], gap_s) for each in (healthy, broken))
    if gap_s and name != "increment" and (name, missed) not in {("set", "delete"), ("push", "delete")}:
        assert actual[0] == (ERROR, Unconfirmed.code), "a correction would come after the collection's later writes"
        return
    assert actual == right
    assert content(broken, third) == content(healthy, third)


@pytest.mark.parametrize("seed", range(6))
def test_a_stream_of_increments_counts_each_once(seed):
    draws = random.Random(seed)
    cluster, first, third = after_a_missed(overwrite(), increment(), size=draws.choice([3, 5]))
    first_rid = cluster.next_rid
    for _ in range(40):
        cluster.ask_many(first, [increment() for _ in range(draws.randint(1, 2))], draws.choice([0, 0.001, 0.06]))
    cluster.run(1)
    replies = [cluster.replies[rid][0] for rid in range(first_rid, cluster.next_rid)]
    assert sorted(reply[2] for reply in replies) == list(range(6, 6 + len(replies)))
    assert total(fetch(cluster, third)) == 5 + len(replies)


def test_an_increment_keeps_the_ttl_of_the_missed_set():
    cluster, first, third = after_a_missed(overwrite(300_000), increment(100_000))
    assert cluster.ask(first, increment(), 0.7).value == 6
    assert ttl_s(cluster, third) == 300


def test_an_increment_fails_on_a_missed_text():
    cluster, first, _ = after_a_missed(MISSED["text"](), increment())
    assert cluster.ask(first, increment(), 0.7).code == WrongType.code


@pytest.mark.parametrize(
    "transaction",
    [[BATCH, [increment()]], [BATCH, [[SET, NEIGHBOR, PAYLOAD_RAW, b"6"], increment()]], program(b"INCR key")],
)
def test_a_transaction_does_not_lose_its_increment_silently(transaction):
    cluster, first, third = after_a_missed(overwrite(), increment())
    reply = cluster.ask(first, list(transaction), 0.7)
    assert reply[:3:2] == [ERROR, Unconfirmed.code] or total(fetch(cluster, third)) == 6


@pytest.mark.parametrize("request_", [increment(), [BATCH, [increment()]]])
@pytest.mark.parametrize("has_dead_owner", [False, True])
def test_a_concurrent_set_costs_no_read_and_no_error(request_, has_dead_owner):
    cluster, (first, second, third) = holding(increment())
    if has_dead_owner:
        cluster.kill(third)
        cluster.run(20)
    before = reads(cluster)
    kind, *fields = overwrite()
    cluster._turn(second, [(CLIENT, [[kind, 99, *fields]])], [])
    assert cluster.ask(first, list(request_), SOON_S)[0] != ERROR
    assert reads(cluster) == before


def test_level_one_does_not_wait():
    cluster, first, _ = after_a_missed(overwrite(), increment())
    assert cluster.ask(first, [INCREMENT, KEY, 1, Level.ONE], SOON_S).value == 2


def test_fallback_nodes_still_acknowledge():
    cluster, (first, *others) = holding(increment(), size=5)
    cluster.paused.update(others)
    assert cluster.ask(first, increment(), 0.7).value == 2


def test_a_concurrent_addition_to_a_large_collection_is_no_conflict():
    large = call("set.add", [encode_member(b"%d" % n + bytes(900)) for n in range(400)])
    cluster, first, _ = after_a_missed(add(member=b"\x01other"), large)
    before = reads(cluster)
    assert cluster.ask(first, add(), SOON_S)[0] != ERROR
    assert reads(cluster) == before
