"""A namespace's hit ratio follows from the meter's samples and the exact misses."""

import pytest

from dynacache.core.observability.activity import namespace_activity, total_activity


@pytest.mark.parametrize(
    ("rates", "ratio"),
    [
        ({}, None),
        ({"hit_gets": 9, "missed_gets": 1, "expired": 1}, 0.9),
        ({"hit_gets": 9, "missed_gets": 1, "expired": 7}, 0.9),  # the others arrived at a node that did not report
        ({"collection_reads": 10, "expired": 1, "evicted": 1}, 0.8),
        ({"hit_gets": 5, "missed_gets": 5, "collection_reads": 10, "evicted": 10}, 0.5),
    ],
)
def test_the_hit_ratio_of_a_namespace(rates, ratio):
    assert namespace_activity(rates)["hit_ratio"] == ratio


def test_the_cluster_has_its_exact_hits():
    found = total_activity({"all_hits": 3, "deleted": 1, "other_requests": 2, "errors": 1})
    assert (found["hit_ratio"], found["requests_per_s"], found["errors_per_s"]) == (0.75, 3, 1)
