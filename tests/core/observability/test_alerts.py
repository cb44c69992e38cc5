"""When alerts are raised and cleared, on readings one second apart."""

import attrs
import pytest

from dynacache.config import AlertConfig
from dynacache.core.observability.alerts import merge_alerts
from dynacache.errors import InvalidOption
from tests.core.observability.watched import Watched

TROUBLES = [
    ("DiskSlow", "n1", {"disk_slow": 1}),
    ("HighLatency", "n1", {"slow": 20}),
    ("LowHitRatio", "n1", {"hits": 0, "misses": 1000}),
    ("MemoryPressure", "n1", {"out_of_memory": 1}),
    ("MemoryPressure", "n1", {"memory_at_floor": 1}),
    ("MemoryPressure", "n1", {"unevictable_bytes": 95}),
    ("NetworkTrouble", "n1", {"unreachable": ["n2"]}),
    ("NetworkTrouble", "n1", {"probes_failed": 1}),
    ("NodeDown", "n2", {"down": {"n2": "left"}}),
    ("NodeSaturated", "n1", {"saturated_s": 1}),
]


@pytest.mark.parametrize(("name", "node", "trouble"), TROUBLES)
def test_lasting_trouble_is_raised_once_and_cleared_and_a_spike_is_not(name, node, trouble):
    watched = Watched()
    assert watched.run(40) + watched.run(20, **trouble) + watched.run(100) == []
    assert watched.run(200, **trouble) == [("alert.raised", name, node)]
    assert [(alert["name"], alert["node"]) for alert in watched.alerts.raised()] == [(name, node)]
    assert watched.run(31) == [("alert.cleared", name, node)]
    assert watched.alerts.raised() == []


def test_failed_probes_raise_nothing_after_the_network_has_healed():
    watched = Watched()
    assert watched.run(40) + watched.run(55, probes_failed=1) + watched.run(100) == []


def test_occasional_failed_probes_raise_one_lasting_alert():
    watched = Watched()
    events = [event for _ in range(30) for event in watched.run(1, probes_failed=1) + watched.run(6)]
    assert events == [("alert.raised", "NetworkTrouble", "n1")]


def test_a_dead_member_is_raised_within_seconds():
    watched = Watched()
    assert watched.run(2, down={"n2": "dead"}) == []
    assert watched.run(1, down={"n2": "dead"}) == [("alert.raised", "NodeDown", "n2")]
    assert watched.alerts.raised()[0]["since"] == "1970-01-01T00:00:01Z"


@pytest.mark.parametrize(
    "figure", ["collections_nearly_full", "collection_size_refusals", "script_size_refusals", "request_size_refusals"]
)
def test_a_size_limit_is_raised_at_once(figure):
    watched = Watched()
    assert watched.run(1, **{figure: 1}) == [("alert.raised", "SizeLimit", "n1")]
    assert watched.run(31) == [("alert.cleared", "SizeLimit", "n1")]


@pytest.mark.parametrize("count", [0, 3])
def test_too_little_traffic_is_not_judged(count):
    assert Watched().run(200, requests=count, slow=count, hits=0, misses=count, probes=0) == []


def test_thresholds_can_be_changed_or_turned_off():
    assert Watched(latency_p99_ms=0, hit_ratio=0).run(200, slow=100, hits=0) == []
    assert Watched(hit_ratio=0.95, for_s=0).run(1) == [("alert.raised", "LowHitRatio", "n1")]


@pytest.mark.parametrize("field", attrs.fields(AlertConfig), ids=lambda field: field.name)
@pytest.mark.parametrize("value", [-1, float("nan"), float("inf")])
def test_a_threshold_out_of_range_is_refused(field, value):
    with pytest.raises(InvalidOption, match=f"alerts.{field.name}: got"):
        AlertConfig(**{field.name: value})


def test_an_alert_of_several_nodes_is_shown_once_and_critical_ones_first():
    down = {"name": "NodeDown", "severity": "critical", "node": "n3", "since": "2026-01-01T00:00:02Z"}
    slow = down | {"name": "HighLatency", "severity": "warning", "node": "n1"}
    earlier = down | {"since": "2026-01-01T00:00:01Z"}
    assert merge_alerts({"n2": [earlier], "n1": [slow, down]}) == [
        earlier | {"reported_by": ["n1", "n2"]},
        slow | {"reported_by": ["n1"]},
    ]


def test_disk_alerts_are_raised_at_once_and_damage_ends_after_an_hour():
    watched = Watched()
    raised = watched.run(1, disk_failed=1, disk_damaged_files=1, uptime_s=1)
    assert raised == [("alert.raised", "DiskFailure", "n1"), ("alert.raised", "DiskDamage", "n1")]
    cleared = watched.run(1, disk_failed=0, disk_damaged_files=1, uptime_s=3_600)
    assert cleared == [("alert.cleared", "DiskFailure", "n1"), ("alert.cleared", "DiskDamage", "n1")]


def test_a_broken_link_is_raised_with_both_ends():
    watched = Watched()
    assert watched.run(10, hidden=["n2"]) + watched.run(1) == []
    assert watched.run(16, hidden=["n2"]) == [("alert.raised", "BrokenLink", "n1")]
    assert "from n1 to n2" in watched.alerts.raised()[0]["summary"]
    assert watched.run(1) == [("alert.cleared", "BrokenLink", "n1")]


def test_a_saturated_node_reports_its_waits_and_refusals():
    watched = Watched()
    watched.run(100, saturated_s=0.9, waited_requests=1000, waited_s=250, busy_refusals=100)
    assert watched.alerts.raised()[0]["summary"].endswith("wait 250 ms on average; refused as busy: 3,000 in 30 s")


def test_a_missing_majority_is_raised_within_seconds():
    watched = Watched()
    assert watched.run(2, strong_unavailable=1) == []
    assert watched.run(1, strong_unavailable=1) == [("alert.raised", "StrongUnavailable", "n1")]
    assert watched.alerts.raised()[0]["severity"] == "critical"
    assert watched.run(1, strong_unavailable=0) == [("alert.cleared", "StrongUnavailable", "n1")]
