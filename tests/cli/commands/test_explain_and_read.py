"""`explain` agrees with a read, for every way in which a key can be there or gone."""

from functools import partial

import pytest

from dynacache.common.datatypes.operations import OPERATIONS
from dynacache.common.namespaces.names import qualify
from dynacache.common.wire.marker_names import TAG
from dynacache.common.wire.messages import (
    CALL,
    COMMAND,
    DELETE,
    ERROR,
    FLAG_NO_PAYLOAD,
    GET,
    INCREMENT,
    INVALIDATE,
    MISS,
    PAYLOAD_RAW,
)
from dynacache.types import Level, MissReason
from tests.messages import set_message

NAMESPACE = "shop"
KEY = qualify(NAMESPACE, b"key")
NUMBERS = {operation.name: number for number, operation in OPERATIONS.items()}


def send(cluster, message, node="n1"):
    reply = cluster.ask(node, message, 0.6)
    assert reply[0] != ERROR, reply
    return reply


def write(cluster, node="n1", level=Level.ALL, **fields):
    send(cluster, set_message(KEY, node.encode(), level=level, **fields), node)


def delete(cluster, node="n1", level=Level.ALL):
    send(cluster, [DELETE, KEY, level], node)


def call(cluster, name, *arguments):
    send(cluster, [CALL, KEY, NUMBERS[name], list(arguments), Level.ALL])


def increment(cluster):
    send(cluster, [INCREMENT, KEY, 1, Level.ALL])


def empty_a_set(cluster):
    call(cluster, "set.add", [b"a"])
    call(cluster, "set.remove", [b"a"])


def expire(cluster, after_s):
    write(cluster, ttl_ms=1_000)
    cluster.run(after_s)


def evict(cluster):
    for node in cluster.nodes.values():
        node.engine.store.set_limit(node.engine.store.usage().total_bytes - 1)
        node.engine.cleanup.collect(node.engine.store.now_ms)


def invalidate(cluster, after_s=0.0):
    send(cluster, [INVALIDATE, TAG, NAMESPACE.encode(), b"tag", Level.ALL])
    cluster.run(after_s)


def apart(cluster, earlier, later):
    """Make two writes that do not know of each other, and let them meet."""
    cluster.cut_link("n1", "n2")
    cluster.cut_link("n1", "n3")
    earlier(cluster, "n1", Level.ONE)
    later(cluster, "n2", Level.ONE)
    cluster.heal()
    cluster.run(15)


tagged = partial(write, tags=[b"tag"])
brief = partial(write, ttl_ms=5_000)
HISTORIES = {
    "nothing": ([], "never written"),
    "a value": ([write], "stored"),
    "a counter": ([increment, increment], "stored"),
    "a delete": ([write, delete], "deleted"),
    "a deleted counter": ([increment, delete], "deleted"),
    "an emptied set": ([empty_a_set], "deleted"),
    "a recent expiry": ([partial(expire, after_s=0.6)], "expired"),
    "an old expiry": ([partial(expire, after_s=5)], "expired"),
    "an expiry of an overwrite": ([write, partial(expire, after_s=5)], "expired"),
    "an eviction": ([write, evict], "evicted"),
    "a recent invalidation": ([tagged, invalidate], "invalidated"),
    "an old invalidation": ([write, tagged, partial(invalidate, after_s=15)], "invalidated"),
    "siblings": ([partial(apart, earlier=write, later=write)], "a conflict of 2 siblings"),
    "a delete that wins": ([write, partial(apart, earlier=write, later=delete)], "deleted"),
    "a delete that loses": ([write, partial(apart, earlier=delete, later=write)], "stored"),
    "an expired loser": ([partial(apart, earlier=brief, later=write)], "stored"),
    "an expired winner": ([partial(apart, earlier=write, later=brief)], "expired"),
}
ADDITIONS = {
    "set.add": [[b"a"]],
    "hash.set": [[b"a", PAYLOAD_RAW, b"1"]],
    "sorted_set.add": [[1.0, b"a"]],
    "list.push_right": [[b"a"]],
    "bitmap.set": [7, True],
    "hyperloglog.add": [[b"a"]],
}
HISTORIES |= {
    name: ([lambda cluster, name=name: call(cluster, name, *ADDITIONS[name])], "stored") for name in ADDITIONS
}


@pytest.mark.parametrize("history", [*HISTORIES, "a strong key"])
def test_the_verdict_is_what_a_read_finds(command, cores, history):
    steps, expected = HISTORIES.get(history, ([partial(write, level=0)], "the key is in a strong namespace"))
    if history == "a strong key":
        cores.cluster.ask("n1", [COMMAND, "namespace_set", {"name": NAMESPACE, "options": {"mode": "strong"}}], 5.0)
    for step in steps:
        step(cores.cluster)
    explained = command(f"explain key --namespace {NAMESPACE}")
    verdict = explained.record["verdict"].removeprefix("now: ")
    kind, _, reason, *_ = send(cores.cluster, [GET, KEY, 0 if "strong" in history else Level.ALL, 0, FLAG_NO_PAYLOAD])

    assert explained.code == 0
    assert verdict.startswith(expected)
    assert "did not answer" not in verdict
    assert ("a concurrent write lost" in verdict) == (history in ("a delete that wins", "an expired winner"))
    if kind == MISS:
        assert verdict.startswith(MissReason(reason).name.lower().replace("_", " "))
    else:
        assert verdict.startswith(("stored", "a conflict", "the key is in a strong"))
