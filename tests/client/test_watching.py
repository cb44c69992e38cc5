"""Subscriptions at the client: what is asked of a node, what its answers mean, and who is talked to."""

from random import Random
from typing import Any

import pytest

from dynacache.client.results import error_of
from dynacache.client.routing.health.endpoints import Endpoint
from dynacache.client.watching import (
    RETRY_LONGEST_S,
    Conversation,
    Conversations,
    EventsLost,
    KeyEvent,
    resubscribe_pause_s,
    watch,
)
from dynacache.common.wire.messages import DONE, ERROR, EVENTS, HAPPENED, SUBSCRIBE, SUBSCRIBED, UNSUBSCRIBE
from dynacache.errors import (
    AuthenticationFailed,
    ConnectionLost,
    InvalidRequest,
    NotReady,
    Overloaded,
    PermissionDenied,
    UnavailableError,
)
from dynacache.types import KeyChange

ALL = watch(b"", b"", None)


def conversation(**options: Any) -> Conversation:
    """One with a node called n1."""
    return Conversation(ALL, Endpoint(("host", 1), "n1"), 77, **options)


def answer(one: Conversation, *reply: Any) -> list[KeyEvent | EventsLost]:
    """Ask the next question and answer it."""
    call = one.next_call()
    call.reply = [reply[0], 1, *reply[1:]]
    call.error = error_of(call.reply)
    return one.answered(call, 0)


def fail(one: Conversation, error: Exception) -> list[KeyEvent | EventsLost]:
    """Ask the next question and let it fail."""
    call = one.next_call()
    call.error = error  # type: ignore[assignment]
    return one.answered(call, 0)


def begun(count: int) -> tuple[Conversations, list[Conversation]]:
    """Conversations with so many nodes, none of which has been asked yet."""
    many = Conversations(ALL, Random(1))
    ones, _ = many.follow(tuple(Endpoint((f"n{number}", 1)) for number in range(count)))
    return many, ones


def test_it_subscribes_then_asks_and_says_what_it_took() -> None:
    one = conversation()
    assert one.next_call().message == [SUBSCRIBE, 0, b"", 15, 77]
    assert answer(one, SUBSCRIBED, 77) == []
    assert one.next_call().message[:4] == [EVENTS, 0, 77, 0]
    reported = answer(one, HAPPENED, 4, 2, [1, b"a", 5_000, 2, b"\0\0\0b", 6_000])
    assert reported == [
        EventsLost("n1", 2),
        KeyEvent(KeyChange.SET, b"a", 5.0, "n1"),
        KeyEvent(KeyChange.DELETE, b"\0b", 6.0, "n1"),
    ]
    assert one.next_call().message[:4] == [EVENTS, 0, 77, 4]


def test_a_lost_answer_is_asked_for_again_and_loses_nothing() -> None:
    one = conversation()
    answer(one, SUBSCRIBED, 77)
    answer(one, HAPPENED, 4, 0, [])
    assert fail(one, ConnectionLost("gone")) == []
    assert one.pause_s > 0
    assert one.next_call().message[:4] == [EVENTS, 0, 77, 4]
    assert answer(one, HAPPENED, 5, 0, [1, b"a", 0]) == [KeyEvent(KeyChange.SET, b"a", 0.0, "n1")]
    assert one.pause_s == 0


def test_a_node_that_forgot_us_may_have_lost_anything() -> None:
    one = conversation()
    answer(one, SUBSCRIBED, 77)
    assert answer(one, HAPPENED, None, 0, []) == []
    assert one.next_call().message == [SUBSCRIBE, 0, b"", 15, 77]
    assert answer(one, SUBSCRIBED, 78) == [EventsLost("n1", None)]
    assert one.next_call().message[:4] == [EVENTS, 0, 78, 0]


def test_a_node_reached_late_may_have_had_something_to_tell() -> None:
    one = conversation()
    fail(one, ConnectionLost("down"))
    assert answer(one, SUBSCRIBED, 1) == [EventsLost("n1", None)]
    assert answer(conversation(late=True), SUBSCRIBED, 1) == [EventsLost("n1", None)]


def test_pauses_grow_to_a_named_length() -> None:
    one, pauses = conversation(), []
    for _ in range(8):
        fail(one, ConnectionLost("down"))
        pauses.append(one.pause_s)
    assert pauses == sorted(pauses)
    assert pauses[-1] == RETRY_LONGEST_S


def test_what_can_never_work_is_raised() -> None:
    with pytest.raises(InvalidRequest, match="off"):
        fail(conversation(), InvalidRequest("key events are off"))


def test_a_malformed_answer_is_a_failure_of_that_node() -> None:
    for reply in ((DONE, True), (HAPPENED, 1, 0, [1, b"a"]), (SUBSCRIBED, "x"), (HAPPENED, 1)):
        one = conversation()
        assert answer(one, *reply) == []
        assert one.pause_s > 0


def test_members_that_come_and_go_are_followed() -> None:
    many = Conversations(ALL, Random(1))
    n1, n2, n3 = (Endpoint((f"n{number}", 1)) for number in (1, 2, 3))
    begun, ended = many.follow((n1, n2))
    assert ([one.endpoint for one in begun], ended, [one.late for one in begun]) == ([n1, n2], [], [False, False])
    again, left = many.follow((n2, n3))
    assert ([one.endpoint for one in again], [one.endpoint for one in left]) == ([n3], [n1])
    assert again[0].late
    assert many.follow((n2, n3)) == ([], [])


def test_it_has_begun_when_whoever_can_be_reached_has_subscribed() -> None:
    many, (first, second) = begun(2)
    settled = [many.are_settled]
    fail(first, ConnectionLost("down"))
    settled.append(many.are_settled)
    answer(second, SUBSCRIBED, 1)
    assert [*settled, many.are_settled] == [False, False, True]
    many.require_begun()


def test_silent_nodes_are_asked_again_and_told_of_in_the_end() -> None:
    many, ones = begun(2)
    for one in ones:
        fail(one, UnavailableError(f"{one.endpoint.address[0]} is down"))
    assert not many.are_settled
    with pytest.raises(UnavailableError, match="no node can be reached for the subscription; n0 is down; n1 is down"):
        many.require_begun()


def test_a_full_node_is_told_of_whatever_others_say() -> None:
    many, (first, second) = begun(2)
    answer(first, SUBSCRIBED, 1)
    answer(second, ERROR, Overloaded.code, "64 clients already subscribe")
    assert many.are_settled
    with pytest.raises(Overloaded, match="64 clients"):
        many.require_begun()


def test_what_a_node_says_is_told_if_no_other_one_has_taken_it() -> None:
    many, (first, second) = begun(2)
    answer(first, ERROR, NotReady.code, "this node is stopping")
    settled = [many.are_settled]
    fail(second, ConnectionLost("down"))
    assert [*settled, many.are_settled] == [False, True]
    with pytest.raises(NotReady, match="stopping"):
        many.require_begun()
    answer(second, SUBSCRIBED, 1)
    many.require_begun()


def test_the_place_is_given_back_unless_the_node_is_silent() -> None:
    one = conversation()
    for _ in range(2):  # before and after it is known that the subscription was taken
        farewell = one.farewell()
        assert farewell is not None
        assert (farewell.message, farewell.address, farewell.once) == ([UNSUBSCRIBE, 0, 77], ("host", 1), True)
        answer(one, SUBSCRIBED, 77)
    fail(one, ConnectionLost("down"))
    assert one.farewell() is None


def test_the_poll_after_a_failure_does_not_wait_so_a_quiet_subscription_can_unsubscribe() -> None:
    one = conversation()
    answer(one, SUBSCRIBED, 77)
    fail(one, ConnectionLost("down"))
    assert one.next_call().message == [EVENTS, 0, 77, 0, 0]
    assert answer(one, HAPPENED, 0, 0, []) == []
    assert one.farewell().message == [UNSUBSCRIBE, 0, 77]
    assert one.next_call().message == [EVENTS, 0, 77, 0, 5_000]


def test_the_poll_after_a_failure_has_the_usual_time_for_a_large_answer() -> None:
    one = conversation()
    answer(one, SUBSCRIBED, 77)
    usual_s = one.next_call().timeout_s
    fail(one, ConnectionLost("down"))
    assert one.next_call().timeout_s == usual_s


def test_what_a_caller_may_want() -> None:
    assert watch(b"", "user:", ["set", KeyChange.EVICT]).changes == KeyChange.SET | KeyChange.EVICT
    assert watch(b"", "user:", "set").changes == KeyChange.SET
    assert watch(b"", b"\0x", None).prefix == b"\0\0\0x"
    named = watch(b"\0\x04team", "user:", None)
    assert (named.prefix, named.plain(b"\0\x04teamuser:1")) == (b"\0\x04teamuser:", b"user:1")


@pytest.mark.parametrize(
    ("prefix", "changes", "text"),
    [
        (5, None, "prefix: got 5"),
        ("", [], "changes: got none"),
        ("", ["sets"], "changes: got 'sets', expected some of set, delete, expire, evict"),
        ("", [1], "changes: got 1"),
    ],
)
def test_what_nobody_can_want_is_refused(prefix: Any, changes: Any, text: str) -> None:
    with pytest.raises(InvalidRequest, match=text):
        watch(b"", prefix, changes)


@pytest.mark.parametrize("refusal", [AuthenticationFailed("revoked"), PermissionDenied("not allowed")])
def test_refused_subscriptions_back_off_and_unanswered_ones_do_not(refusal):
    pauses = [0.0]
    for _ in range(8):
        pauses.append(resubscribe_pause_s(pauses[-1], refusal))
    assert pauses[1:] == [1, 2, 4, 8, 16, 32, 60, 60]
    assert resubscribe_pause_s(60, UnavailableError("down")) == 1


@pytest.mark.parametrize("is_alive", [True, False])
def test_it_waits_for_a_live_node_that_was_silent_once(is_alive) -> None:
    many = Conversations(watch(b"", b"", None), Random(1), spare_attempts=1)
    (first, second), _ = many.follow([Endpoint(("n0", 1)), Endpoint(("n1", 1), alive=is_alive)])
    answer(first, SUBSCRIBED, 1)
    fail(second, UnavailableError("timed out while connecting"))
    assert many.are_settled != is_alive
    assert answer(second, SUBSCRIBED, 1) == ([] if is_alive else [EventsLost("n1:1", None)])


def test_a_node_that_answers_after_the_beginning_is_reported() -> None:
    many, (first, second) = begun(2)
    answer(first, SUBSCRIBED, 1)
    many.require_begun()
    assert answer(second, SUBSCRIBED, 1) == [EventsLost("n1:1", None)]


def test_a_subscription_that_the_node_has_closed_begins_again_under_a_new_number() -> None:
    _, [one] = begun(1)
    first = one.number
    answer(one, SUBSCRIBED, first)
    answer(one, HAPPENED, None, 0, [])
    assert first not in one.next_call().message


def test_the_death_of_a_node_is_reported_once_as_a_loss() -> None:
    one = conversation()
    answer(one, SUBSCRIBED, 77)
    assert fail(one, ConnectionLost("closed")) == []
    one.endpoint.reported(0.0, alive=False, is_slow=False, is_isolated=False, is_dead=True)
    assert fail(one, UnavailableError("refused")) == []  # it has stopped as planned
    one.endpoint.has_crashed = True
    assert [fail(one, UnavailableError("refused")) for _ in range(2)] == [[EventsLost("n1", None)], []]
