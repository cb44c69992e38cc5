"""An increment that a fault interrupts does not bring back the subtotal that it added to."""

import msgpack
import pytest

from dynacache.common.wire.messages import DELETE, DONE, INCREMENT, MISS, SET
from dynacache.types import Level, WriteCondition
from tests.core.coordinator.counter_calls import READ, call, version
from tests.core.coordinator.interruptions import KEY, after_healing, interrupted
from tests.fake_cluster import FakeCluster
from tests.messages import set_message

FIELD = b"\x01field"


def cut_off_during(increment):
    """Return a cluster whose first owner alone has the third of three increments, and the other owners."""
    cluster = FakeCluster(3)
    cluster.run(3.0)
    first, *others = cluster.owners(KEY)
    for _ in range(2):
        cluster.ask(first, list(increment))
    cluster.ask(first, list(increment), 0.0)
    for other in others:
        cluster.cut_link(first, other)
    cluster.run(0.1)
    assert cluster.record(first, KEY)[1:] != cluster.record(others[0], KEY)[1:]
    return cluster, others


def test_after_a_set():
    cluster, others = cut_off_during([INCREMENT, KEY, 50])
    assert cluster.ask(others[0], [SET, KEY, 0, msgpack.packb(7)])[0] == DONE
    assert cluster.ask(others[1], [INCREMENT, KEY, 1]).value == 8
    assert {msgpack.unpackb(reply.payload) for reply in after_healing(cluster, READ)} == {8}


@pytest.mark.parametrize("is_versioned", [False, True])
def test_after_a_delete(is_versioned):
    cluster, others = cut_off_during([INCREMENT, KEY, 50])
    context = version(cluster, others[0]) if is_versioned else None
    assert cluster.ask(others[0], [DELETE, KEY, Level.QUORUM, 0, 0, 0, context])[:3:2] == [DONE, True]
    assert {reply[0] for reply in after_healing(cluster, READ)} == {MISS}


def test_without_a_reset_it_counts_once():
    cluster, others = cut_off_during([INCREMENT, KEY, 50])
    assert cluster.ask(others[0], [INCREMENT, KEY, 1]).value == 101
    assert msgpack.unpackb(after_healing(cluster, READ)[-1].payload) == 151


@pytest.mark.parametrize("is_created_again", [False, True])
def test_after_an_expiry_that_it_would_have_prevented(is_created_again):
    cluster, owners = interrupted("counter", [INCREMENT, KEY, 1, Level.QUORUM, 0, 600_000])
    if is_created_again:
        assert cluster.ask(owners[1], [INCREMENT, KEY, 1]).value == 1
        assert {reply.payload for reply in after_healing(cluster, READ)} == {b"\x01"}
    else:
        assert cluster.ask(owners[1], list(READ))[0] == MISS
        assert {reply[0] for reply in after_healing(cluster, READ)} == {MISS}


@pytest.mark.parametrize(
    ("increment", "reset", "read", "expected"),
    [
        (
            call("hash.increment", FIELD, 50),
            call("hash.set", [FIELD, 0, b"\x07"]),
            call("hash.get", [FIELD]),
            [0, b"\x07"],
        ),
        (call("hash.increment", FIELD, 50), call("hash.remove", [FIELD]), call("hash.size"), 0),
        (call("sorted_set.increment", FIELD, 5.0), call("sorted_set.remove", [FIELD]), call("sorted_set.size"), 0),
        (call("hash.increment", FIELD, 50), [DELETE, KEY], call("hash.size"), 0),
    ],
)
def test_in_a_collection(increment, reset, read, expected):
    cluster, others = cut_off_during(increment)
    assert cluster.ask(others[0], list(reset))[2] is not None
    assert [reply.result for reply in after_healing(cluster, read)] == [expected] * 6


def test_an_increment_changes_the_version():
    cluster = FakeCluster(3)
    cluster.run(3.0)
    cluster.ask("n1", [INCREMENT, KEY, 1])
    before = version(cluster, "n2")
    cluster.ask("n1", [INCREMENT, KEY, 1])
    for context, succeeds in ((before, False), (version(cluster, "n2"), True)):
        reply = cluster.ask(
            "n3", set_message(KEY, b"\x00", payload_flags=0, condition=WriteCondition.IF_VERSION, context=context)
        )
        assert (reply[0] == DONE and reply.applied) == succeeds
