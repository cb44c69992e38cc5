"""Key events: the queue, long polls, and which node emits each event."""

from typing import Any
from unittest.mock import patch

import attrs
import pytest
from hypothesis import given
from hypothesis import strategies as st

from dynacache.common.datatypes.operations import OPERATIONS
from dynacache.common.wire.messages import (
    CALL,
    COMMAND,
    DELETE,
    DONE,
    ERROR,
    EVENTS,
    GET,
    HAPPENED,
    INCREMENT,
    MISS,
    SET,
    SUBSCRIBE,
    SUBSCRIBED,
    TOUCH,
    UNSUBSCRIBE,
)
from dynacache.core.coordinator.push.key_events import (
    EVENT_BYTES,
    QUEUE_LIMIT_BYTES,
    QUEUE_LIMIT_COUNT,
    SUBSCRIPTIONS_LIMIT,
    KeyEvents,
    Subscription,
)
from dynacache.core.coordinator.push.subscriptions import BATCH_LIMIT_COUNT, IDLE_LIMIT_S
from dynacache.core.coordinator.request.ticket import Ticket
from dynacache.core.events import Disconnected
from dynacache.errors import InvalidRequest, Overloaded
from dynacache.types import KeyChange
from tests.core.coordinator.push.watching import SWITCHED_ON, pending_events, watched
from tests.fake_cluster import CLIENT, FakeCluster
from tests.messages import set_message

NUMBERS = {operation.name: number for number, operation in OPERATIONS.items()}


# The queue of one subscriber.


@pytest.mark.slow
@given(st.lists(st.one_of(st.integers(1, 200), st.none()), max_size=8))
def test_numbers_and_losses_add_up(steps: list[int | None]) -> None:
    """The events that are sent or reported as lost are all events, in order."""
    subscription = Subscription(b"", 15)
    added = seen = lost_total = 0
    for step in steps:
        if step is not None:
            for _ in range(step * 60):
                added += 1
                subscription.add((1, b"%d" % added, 0))
            continue
        last, lost, laid = subscription.batch()
        numbers = [int(key) for key in laid[1::3]]
        assert numbers == list(range(seen + lost + 1, last + 1))
        assert subscription.batch() == (last, lost, laid)
        subscription.acknowledge(last)
        lost_total += lost
        seen = last
    assert lost_total >= 0
    assert subscription.last == added


def test_a_queue_is_bounded_by_count_and_by_bytes() -> None:
    short, long = Subscription(b"", 15), Subscription(b"", 15)
    for number in range(QUEUE_LIMIT_COUNT + 10):
        short.add((1, b"k", number))
    assert short.batch()[1] == 10
    assert len(short.batch()[2]) == 3 * BATCH_LIMIT_COUNT
    for number in range(4_000):
        long.add((1, b"x" * 1_000, number))
    kept = QUEUE_LIMIT_BYTES // (1_000 + EVENT_BYTES)
    assert long.batch()[1] == 4_000 - kept


def test_unsent_events_cannot_be_acknowledged() -> None:
    subscription = Subscription(b"", 15)
    subscription.add((1, b"k", 0))
    subscription.acknowledge(1)
    for number in (0, 2):
        with pytest.raises(InvalidRequest, match="got the number"):
            subscription.acknowledge(number)


# A node's subscriber slots.


@attrs.define
class FakeTurn:
    """The part of ``Turn`` that subscriptions use."""

    now_s: float = 0.0
    now_ms: int = 0
    sent: list[tuple[int, Any]] = attrs.field(factory=list)

    @property
    def effects(self) -> "FakeTurn":
        """Itself."""
        return self

    def send(self, connection: int, message: Any) -> None:
        """Remember it."""
        self.sent.append((connection, message))


STEPS = st.tuples(st.sampled_from([SUBSCRIBE, EVENTS, UNSUBSCRIBE, None]), st.integers(0, 5), st.integers(1, 3))


@given(st.lists(STEPS, max_size=40))
def test_a_connected_subscriber_is_never_displaced(steps: list[tuple[int | None, int, int]]) -> None:
    """Compares with a model of three slots, which maps each subscriber to its latest connection in order of use."""
    turn = FakeTurn()
    events = KeyEvents(turn, None, lambda _: True, lambda _: None)  # type: ignore[arg-type]
    places: dict[int, int | None] = {}
    for kind, number, connection in steps:
        turn.now_s += 1.0
        if kind is None:
            events.disconnected(connection)
            places = {each: None if by == connection else by for each, by in places.items()}
        elif kind == UNSUBSCRIBE:
            events.unsubscribe(Ticket(connection, (kind, 7, number)))
            assert turn.sent[-1] == (connection, (DONE, 7, number in places))
            places.pop(number, None)
        elif kind == EVENTS:
            events.poll(Ticket(connection, (kind, 7, number, 0, 9_000)))
            if number in places:
                del places[number]
                places[number] = connection
            else:
                assert turn.sent[-1] == (connection, (HAPPENED, 7, None, 0, []))
        else:
            away = [each for each, by in places.items() if by is None]
            with patch("dynacache.core.coordinator.push.key_events.SUBSCRIPTIONS_LIMIT", 3):
                if number not in places and len(places) == 3 and not away:
                    with pytest.raises(Overloaded, match="3 clients already subscribe"):
                        events.subscribe(Ticket(connection, (kind, 7, b"", 15, number)))
                    continue
                events.subscribe(Ticket(connection, (kind, 7, b"", 15, number)))
            assert turn.sent[-1] == (connection, (SUBSCRIBED, 7, number))
            if number not in places:
                if len(places) == 3:
                    del places[away[0]]
                places[number] = connection
        assert len(events) == len(places)
        assert bool(events) == bool(places)


# In whole nodes.


def test_removing_the_last_member_emits_a_delete() -> None:
    cluster, numbers = watched()
    for name, member in (("set.add", b"a"), ("set.add", b"b"), ("set.remove", b"a"), ("set.remove", b"b")):
        cluster.ask("n1", [CALL, b"tags", NUMBERS[name], [[member]]])
    expected = [KeyChange.SET, KeyChange.SET, KeyChange.SET, KeyChange.DELETE]
    assert [change for _, change, _ in pending_events(cluster, numbers)] == expected


def test_sets_and_deletes_are_emitted_once_by_their_coordinator() -> None:
    cluster, numbers = watched()
    cluster.pinned = True
    cluster.ask("n1", [SET, b"a", 0, b"v"])
    cluster.ask("n2", set_message(b"a", b"w", payload_flags=0, condition=2))
    cluster.ask("n3", [INCREMENT, b"counter", 5])
    cluster.ask("n2", [TOUCH, b"a", 60_000])
    cluster.ask("n3", [DELETE, b"a"])
    cluster.ask("n1", [DELETE, b"never written"])
    assert pending_events(cluster, numbers) == [
        ("n1", KeyChange.SET, b"a"),
        ("n2", KeyChange.SET, b"a"),
        ("n3", KeyChange.SET, b"counter"),
        ("n3", KeyChange.DELETE, b"a"),
    ]


def test_a_retried_write_is_emitted_once_and_a_refused_one_never() -> None:
    cluster, numbers = watched()
    for _ in range(2):
        cluster.ask("n1", set_message(b"a", b"v", payload_flags=0, operation_id=b"operation"))
    assert cluster.ask("n1", set_message(b"a", b"w", payload_flags=0, condition=1)).applied is False
    assert pending_events(cluster, numbers) == [("n1", KeyChange.SET, b"a")]


def test_only_subscribed_events_are_delivered() -> None:
    cluster, numbers = watched(prefix=b"user:", changes=int(KeyChange.DELETE))
    cluster.ask("n1", [SET, b"user:1", 0, b"v"])
    cluster.ask("n1", [SET, b"other", 0, b"v"])
    cluster.ask("n1", [DELETE, b"user:1"])
    cluster.ask("n1", [DELETE, b"other"])
    assert pending_events(cluster, numbers) == [("n1", KeyChange.DELETE, b"user:1")]


def test_an_empty_prefix_excludes_other_namespaces() -> None:
    cluster, numbers = watched()
    for key in (b"\0\x04teamkey", b"\0\0\0own", b"plain"):
        cluster.ask("n1", [SET, key, 0, b"v"])
    assert [key for _, _, key in pending_events(cluster, numbers)] == [b"\0\0\0own", b"plain"]


def test_an_expiry_is_emitted_once_by_the_first_reachable_owner() -> None:
    cluster, numbers = watched(changes=int(KeyChange.EXPIRE))
    keys = [b"k%d" % number for number in range(20)]
    for key in keys:
        cluster.ask("n1", set_message(key, b"v", payload_flags=0, level=3, ttl_ms=1_500), 0.01)
    cluster.run(4.0)
    expected = sorted((cluster.owners(key)[0], KeyChange.EXPIRE, key) for key in keys)
    assert sorted(pending_events(cluster, numbers)) == expected
    for key in keys:
        cluster.ask("n1", set_message(key, b"v", payload_flags=0, level=3, ttl_ms=1_500), 0.01)
    del numbers["n2"]
    cluster.kill("n2")
    cluster.run(4.0)
    firsts = {key: next(owner for owner in cluster.owners(key) if owner != "n2") for key in keys}
    again = sorted((firsts[key], KeyChange.EXPIRE, key) for key in keys)
    assert sorted(pending_events(cluster, numbers)) == sorted([*(each for each in expected if each[0] != "n2"), *again])


@pytest.mark.parametrize("earlier_ttl_ms", [None, 0, 60_000])
def test_a_value_that_expires_on_its_way_to_the_first_owner_is_reported_once(earlier_ttl_ms: int | None) -> None:
    cluster, numbers = watched(changes=int(KeyChange.EXPIRE))
    first, second, _ = cluster.owners(b"k")
    if earlier_ttl_ms is not None:
        cluster.ask(second, set_message(b"k", b"earlier", ttl_ms=earlier_ttl_ms))
    cluster.run(1.1 - cluster.instant(second).wall_ms % 1000 / 1000)
    cluster.delay_s = 0.005
    assert cluster.ask(second, set_message(b"k", b"v", ttl_ms=1), 0.05)[0] == DONE
    assert cluster.ask(first, [GET, b"k"], 0.05)[0] == MISS
    cluster.run(3.0)
    assert pending_events(cluster, numbers) == [(first, KeyChange.EXPIRE, b"k")]


def test_evictions_are_emitted_by_the_first_owner() -> None:
    storage = attrs.evolve(SWITCHED_ON.storage, limit_bytes=1_600_000)
    cluster, numbers = watched(attrs.evolve(SWITCHED_ON, storage=storage), changes=int(KeyChange.EVICT))
    for number in range(400):
        cluster.ask("n1", [SET, b"k%d" % number, 0, b"x" * 4_000], 0.01)
    events = pending_events(cluster, numbers)
    evicted = {name: node.engine.evicted for name, node in cluster.nodes.items()}
    assert min(evicted.values()) > 0
    assert 0 < len(events) < sum(evicted.values())
    assert all(cluster.owners(key)[0] == name and cluster.record(name, key) is None for name, _, key in events)


def test_a_poll_waits_for_events() -> None:
    cluster, numbers = watched()
    assert cluster.ask("n1", [EVENTS, numbers["n1"], 0, 5_000], 1.0) is None
    rid = cluster.next_rid - 1
    cluster.ask("n1", [SET, b"a", 0, b"v"])
    ((_, _, last, lost, laid),) = cluster.replies[rid]
    assert (last, lost, laid[:2]) == (1, 0, [KeyChange.SET, b"a"])
    assert cluster.ask("n1", [EVENTS, numbers["n1"], 1, 2_000], 1.0) is None
    rid = cluster.next_rid - 1
    cluster.run(2.0)
    assert cluster.replies[rid] == [[HAPPENED, rid, 1, 0, []]]


def test_unacknowledged_events_are_sent_again() -> None:
    cluster, numbers = watched()
    cluster.ask("n1", [SET, b"a", 0, b"v"])
    first = cluster.ask("n1", [EVENTS, numbers["n1"], 0, 0])
    assert cluster.ask("n1", [EVENTS, numbers["n1"], 0, 0])[2:] == first[2:]
    assert cluster.ask("n1", [EVENTS, numbers["n1"], first.last, 0]).events == []


def test_a_lost_connection_loses_only_the_poll() -> None:
    cluster, numbers = watched()
    assert cluster.ask("n1", [EVENTS, numbers["n1"], 0, 9_000]) is None
    rid = cluster.next_rid - 1
    cluster.tell("n1", Disconnected(CLIENT))
    cluster.ask("n2", [SET, b"a", 0, b"v"])
    cluster.ask("n1", [SET, b"a", 0, b"v"])
    assert rid not in cluster.replies
    assert cluster.ask("n1", [EVENTS, numbers["n1"], 0, 0]).events[1] == b"a"


def test_an_idle_subscriber_is_dropped_and_then_costs_nothing() -> None:
    cluster, numbers = watched()
    node = cluster.nodes["n1"]
    assert (not node.sampling.key_events, node.engine.store.on_change is None) == (False, False)
    cluster.run(IDLE_LIMIT_S + 2)
    assert len(node.sampling.key_events) == 0
    assert (not node.sampling.key_events, node.engine.store.on_change is None) == (True, True)
    assert cluster.ask("n1", [EVENTS, numbers["n1"], 0, 0])[2:] == [None, 0, []]


def test_unsubscribing_frees_the_slot_at_once_and_is_idempotent() -> None:
    cluster, numbers = watched()
    node, number = cluster.nodes["n1"], numbers["n1"]
    assert cluster.ask("n1", [EVENTS, number, 0, 9_000], 0.0) is None
    waiting = cluster.next_rid - 1
    assert cluster.ask("n1", [UNSUBSCRIBE, number], 0.0)[0::2] == [DONE, True]
    assert cluster.replies[waiting] == [[HAPPENED, waiting, None, 0, []]], "the waiting poll is answered too"
    assert (not node.sampling.key_events, node.engine.store.on_change is None) == (True, True)
    for unknown in (number, 12):
        assert cluster.ask("n1", [UNSUBSCRIBE, unknown], 0.0)[0::2] == [DONE, False]
    assert len(cluster.nodes["n2"].sampling.key_events) == 1


def test_a_repeated_subscribe_uses_one_slot_and_misses_nothing() -> None:
    cluster = FakeCluster(config=SWITCHED_ON)
    for _ in range(2):
        assert cluster.ask("n1", [SUBSCRIBE, b"", 15, 77], 0.0).subscription == 77
        cluster.ask("n1", [SET, b"a", 0, b"v"])
    assert len(cluster.nodes["n1"].sampling.key_events) == 1
    assert len(cluster.ask("n1", [EVENTS, 77, 0, 0]).events) == 2 * 3


def test_a_full_node_reuses_a_disconnected_subscribers_slot() -> None:
    cluster = FakeCluster(config=SWITCHED_ON)
    for number in range(SUBSCRIPTIONS_LIMIT):
        cluster.ask("n1", [SUBSCRIBE, b"a", 15, number], 0.0)
    cluster.tell("n1", Disconnected(CLIENT))
    for number in range(1, SUBSCRIPTIONS_LIMIT):
        assert cluster.ask("n1", [EVENTS, number, 0, 0], 0.0).last == 0, "it is back in time, and has lost nothing"
    assert cluster.ask("n1", [SUBSCRIBE, b"a", 15, 1_000], 0.0)[0] == SUBSCRIBED
    assert cluster_error(cluster, [SUBSCRIBE, b"", 15, 1_001]) == (Overloaded.code, "64 clients already subscribe")
    assert cluster.ask("n1", [EVENTS, 0, 0, 0], 0.0).last is None


def test_events_are_off_until_switched_on_and_subscribers_are_limited() -> None:
    assert cluster_error(FakeCluster(), [SUBSCRIBE, b""]) == (InvalidRequest.code, "key events are off")
    cluster = FakeCluster(config=SWITCHED_ON)
    for _ in range(SUBSCRIPTIONS_LIMIT):
        assert cluster.ask("n1", [SUBSCRIBE, b"a"], 0.0)[0] == SUBSCRIBED
    assert cluster_error(cluster, [SUBSCRIBE, b""]) == (Overloaded.code, "64 clients already subscribe")


def test_namespace_settings_override_the_default() -> None:
    cluster = FakeCluster()
    cluster.ask("n1", [COMMAND, "namespace_set", {"name": "team", "options": {"key_events": True}}], 1.0)
    assert cluster.ask("n2", [SUBSCRIBE, b"\0\x04teamuser:"])[0] == SUBSCRIBED
    assert cluster_error(cluster, [SUBSCRIBE, b""])[1] == "key events are off"
    cluster = FakeCluster(config=SWITCHED_ON)
    number = cluster.ask("n2", [SUBSCRIBE, b"\0\x04team"]).subscription
    cluster.ask("n2", [SET, b"\0\x04teamkey", 0, b"v"])
    assert cluster.ask("n2", [EVENTS, number, 0, 0]).events[1] == b"\0\x04teamkey"
    cluster.ask("n1", [COMMAND, "namespace_set", {"name": "team", "options": {"key_events": False}}], 1.0)
    reply = cluster.ask("n2", [EVENTS, number, 0, 0])
    assert (reply[0], reply.code) == (ERROR, InvalidRequest.code)
    assert not cluster.nodes["n2"].sampling.key_events


@pytest.mark.parametrize(
    ("message", "text"),
    [
        ([SUBSCRIBE], "prefix: expected bin, got nil"),
        ([SUBSCRIBE, "text"], "prefix: expected bin, got str"),
        ([SUBSCRIBE, b"\0\x05te"], "expected a namespace prefix"),
        ([SUBSCRIBE, b"", 0], "changes: got 0"),
        ([SUBSCRIBE, b"", 16], "changes: got 16"),
        ([SUBSCRIBE, b"", 15, b"1"], "subscription: got b'1'"),
        ([UNSUBSCRIBE, b""], "expected a subscription id"),
        ([UNSUBSCRIBE], "expected a subscription id"),
        ([EVENTS, b"", 0], "expected a subscription id"),
        ([EVENTS, 1, 0, 60_000], "wait_ms: got 60000"),
        ([EVENTS, 1], "expected a subscription id"),
    ],
)
def test_malformed_requests_are_refused(message: list[object], text: str) -> None:
    assert cluster_error(FakeCluster(1, SWITCHED_ON), message) == (InvalidRequest.code, text)


def cluster_error(cluster: FakeCluster, message: list[object]) -> tuple[int, str]:
    """Return the code of an error and the identifying part of its text."""
    reply = cluster.ask("n1", message, 0.0)
    assert reply[0] == ERROR
    known = (
        *(
            "key events are off",
            "64 clients already subscribe",
            "prefix: expected bin, got nil",
            "prefix: expected bin, got str",
        ),
        *("changes: got 0", "changes: got 16", "expected a subscription id", "wait_ms: got 60000"),
        *("fields of the wrong number", "expected a namespace prefix", "subscription: got b'1'"),
    )
    return reply.code, next((text for text in known if text in reply.text), reply.text)
