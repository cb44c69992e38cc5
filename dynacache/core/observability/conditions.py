"""The conditions that change how requests treat a live node: silent, slow, hidden, isolated, lagging and standby.

Only peers can tell that a node is silent, slow or hidden behind a broken link, and only the node itself that it is
isolated or lags. So every node reports what it observes, and any reader combines the reports.

The server adds one more, saturated, which only informs operators (``saturation``).
"""

from collections.abc import Mapping
from typing import Any, Final

from dynacache.common.namespaces.names import ZERO

OWN_CONDITIONS: Final = ("isolated", "lagging", "standby")

Conditions = dict[str, list[str]]
"""The conditions of one node, each with the nodes that report it."""


def merge_conditions(reports: Mapping[str, Mapping[str, Any]]) -> dict[str, Conditions]:
    """Combine reports by node. An isolated node finds healthy peers silent, so it speaks only for itself."""
    merged: dict[str, Conditions] = {}
    for reporter, report in sorted(reports.items()):
        observed = report.get("conditions", {})
        if "isolated" in observed.get(reporter, ()):
            observed = {reporter: observed[reporter]}
        for node, names in observed.items():
            for name in names:
                merged.setdefault(node, {}).setdefault(name, []).append(reporter)
    return merged


def broken_links(conditions: Mapping[str, Conditions], machine_of: Mapping[str, str]) -> list[list[str]]:
    """Return the two machines at the ends of each broken link, once. Within one machine, the ends are its workers."""
    links = set()
    for node, observed in conditions.items():
        for reporter in observed.get("hidden", ()):
            ends = {machine_of.get(node, node), machine_of.get(reporter, reporter)}
            links.add(tuple(sorted(ends if len(ends) > 1 else (node, reporter))))
    return [list(ends) for ends in sorted(links)]


def database_of(namespace: str) -> str:
    """Return what a Redis client selects to reach a namespace."""
    return namespace or ZERO


def colocation_command(database: str) -> str:
    """Return the command after which scripts and transactions may use any keys of a Redis database."""
    return f"dynacache namespaces set {database} --colocated"
