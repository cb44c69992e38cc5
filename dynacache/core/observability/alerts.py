"""The alerts that a node evaluates by itself. docs/monitoring/ has the same ones as Prometheus rules.

An alert is raised once its condition has held for a while, and cleared as soon as it does not hold.
"""

import math
from collections.abc import Iterable, Iterator, Mapping
from datetime import UTC, datetime
from typing import Any, Final

import attrs

from dynacache.common.formatting import format_duration
from dynacache.config.alerts import AlertConfig
from dynacache.core.events import Note
from dynacache.core.observability.latency import quantile_s
from dynacache.core.observability.readings import Window
from dynacache.core.observability.saturation import describe_saturation, is_saturated

SEVERITIES: Final = {
    "NodeDown": "critical",
    "MemoryPressure": "critical",
    "DiskFailure": "critical",
    "StrongUnavailable": "critical",
    "ClusterSplit": "critical",
    "GuessableSecret": "critical",
    "CredentialsRejected": "critical",
    "CertificateExpiring": "warning",
    "DiskDamage": "warning",
    "DiskSlow": "warning",
    "SizeLimit": "warning",
    "BrokenLink": "warning",
    "NetworkTrouble": "warning",
    "NodeSaturated": "warning",
    "HighLatency": "warning",
    "LowHitRatio": "warning",
}
_DAMAGE_SHOWN_S: Final = 3_600
_BROKEN_LINK_FOR_S: Final = 15.0


@attrs.define
class _Alert:
    summary: str
    began_s: float
    since_ms: int
    is_raised: bool = False


@attrs.define(eq=False)
class Alerts:
    """The conditions that hold at one node, by alert name and the member that they are about."""

    node: str
    config: AlertConfig
    _holding: dict[tuple[str, str], _Alert] = attrs.field(factory=dict, init=False)
    _failed_probes: float = attrs.field(default=0, init=False)
    """Their number at the last evaluation."""

    def evaluate(self, window: Window, wall_ms: int) -> list[Note]:
        """Raise and clear alerts; return the log events."""
        now_s = window.last.time_s
        notes = []
        before = self._holding
        self._holding = {}
        for name, node, summary, for_s in self._conditions(window, wall_ms):
            alert = self._holding[name, node] = before.pop((name, node), _Alert(summary, now_s, wall_ms))
            alert.summary = summary
            if not alert.is_raised and now_s - alert.began_s >= for_s:
                alert.is_raised = True
                level = "error" if SEVERITIES[name] == "critical" else "warning"
                notes.append(Note("alert.raised", {"alert": name, "node": node, "summary": summary}, level))
        for (name, node), alert in before.items():
            if alert.is_raised:
                notes.append(
                    Note("alert.cleared", {"alert": name, "node": node, "seconds": int(now_s - alert.began_s)})
                )
        self._failed_probes = window.last.values["probes_failed"]
        return notes

    def raised(self) -> list[dict[str, Any]]:
        """Return the active alerts. ``since`` is when the condition began."""
        return [
            {
                "name": name,
                "severity": SEVERITIES[name],
                "node": node,
                "since": iso_time(alert.since_ms),
                "summary": alert.summary,
            }
            for (name, node), alert in self._holding.items()
            if alert.is_raised
        ]

    def _conditions(self, window: Window, wall_ms: int) -> Iterator[tuple[str, str, str, float]]:
        config = self.config
        for member, state in window.last.down.items():
            if state == "dead":
                yield "NodeDown", member, f"{member} does not answer", config.node_down_for_s
            else:
                yield "NodeDown", member, f"{member} was stopped but is still in the ring", config.for_s
        if hidden := window.last.hidden:
            text = f"the link from {self.node} to {', '.join(hidden)} is broken, so requests go through other members"
            yield "BrokenLink", self.node, text, _BROKEN_LINK_FOR_S
        values = window.last.values
        if values.get("strong_unavailable"):
            text = "strong namespaces and locks lack a majority; see `dynacache strong status`"
            yield "StrongUnavailable", self.node, text, config.node_down_for_s
        if values.get("cluster_split"):
            text = "members belong to two clusters; run `dynacache ready` on each node, and see the runbook"
            yield "ClusterSplit", self.node, text, 0.0
        if values.get("disk_failed"):
            yield "DiskFailure", self.node, "cannot write to its data directory, and acknowledges no writes", 0.0
        elif values.get("disk_slow"):
            yield "DiskSlow", self.node, "its disk takes seconds to sync, so writes that need it wait", config.for_s
        if values.get("disk_damaged_files") and values["uptime_s"] < _DAMAGE_SHOWN_S:
            yield "DiskDamage", self.node, "found damaged files in its data directory at startup", 0.0
        if summary := _size_limit(window):
            yield "SizeLimit", self.node, summary, 0.0
        for name, text in _credential_conditions(values, config, wall_ms):
            yield name, self.node, text, 0.0
        if summary := _network_trouble(window, config):
            # The window remembers failed probes after the network has healed, so only a new failure raises the alert.
            is_current = bool(window.last.unreachable) or values["probes_failed"] > self._failed_probes
            yield "NetworkTrouble", self.node, summary, config.for_s if is_current else math.inf
        for name, check in _CHECKS.items():
            if summary := check(window, config):
                yield name, self.node, summary, config.for_s


def merge_alerts(by_node: Mapping[str, Iterable[Mapping[str, Any]]]) -> list[dict[str, Any]]:
    """Combine the alerts of several nodes, the critical ones first. An alert that several nodes raise appears once."""
    found: dict[tuple[str, str], dict[str, Any]] = {}
    for reporter, alerts in sorted(by_node.items()):
        for alert in alerts:
            merged = found.setdefault((alert["name"], alert["node"]), {**alert, "reported_by": []})
            merged["since"] = min(merged["since"], alert["since"])
            merged["reported_by"].append(reporter)
    return sorted(found.values(), key=lambda alert: (alert["severity"] != "critical", alert["name"], alert["node"]))


def iso_time(wall_ms: int, precision: str = "seconds") -> str:
    """Format a Unix time as in RFC 3339, in UTC."""
    return datetime.fromtimestamp(wall_ms / 1000, UTC).isoformat(timespec=precision).replace("+00:00", "Z")


def _credential_conditions(values: Mapping[str, float], config: AlertConfig, wall_ms: int) -> Iterator[tuple[str, str]]:
    if values.get("secret_guessable"):
        steps = "(1) add the line `accept NEW`, (2) write `NEW`, then `accept COMMENT`, (3) leave only `NEW`"
        yield "GuessableSecret", f"accepts a comment as the cluster secret; rotate it in every node's file: {steps}"
    if files := [what for what in ("secret", "tokens", "certificate") if values.get(f"rejected_{what}")]:
        effect = "the previous content stays in effect; see credentials.rejected in its log"
        yield "CredentialsRejected", f"cannot reload its {' and '.join(files)}, so {effect}"
    expiry_ms = values.get("certificate_expiry_s", 0) * 1000
    if expiry_ms and (left_ms := expiry_ms - wall_ms) < config.certificate_expiry_s * 1000:
        when = f"expires in {format_duration(left_ms)}" if left_ms > 0 else "has expired"
        yield "CertificateExpiring", f"its certificate or an authority in its chain {when} ({iso_time(int(expiry_ms))})"


def _size_limit(window: Window) -> str | None:
    """Any token may read alerts, so this names no key."""
    if window.increase("collection_size_refusals"):
        problem = "writes were refused because a collection is full"
    elif window.increase("script_size_refusals"):
        problem = "scripts or transactions were refused as too large or too slow"
    elif window.increase("request_size_refusals"):
        problem = "requests were refused for the size of a value, key, message or HTTP body"
    elif window.last.values["collections_nearly_full"]:
        problem = "a collection is nearly full"
    else:
        return None
    return f"{problem}; see `dynacache cluster status`"


def _memory_pressure(window: Window, config: AlertConfig) -> str | None:
    values = window.last.values
    if refused := window.increase("out_of_memory"):
        return f"writes were refused for lack of memory: {refused:.0f} in {config.window_s:g} s"
    if values["memory_at_floor"]:
        return "the process is above its memory limit, and the store cannot shrink further"
    share = values["unevictable_bytes"] / values["storage_limit_bytes"]
    return f"{share:.0%} of the store cannot be evicted" if share > config.unevictable_share else None


def _network_trouble(window: Window, config: AlertConfig) -> str | None:
    if window.last.unreachable:
        return f"cannot send requests to live members: {', '.join(window.last.unreachable)}"
    probes = window.increase("probes")
    share = min(1.0, window.increase("probes_failed") / probes) if probes else 0.0
    return f"{share:.0%} of gossip probes get no answer over UDP" if share > config.failed_probe_share else None


def _node_saturated(window: Window, _: AlertConfig) -> str | None:
    return describe_saturation(window) if is_saturated(window) else None


def _high_latency(window: Window, config: AlertConfig) -> str | None:
    counts = window.latency()
    p99_ms = (quantile_s(counts, 0.99) or 0.0) * 1000
    if sum(counts) >= config.min_requests and 0 < config.latency_p99_ms < p99_ms:
        return f"p99 latency is {p99_ms:.1f} ms, above {config.latency_p99_ms} ms"
    return None


def _low_hit_ratio(window: Window, config: AlertConfig) -> str | None:
    hits = window.increase("hits")
    reads = hits + window.increase("misses")
    if reads >= config.min_requests and hits / reads < config.hit_ratio:
        return f"hit ratio is {hits / reads:.0%}, below {config.hit_ratio:.0%}"
    return None


_CHECKS: Final = {
    "MemoryPressure": _memory_pressure,
    "NodeSaturated": _node_saturated,
    "HighLatency": _high_latency,
    "LowHitRatio": _low_hit_ratio,
}
