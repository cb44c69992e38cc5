"""Pub/sub in the client: arguments, decoding, gaps, and changing a subscription."""

from random import Random

import pytest

from dynacache.client.channels import Listening, changed_interest, listening
from dynacache.client.options import Options
from dynacache.client.requests import Requests
from dynacache.client.routing.health.endpoints import Endpoint
from dynacache.client.serializers import BUILT_IN, codec_of
from dynacache.client.watching import Conversations, History
from dynacache.common.interests import EventsLost
from dynacache.common.wire.messages import DONE, EVENTS, HAPPENED, LISTEN, SUBSCRIBED
from dynacache.common.wire.requests import field_of
from dynacache.errors import InvalidRequest, ProtocolError, TimedOut


def fields(*calls):
    return [field for call in calls for field in (None, *call.message[2:5])]


def publisher(number=1, **options):
    return Requests(Options(), number.to_bytes(8), **options)


@pytest.mark.parametrize("namespace", ["", "shop"])
@pytest.mark.parametrize("channel", ["news", "{tag}é", b"\x00\xff"])
def test_a_message_arrives_as_it_was_published(namespace, channel):
    requests = publisher(namespace=namespace)
    interest = listening(requests.head, BUILT_IN, [channel], ())
    (message,) = interest.items("n1", fields(requests.publish(channel, {"a": [1]})), 0.0)
    assert (message.channel, message.data) == (channel, {"a": [1]})


def test_an_undecodable_message_does_not_end_the_subscription():
    calls = publisher(codec=codec_of("pickle")).publish("c", range(3)), publisher(2).publish("c", 1)
    first, second = listening(b"", BUILT_IN, ["c"], ()).items("n1", fields(*calls), 0.0)
    with pytest.raises(ProtocolError):
        _ = first.data
    assert second.data == 1


def test_a_client_publishes_at_one_node_and_never_twice():
    requests = publisher()
    calls = [requests.publish(channel, 1) for channel in "abc"]
    assert len({call.key for call in calls}) == 1
    assert not any(call.repeatable for call in calls)


def test_a_message_overtaken_at_another_node_is_delivered_late():
    interest = listening(b"", BUILT_IN, ["c"], ())
    older, newer = ([bytes(15) + bytes([number]), b"c", 1, b"%d" % number] for number in (1, 2))  # with ids, as in 0.13
    assert [each.data for each in interest.items("n2", newer, 0.0) + interest.items("n1", older, 0.0)] == [b"2", b"1"]


class OnlyGaps(Listening):
    def losses(self, node, *, has_gap):
        return [EventsLost(node, None)] if has_gap else []


@pytest.mark.parametrize(
    ("misses_change", "replies", "has_gap"),
    [
        (False, [[HAPPENED, 1, None, 0, []], [SUBSCRIBED, 1, 7]], False),
        (False, [[HAPPENED, 1, None, 0, []], [SUBSCRIBED, 1, 7, True]], True),
        (True, [[DONE, 1, False], [SUBSCRIBED, 1, 7]], False),
        (True, [[DONE, 1, True]], True),
    ],
    ids=["restarted", "dropped its queue", "restarted during a change", "ran on with the old channels"],
)
def test_a_gap_is_told_from_a_restart(misses_change, replies, has_gap):
    many = Conversations(OnlyGaps(b"", BUILT_IN, (b"a",), (), False), Random(1))
    [one], _ = many.follow([Endpoint(("host", 1), "n1")])

    def answer(reply):
        call = one.next_call()
        call.reply = reply
        return one.answered(call, 0)

    answer([SUBSCRIBED, 1, one.number])
    if misses_change:
        calls = many.change(changed_interest(many.wanted, ["b"], ()))
        calls[one].error = TimedOut("no answer")
        many.changed(calls)
    assert [item for reply in replies for item in answer(reply)] == [EventsLost("n1", None)] * has_gap


@pytest.mark.parametrize(
    ("channels", "patterns", "text"),
    [
        ((), (), "at least one"),
        ([["a", "b"]], (), "channel: got list"),
        ([""], (), "channel: got 0 bytes"),
        (["\ud800"], (), "valid Unicode"),
        ((), 7, "patterns: got 7"),
        (["c"] * 4097, (), "at most 4096"),
    ],
    ids=range(6),
)
def test_bad_arguments(channels, patterns, text):
    with pytest.raises(InvalidRequest, match=text):
        listening(b"", BUILT_IN, channels, patterns)


def test_one_pattern_needs_no_list():
    assert listening(b"", BUILT_IN, (), "a*").patterns == (b"a*",)


def test_a_failed_change_is_repeated_and_the_gap_reported():
    many = Conversations(listening(b"", BUILT_IN, ["a"], ()), Random(1))
    ones, _ = many.follow([Endpoint(("host", port), f"n{port}") for port in (1, 2)])
    for one in ones:
        call = one.next_call()
        call.reply = [SUBSCRIBED, 1, one.number]
        one.answered(call, 0)
    calls = many.change(changed_interest(many.wanted, ["b"], ()))
    calls[ones[0]].reply, calls[ones[1]].error = [DONE, 1, True], TimedOut("no answer")
    assert many.changed(calls) is None
    assert ones[0].next_call().message[0] == EVENTS
    again = ones[1].next_call()
    assert again.message == [LISTEN, 0, ones[1].number, b"", [b"b"], [], True]
    again.reply = [DONE, 1, True]
    assert ones[1].answered(again, 0) == [EventsLost("n2", None)]
    assert ones[1].next_call().message[0] == EVENTS


def test_a_late_subscriber_says_how_long_it_has_had_each_name():
    clock = [100.0]
    many = Conversations(listening(b"", BUILT_IN, ["a"], ["p*"]), Random(1), history=History(lambda: clock[0]))
    nodes = [Endpoint(("host", port), f"n{port}") for port in (1, 2)]
    [first], _ = many.follow(nodes[:1])
    opening = first.next_call().message
    assert field_of(opening, "ages_ms") is None
    clock[0] += 2
    many.change(changed_interest(many.wanted, ["b", "a"], ["a"]))
    clock[0] += 1
    [second], _ = many.follow(nodes)
    late = second.next_call().message
    assert field_of(late, "ages_ms") == [1_000, 3_000, 1_000]
    assert field_of(late, "subscriber") == field_of(opening, "subscriber") is not None
