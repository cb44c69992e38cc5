"""An input with both gets and sets is served without a turn, and each key's requests keep their order."""

from random import Random
from unittest.mock import patch

import pytest

from dynacache.common.wire.codec import frame_of_messages
from dynacache.common.wire.framing import FrameReader
from dynacache.common.wire.messages import DONE, GET, SET, VALUE
from tests.fuzz.compiled_mixed import MixedInput, check
from tests.server.compiled import callers

pytestmark = pytest.mark.xdist_group("compiled mixed")
caller, nodes = callers.caller, callers.nodes
native = pytest.mark.parametrize("caller", ["native"], indirect=True)


def plain_set(rid, key):
    return [SET, rid, key, 1, b"new", 0, 0, 0, 0, 0, None, None]


def serve(caller, *requests):
    """Return whether the requests needed a turn, and their replies by id."""
    events = caller.poll(frame_of_messages(requests))
    return bool(events), sorted(FrameReader().feed(caller.finish(events)), key=lambda reply: reply[1])


def test_the_two_frames_have_the_requests_that_python_decodes():
    random, splitter = Random(2), MixedInput()
    assert sum(check(splitter, random) for _ in range(3_000)) > 200


@native
@pytest.mark.parametrize("credit", [100, 0])
def test_gets_between_sets_are_answered_once_whether_or_not_the_sets_must_wait(caller, credit):
    counters = caller.loop.core.counters
    before = counters.direct_sets
    with patch.object(caller.loop.admission, "direct_credit", credit):
        needs_turn, replies = serve(caller, plain_set(1, b"other"), [GET, 2, b"k"], plain_set(3, b"k"))
    assert replies == [[DONE, 1, True], [VALUE, 2, 1, b"v"], [DONE, 3, True]]
    assert needs_turn == (credit == 0)
    assert counters.direct_sets - before == 2


@native
@pytest.mark.parametrize("options", [[], [1], [1, 500], [1, 500, 0]])
def test_requests_that_omit_trailing_fields_need_no_turn(caller, options):
    requests = [SET, 1, b"other", 1, b"new"], [GET, 2, b"k", *options]
    assert serve(caller, *requests) == (False, [[DONE, 1, True], [VALUE, 2, 1, b"v"]])


@native
def test_a_get_does_not_overtake_a_set_of_its_key(caller):
    _, replies = serve(caller, [GET, 1, b"k"], plain_set(2, b"k"), [GET, 3, b"k"])
    assert replies == [[VALUE, 1, 1, b"v"], [DONE, 2, True], [VALUE, 3, 1, b"new"]]


@native
def test_a_set_does_not_overtake_a_get_that_needs_a_peer(caller):
    assert serve(caller, [GET, 1, b"k", 2, 0, 0], plain_set(2, b"k")) == (True, [[VALUE, 1, 1, b"v"], [DONE, 2, True]])


@native
def test_the_gets_before_a_set_do_not_take_its_place_in_the_sampled_metrics(caller):
    meter = caller.loop.meter
    before = {operation: sum(counts) for operation, counts in meter.latency.items()}
    meter.countdown = 3
    needs_turn, _ = serve(caller, [GET, 1, b"k"], [GET, 2, b"k"], plain_set(3, b"k"))
    assert not needs_turn
    assert [operation for operation, counts in meter.latency.items() if sum(counts) > before[operation]] == ["set"]
