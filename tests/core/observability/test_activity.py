"""Hit ratios follow from exact counts."""

import pytest

from dynacache.core.observability.activity import ERRORS, HITS, REQUESTS, describe_activity


@pytest.mark.parametrize(
    ("rates", "ratio"),
    [
        ({}, None),
        ({HITS: 9, "expired": 1}, 0.9),
        ({HITS: -1, "other_type": 1}, 0),  # the hit is older than its correction
    ],
)
def test_the_hit_ratio_of_a_namespace(rates, ratio):
    assert describe_activity(rates)["hit_ratio"] == ratio


def test_requests_and_errors_are_counted_apart_from_reads():
    found = describe_activity({HITS: 3, "deleted": 1, REQUESTS: 3, ERRORS: 1})
    assert (found["hit_ratio"], found["requests_per_s"], found["errors_per_s"]) == (0.75, 3, 1)
