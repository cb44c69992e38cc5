"""A coordinator that has missed a write neither serves the old value nor loses a newer write to the missed one."""

import pytest

from dynacache.common.wire.messages import DELETE, DONE, FLAG_METADATA, GET, INCREMENT, MISS, SET
from dynacache.common.wire.metadata import META_CONTEXT
from dynacache.types import Level
from tests.fake_cluster import FakeCluster
from tests.messages import set_message

LEVELS = [Level.QUORUM, Level.STRICT_QUORUM]


def missed(request, skew_ms=0):
    """Return a cluster and the owner that missed a request, whose coordinator has since crashed."""
    cluster = FakeCluster(repair=False)
    first, second, _ = cluster.owners(b"k")
    cluster.cut_link(first, second)
    cluster.wall_offset_ms[first] = skew_ms
    assert cluster.ask(first, request, 0.005)
    cluster.kill(first)
    return cluster, second


def value(cluster, name, level=Level.STRICT_QUORUM, key=b"k"):
    reply = cluster.ask(name, [GET, key, level], 0.06)
    return None if reply[0] == MISS else reply.payload


@pytest.mark.parametrize("level", LEVELS)
@pytest.mark.parametrize("skew_ms", [0, 20, 400])
@pytest.mark.parametrize("earlier", [[SET, b"k", 0, b"\x01"], [DELETE, b"k"], [INCREMENT, b"k", 5]])
def test_the_later_set_wins(earlier, skew_ms, level):
    cluster, name = missed(list(earlier), skew_ms)
    assert cluster.ask(name, set_message(b"k", b"\x02", payload_flags=0, level=level))[::2] == [DONE, True]
    assert value(cluster, name) == b"\x02"


@pytest.mark.parametrize("level", LEVELS)
def test_the_old_value_does_not_return_when_the_new_one_expires(level):
    cluster, name = missed([SET, b"k", 0, b"\x01"])
    cluster.ask(name, set_message(b"k", b"\x02", payload_flags=0, level=level, ttl_ms=500), 3)
    assert cluster.holders(b"k") == list(cluster.nodes), "a tombstone, as another replica may hold the old value"
    assert value(cluster, name) is None


def test_writing_again_keeps_the_order_of_a_pipeline_and_reports_the_final_version():
    cluster, name = missed([SET, b"k", 0, b"\x01"], 400)
    _, last = cluster.ask_many(
        name, [[SET, b"k", 0, b"\x02"], set_message(b"k", b"\x03", payload_flags=0, flags=FLAG_METADATA)]
    )
    read = cluster.ask(name, [GET, b"k", Level.STRICT_QUORUM, 0, FLAG_METADATA])
    assert (read.payload, read.metadata[META_CONTEXT]) == (b"\x03", last.metadata[META_CONTEXT])


@pytest.mark.parametrize("fault", ["pause", "partition"])
def test_a_returning_node_consults_a_quorum_until_it_has_caught_up(fault):
    cluster = FakeCluster()
    away, other, third = cluster.owners(b"n")
    cluster.ask_many(away, [[SET, b"v", 1, b"old"], [SET, b"d", 1, b"old"], [INCREMENT, b"n", 1]])
    if fault == "pause":
        cluster.paused.add(away)
    else:
        cluster.cut_link(away, other)
        cluster.cut_link(away, third)
    cluster.run(15)
    cluster.ask_many(other, [[SET, b"v", 1, b"new"], [DELETE, b"d"], [SET, b"w", 1, b"new"], [INCREMENT, b"n", 100]])
    cluster.paused.clear()
    cluster.heal()
    assert [value(cluster, away, Level.ONE, key) for key in (b"v", b"d")] == [b"new", None]
    assert cluster.ask(away, [INCREMENT, b"n", 1]).value == 102
    cluster.run(2.5 * cluster.config.repair.exchange_interval_s)  # each peer starts a round every other interval
    assert not any(node.cluster.is_lagging for node in cluster.nodes.values())
    assert cluster.ask(away, [GET, b"w"], 0).payload == b"new"


def go_away(cluster, fault, away, others):
    if fault == "pause":
        cluster.paused.add(away)
    else:
        for other in others:
            cluster.cut_link(away, other)
    cluster.run(15)


@pytest.mark.parametrize("fault", ["pause", "partition"])
@pytest.mark.parametrize("has_answered", [False, True])
def test_a_node_catches_up_from_the_others_when_the_coordinator_of_its_missed_writes_fails(fault, has_answered):
    cluster = FakeCluster()
    coordinator, away, third = cluster.owners(b"n")
    cluster.ask_many(coordinator, [[SET, b"v", 1, b"old"], [SET, b"w", 1, b"old"], [INCREMENT, b"n", 1]])
    go_away(cluster, fault, away, [coordinator, third])
    cluster.ask_many(coordinator, [[SET, b"v", 1, b"new"], [SET, b"w", 1, b"new"], [INCREMENT, b"n", 100]], 2)
    if not has_answered:
        cluster.kill(coordinator)
    cluster.paused.clear()
    cluster.heal()
    cluster.run(0.01)
    if has_answered:
        cluster.kill(coordinator)
    cluster.run(0.01)
    assert value(cluster, away, Level.ONE, b"v") == b"new"
    assert cluster.ask(away, [INCREMENT, b"n", 1]).value == 102
    cluster.run(6)
    assert not cluster.nodes[away].cluster.is_lagging
    cluster.run(5)  # the third owner has taken its keys back, and their clients follow
    assert cluster.ask(away, [GET, b"w"], 0).payload == b"new", "it answers alone again"


def test_a_node_that_has_missed_nothing_answers_alone_soon_after_a_peer_fails():
    cluster = FakeCluster()
    first, second, _ = cluster.owners(b"k")
    cluster.ask(first, [SET, b"k", 1, b"value"])
    cluster.kill(first)
    cluster.run(6)
    assert cluster.ask(second, [GET, b"k"], 0).payload == b"value"
