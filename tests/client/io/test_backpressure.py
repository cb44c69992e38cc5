"""What a client does while many of its writes are being retried."""

import contextlib
from unittest.mock import patch

import pytest

import dynacache
from dynacache.client.io import hooks
from dynacache.client.routing.backpressure import BURST_FACTOR, RETRYING_LIMIT, Backpressure, Urgency
from dynacache.client.routing.router import Router

VALUES = {f"key:{number}": b"value" for number in range(20)}


@pytest.fixture
def cache():
    with dynacache.Client("memory://") as cache:
        for ticket in range(BURST_FACTOR * RETRYING_LIMIT):
            cache.executor.callers_pool.backpressure.enter(ticket, Urgency.WRITE)
        yield cache


def refusal_of(cache):
    with pytest.raises(dynacache.Overloaded) as raised:
        cache.set_many(VALUES)
    return str(raised.value), raised.value.__notes__


def test_a_small_set_many_is_refused_before_it_is_routed_unless_it_is_traced(cache):
    traced = []
    with patch.object(hooks, "observer", lambda calls: contextlib.nullcontext(traced.extend(calls))):
        expected = refusal_of(cache)
    assert traced
    with patch.object(Router, "group", side_effect=AssertionError):
        assert refusal_of(cache) == expected
    assert cache.get_many(VALUES) == {}


@pytest.mark.parametrize(("count", "size"), [(100, 1), (20, 15_000)])
def test_a_set_many_of_many_keys_or_several_rounds_is_still_sent(cache, count, size):
    values = {f"key:{number}": bytes(size) for number in range(count)}
    cache.set_many(values)
    assert cache.get_many(values) == values


@pytest.mark.parametrize(
    ("refusals_s", "is_overload"),
    [([10, 10.9], False), ([10, 10.5, 11], True), ([10, 11, 12.5], True), ([10, 11, 14, 14.5], False)],
)
def test_a_burst_of_refusals_fails_no_new_call(refusals_s, is_overload):
    backpressure = Backpressure()
    for urgency in Urgency:
        for _ in range(RETRYING_LIMIT):
            backpressure.enter(object(), urgency)
    for now_s in refusals_s:
        backpressure.note_refusal(now_s)
    assert backpressure.is_full(Urgency.WRITE) == backpressure.is_full(Urgency.READ) == is_overload
    assert backpressure.is_full(Urgency.DELETE)
    assert not backpressure.is_full(Urgency.ALWAYS_SENT)
