"""Request counts are exact, and samples estimate latency and namespaces without bias."""

import attrs
import pytest
from hypothesis import given
from hypothesis import strategies as st

from dynacache.common.datatypes.operations import OPERATIONS
from dynacache.common.namespaces.names import qualify
from dynacache.common.wire.messages import (
    BATCH,
    CALL,
    DONE,
    ERROR,
    GET,
    LOCK,
    NUMBER,
    PING,
    REPORT,
    RESULT,
    SET,
    STAMP,
    TIME,
    VALUE,
)
from dynacache.core.observability.activity import ERRORS, REQUESTS, Activity
from dynacache.core.observability.latency import BOUNDS_S, bucket_of, merged, quantile_s
from dynacache.core.observability.requests import FOLLOWED_LIMIT, SAMPLES_PER_TICK, RequestMeter

NUMBERS = {operation.name: number for number, operation in OPERATIONS.items()}


def serve(meter, requests, reply=DONE, seconds=0.001):
    """Return the number of samples."""
    meter.arrived(1, requests, 0.0)
    samples = meter.answered({1: [(reply, request[1]) for request in requests]})
    meter.sent(samples, seconds)
    return len(samples)


def test_requests_are_counted_by_operation_and_monitoring_is_not():
    meter = RequestMeter(Activity(5))
    calls = [[CALL, 3, b"k", NUMBERS["set.members"], []], [CALL, 4, b"k", NUMBERS["set.add"], []]]
    serve(meter, [[STAMP, 0, 5], [GET, 1, b"k"], [GET, 2, b"k"], *calls, [PING, 5], [REPORT, 6, "summary"]])
    expected = {"get": 2, "collection_read": 1, "collection_write": 1}
    assert {name: count for name, count in meter.requests().items() if count} == expected
    assert {name: sum(counts) for name, counts in meter.latency.items() if any(counts)} == expected


def test_locks_are_an_operation_with_latency_and_a_namespace():
    meter = RequestMeter(Activity(5))
    serve(meter, [[LOCK, 1, qualify("jobs", b"nightly"), b"owner", 1000]], NUMBER)
    assert meter.requests()["lock"] == sum(meter.latency["lock"]) == 1
    assert meter.activity.outcomes == {("jobs", "ok"): 1}


def test_a_direct_read_of_a_collection_is_counted_as_in_a_turn():
    direct, general = RequestMeter(Activity(5)), RequestMeter(Activity(5))
    request = [CALL, 3, qualify("web", b"k"), NUMBERS["set.members"], [], 0, 0]
    direct.count_direct(request, (RESULT, 3, []), 0.0, lambda: 0.001)
    serve(general, [request], RESULT)
    assert attrs.asdict(direct) == attrs.asdict(general)


def test_latency_lasts_until_the_reply_to_the_same_request():
    meter = RequestMeter(Activity(5))
    meter.arrived(1, [[SET, 7, b"k"]], 10.0)
    assert meter.answered({1: [(TIME, 0, 5), (DONE, 8)], 2: [(DONE, 7)]}) == []
    meter.sent(meter.answered({1: [(DONE, 7)]}), 10.375)
    assert meter.latency["set"][bucket_of(0.375)] == 1
    assert (meter.latency_sum_s["set"], meter.followed) == (0.375, {})


def test_outcomes_are_counted_by_namespace_with_a_bounded_number_of_labels():
    meter = RequestMeter(Activity(2))
    serve(meter, [[SET, 1, b"k"], [SET, 2, qualify("", b"{k}")]])
    serve(meter, [[SET, number + 1, qualify(f"n{number}", b"k")] for number in range(50)])
    serve(meter, [[BATCH, 1, [[SET, qualify("n1", b"k")]]]], ERROR)
    serve(meter, [[GET, 1, b"k"]], VALUE)  # the node that answers counts the hit
    assert meter.activity.outcomes == {
        ("(default)", "ok"): 2,
        ("n0", "ok"): 1,
        ("n1", "ok"): 1,
        ("(other)", "ok"): 48,
        ("n1", "error"): 1,
    }
    recent = meter.activity.recent.rows(99)
    assert [recent[name] for name in ("", "n1", "n49")] == [{REQUESTS: 3}, {REQUESTS: 2, ERRORS: 1}, {REQUESTS: 1}]


def test_another_protocol_counts_its_own_errors():
    meter = RequestMeter(Activity(2), is_translated=lambda connection: True)
    serve(meter, [[GET, 1, b"k"], [GET, 2, b"k"]], ERROR)
    meter.count_failure("", "WrongType")
    assert (meter.activity.recent.rows(9)[""], meter.errors) == ({REQUESTS: 2, ERRORS: 1}, {"WrongType": 1})


@pytest.mark.parametrize("period", [2, 16, 50])
def test_a_heavy_repeating_load_is_estimated_from_few_samples(period):
    meter = RequestMeter(Activity(5))
    pipeline = [[GET, 1, qualify("rare", b"k")], *([SET, rid, b"k"] for rid in range(2, period + 1))]
    pipelines = 20_000 // period
    for _ in range(10):
        samples = sum(serve(meter, pipeline) for _ in range(pipelines))
        meter.tick({1: None})
    assert samples < 1.2 * SAMPLES_PER_TICK
    assert meter.requests()["get"] == 10 * pipelines
    recent = meter.activity.recent.rows(9)
    assert recent["rare"][REQUESTS] == pytest.approx(10 * pipelines, rel=0.25)
    assert recent["rare"][REQUESTS] + recent[""][REQUESTS] == pytest.approx(200_000, rel=0.001)
    meter.tick({1: None})
    assert serve(meter, pipeline) == period, "a quiet node follows every request again"


def test_unanswered_samples_are_bounded_and_go_with_their_connection():
    meter = RequestMeter(Activity(5))
    for start in range(1, 3 * FOLLOWED_LIMIT, 100):
        meter.arrived(1, [[GET, rid, b"k"] for rid in range(start, start + 100)], 0.0)
        meter.tick({1: None})
    assert len(meter.followed[1]) == FOLLOWED_LIMIT
    meter.tick({})
    assert meter.followed == {}


FIELDS = st.recursive(
    st.none() | st.integers(0, 3) | st.binary(max_size=4) | st.text(max_size=2),
    lambda inner: st.lists(inner, max_size=2) | st.dictionaries(st.integers(0, 1), inner, max_size=2),
    max_leaves=4,
)


@given(st.sampled_from([GET, CALL, BATCH]), st.lists(FIELDS, max_size=4))
def test_malformed_requests_are_counted_and_raise_nothing(kind, fields):
    meter = RequestMeter(Activity(5))
    meter.arrived(1, [[kind, *fields], [kind, 1, *fields]], 0.0)
    meter.answered({1: [(ERROR, rid) for rid in fields]})
    assert sum(meter.requests().values()) == 2


def test_quantiles_are_interpolated_within_their_bucket():
    counts = merged(())
    assert quantile_s(counts, 0.5) is None
    counts[bucket_of(0.001)], counts[bucket_of(60.0)] = 98, 2
    assert quantile_s(counts, 0.49) == pytest.approx(0.00075)
    assert quantile_s(counts, 0.99) == BOUNDS_S[-1]
