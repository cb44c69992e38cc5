"""Subscriptions of the synchronous client: every node is listened to, troubles are survived, nothing is left behind."""

import os
import time
from collections.abc import Iterator

import pytest

import dynacache
from dynacache.common.wire.messages import EVENTS, SUBSCRIBE, UNSUBSCRIBE
from dynacache.errors import InvalidRequest, Overloaded, UnavailableError
from tests.client.io.fake_node import ANSWER, HANG_UP, SILENCE, FakeCluster, FakeNode


@pytest.fixture
def cluster() -> Iterator[FakeCluster]:
    with FakeCluster(3) as three:
        yield three


def taken(events: dynacache.Subscription, count: int) -> list[dynacache.KeyEvent | dynacache.EventsLost]:
    """So many items."""
    found = [events.get(5) for _ in range(count)]
    assert None not in found
    return [each for each in found if each is not None]


def test_every_node_is_listened_to(cluster: FakeCluster) -> None:
    with dynacache.Client(cluster.addresses) as client, client.subscribe("k") as events:
        for number, node in enumerate(cluster.nodes):
            node.reported += [b"k%d" % number, b"also"]
        found = taken(events, 6)
        assert {(each.node, each.key) for each in found if isinstance(each, dynacache.KeyEvent)} == {
            (node.node_id, key) for node in cluster.nodes for key in node.reported
        }
        assert events.get(0.05) is None
    assert all(node.requests[0][0] == SUBSCRIBE and node.requests[0][2] == b"k" for node in cluster.nodes)
    assert events.get(0.05) is None


def farewells(cluster: FakeCluster) -> list[tuple[str, int]]:
    """Which nodes were told that a subscription is over: names and its numbers there."""
    return [(node.node_id, each[2]) for node in cluster.nodes for each in node.requests if each[0] == UNSUBSCRIBE]


def places(cluster: FakeCluster) -> list[tuple[str, int]]:
    """Which nodes took a subscription, and under which numbers."""
    return [(node.node_id, each[4]) for node in cluster.nodes for each in node.requests if each[0] == SUBSCRIBE]


def test_every_node_knows_when_it_is_closed_and_connections_are_kept(cluster: FakeCluster) -> None:
    with dynacache.Client(cluster.addresses) as client:
        for _ in range(5):
            with client.subscribe() as events:
                events.get(0.001)
            assert farewells(cluster) == places(cluster)
        with pytest.raises(KeyError, match="mine"), client.subscribe() as events:
            raise KeyError("mine")
        events.close()
        assert len(farewells(cluster)) == len(places(cluster)) == 6 * 3
    assert max(node.accepted for node in cluster.nodes) <= 2


def test_a_node_that_leaves_is_told(cluster: FakeCluster) -> None:
    with dynacache.Client(cluster.addresses) as client, client.subscribe() as events:
        cluster.push_departure("n2")
        until_s = time.monotonic() + 5
        while not farewells(cluster) and time.monotonic() < until_s:
            events.get(0.1)
        assert farewells(cluster) == places(cluster)[2:]


def test_a_silent_node_does_not_prevent_closing(cluster: FakeCluster) -> None:
    with dynacache.Client(cluster.addresses) as client:
        events = client.subscribe()
        cluster.behaviour = lambda node, message: SILENCE
        events.close()
        assert list(events) == []


def test_a_child_process_does_not_close_what_is_its_parents(cluster: FakeCluster) -> None:
    with dynacache.Client(cluster.addresses) as client, client.subscribe() as events:
        child = os.fork()
        if not child:
            events.close()
            os._exit(0)
        os.waitpid(child, 0)
        cluster.nodes[0].reported.append(b"a")
        assert len(taken(events, 1)) == 1
        assert farewells(cluster) == []


def test_a_full_node_is_heard(cluster: FakeCluster) -> None:
    def behave(node: FakeNode, message: list[object]) -> str | list[object]:
        is_refused = message[0] == SUBSCRIBE and node.node_id == "n1"
        return [Overloaded.code, "64 clients already subscribe"] if is_refused else ANSWER

    cluster.behaviour = behave
    with dynacache.Client(cluster.addresses) as client:
        with pytest.raises(Overloaded, match="64 clients"):
            client.subscribe()
        assert {name for name, _ in farewells(cluster)} == {"n0", "n2"}


def test_it_can_be_iterated_and_closed_from_within(cluster: FakeCluster) -> None:
    with dynacache.Client(cluster.addresses) as client:
        events = client.subscribe()
        cluster.nodes[1].reported += [b"a", b"b"]
        found = []
        for each in events:
            found.append(each)
            if len(found) == 2:
                events.close()
        assert [each.key for each in found if isinstance(each, dynacache.KeyEvent)] == [b"a", b"b"]


def test_a_connection_that_ends_loses_nothing(cluster: FakeCluster) -> None:
    hung_up: list[str] = []

    def behave(node: object, message: list[object]) -> str:
        if message[0] == EVENTS and len(hung_up) < 2:
            hung_up.append("x")
            return HANG_UP
        return ANSWER

    cluster.behaviour = behave
    with dynacache.Client(cluster.addresses) as client, client.subscribe() as events:
        cluster.nodes[0].reported.append(b"a")
        (found,) = taken(events, 1)
        assert isinstance(found, dynacache.KeyEvent)
        assert len(hung_up) == 2


def test_a_node_that_is_down_is_waited_for_and_told_of(cluster: FakeCluster) -> None:
    cluster.nodes[2].stop()
    with dynacache.Client(cluster.addresses[:2]) as client, client.subscribe() as events:
        cluster.nodes[2].start()
        cluster.nodes[2].reported.append(b"a")
        first, second = taken(events, 2)
        assert first == dynacache.EventsLost("n2", None)
        assert isinstance(second, dynacache.KeyEvent)


def test_what_can_never_work_is_raised_and_leaves_no_connection(cluster: FakeCluster) -> None:
    cluster.behaviour = lambda node, message: [InvalidRequest.code, "off"] if message[0] == SUBSCRIBE else ANSWER
    with dynacache.Client(cluster.addresses) as client:
        with pytest.raises(InvalidRequest, match="off"):
            client.subscribe()
        with pytest.raises(InvalidRequest, match="changes"):
            client.subscribe(changes=["sets"])
        assert client.set("still", "works")


def test_no_node_at_all_is_an_error(cluster: FakeCluster) -> None:
    with dynacache.Client(cluster.addresses) as client:
        for node in cluster.nodes:
            node.stop()
        with pytest.raises(UnavailableError):
            client.subscribe(timeout=2)
