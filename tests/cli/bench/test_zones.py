"""The benchmark of zones has the distance, the traffic and the clusters that its tables name."""

import contextlib
import shutil

import pytest

from docs.measure.zones.callers import CALLS, GET, SET, VALUE
from docs.measure.zones.network import ROUND_TRIP_MS, zone_network
from docs.measure.zones.run import (
    LOCAL,
    PLAIN,
    PRIMARY,
    REPLICA,
    Cost,
    describe_hits,
    measure_calls,
    measure_hits,
    tabulate_calls,
)
from dynacache.cli.harness.network_lab import NamespacesRefused


@pytest.fixture
def network(missing):
    with contextlib.ExitStack() as stack:
        try:
            made = stack.enter_context(zone_network())
        except NamespacesRefused as refused:
            missing("namespaces", f"network namespaces are refused here: {refused}")
        yield made


@pytest.mark.slow
@pytest.mark.processes
def test_only_local_reads_stay_in_their_zone(network, missing):
    if not shutil.which("redis-server"):
        missing("redis", "redis-server is not installed")
    costs = measure_calls(network, rounds=3, seconds=0.01)
    crossing = {
        system: [cost.bytes_between_zones / len(VALUE) for cost in rounds] for system, rounds in costs[GET].items()
    }
    assert min(crossing[LOCAL]) < 0.3 < max(crossing[PLAIN]), "background traffic can add to any one round"
    assert min(crossing[REPLICA]) < 0.3 < max(crossing[PRIMARY])
    for rounds in costs[SET].values():
        assert max(cost.bytes_between_zones for cost in rounds) > 1.5 * len(VALUE)
        assert min(cost.time_ms for cost in rounds) > ROUND_TRIP_MS, "a write waits for another zone"


@pytest.mark.slow
@pytest.mark.processes
def test_every_zones_hits_are_timed_with_tls(network):
    assert len(measure_hits(network, "with TLS", seconds=0.11)) == 3 * 30  # of 33 calls in each zone


def test_the_table_of_calls_gives_medians_and_ratios():
    costs = {call: dict.fromkeys((PLAIN, LOCAL, PRIMARY, REPLICA), [Cost(1, 694)] * 3) for call in CALLS}
    costs[GET][LOCAL] = [Cost(0.04, 0), Cost(0.05, 1), Cost(0.5, 90)]
    costs["get, miss"][LOCAL] = [Cost(0.06, 0)] * 3
    costs["ten gets to a set"][LOCAL] = [Cost(0.25, 0)] * 3
    text = tabulate_calls(costs)
    assert "| get | 1.0 | 0.050 | 1.0 | 1.0 |" in text
    assert "| Bytes between zones, get | 690 | 0 | 690 | 690 |" in text
    assert "run 4.0 (4.0 to 4.0) times as fast" in text
    assert "A miss takes 1.20 (0.12 to 1.50) times" in text


def test_hits_are_described_by_their_99th_percentile():
    text = describe_hits({"with rare stalls": [0.1] * 995 + [5] * 5, "with more": [0.1] * 1970 + [5] * 30})
    assert text.endswith("99% of 1,000 or more hits take at most 0.10 ms with rare stalls, and 5.0 ms with more.")
