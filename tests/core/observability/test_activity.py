"""Hit ratios follow from exact counts, and from the samples of nodes of 0.14.0."""

import pytest

from dynacache.core.observability.activity import ERRORS, HITS, REQUESTS, namespace_activity, total_activity


@pytest.mark.parametrize(
    ("rates", "ratio"),
    [
        ({}, None),
        ({HITS: 9, "expired": 1}, 0.9),
        ({HITS: -1, "other_type": 1}, 0),  # the hit is older than its correction
        ({HITS: 4, "hit_gets": 4, "missed_gets": 1, "expired": 2}, 0.8),
    ],
)
def test_the_hit_ratio_of_a_namespace(rates, ratio):
    assert namespace_activity(rates)["hit_ratio"] == ratio


@pytest.mark.parametrize("requests", [{REQUESTS: 3, ERRORS: 1}, {"hit_gets": 1, "other_requests": 1, "errors": 1}])
def test_the_cluster_has_its_exact_hits(requests):
    found = total_activity({HITS: 3, "deleted": 1, **requests})
    assert (found["hit_ratio"], found["requests_per_s"], found["errors_per_s"]) == (0.75, 3, 1)
