"""The figures of several nodes combine into those of the cluster."""

from collections import defaultdict

from dynacache.common.namespaces.names import qualify
from dynacache.core.observability.latency import bucket_of, merged
from dynacache.core.observability.readings import Reading, Window
from dynacache.core.observability.summary import combine, hottest, summarize


def summary(latency_s, **counts):
    latency = merged(())
    latency[bucket_of(latency_s)] = counts["requests"]
    return summarize(Window(Reading(0, defaultdict(int), merged(())), Reading(5, defaultdict(int, counts), latency)))


def test_ratios_and_percentiles_are_weighted_by_traffic():
    totals = combine([summary(0.001, requests=900, hits=900), summary(0.1, requests=100, misses=100)])
    assert (totals["requests_per_s"], totals["hit_ratio"]) == (200, 0.9)
    assert totals["latency_ms"] == {"p50": 0.778, "p95": 75.0, "p99": 95.0}


def test_without_any_node_there_is_no_ratio_and_no_latency():
    totals = combine([])
    assert (totals["requests_per_s"], totals["hit_ratio"], totals["latency_ms"]["p99"]) == (0, None, None)


def test_hot_keys_are_added_up_and_malformed_ones_are_left_out():
    assert hottest([(b"a", 3), (qualify("team", b"\xff"), 2), (qualify("team", b"\xff"), 2), (b"\0", 9)]) == [
        {"namespace": "team", "key": "\\xff", "reads_per_s": 4},
        {"namespace": "", "key": "a", "reads_per_s": 3},
    ]
