"""Groups the rows of a status report, and the alerts about them, by machine."""

from collections.abc import Iterable, Mapping
from typing import Any

import attrs

_Row = Mapping[str, Any]


@attrs.frozen
class Machine:
    """A machine and the status rows of its workers. A node that names no machine is its own."""

    name: str
    zone: str
    workers: list[_Row] = attrs.field(factory=list)

    @property
    def nodes(self) -> list[str]:
        """The names of its workers."""
        return [row["node"] for row in self.workers]

    def to_json(self) -> dict[str, Any]:
        """Return its name, zone and workers."""
        return {"machine": self.name, "zone": self.zone, "nodes": self.nodes}


def machines_of(members: Iterable[_Row]) -> list[Machine]:
    """Return the machines of these members, in the order of their first workers."""
    machines: dict[tuple[str, str], Machine] = {}
    for row in members:
        identity = row.get("machine") or row["node"], row.get("zone", "")
        machines.setdefault(identity, Machine(*identity)).workers.append(row)
    return list(machines.values())


def alerts_by_machine(alerts: Iterable[_Row], machines: Iterable[Machine]) -> list[dict[str, Any]]:
    """Combine the results of ``merge_alerts`` that have the same name and concern the same machine."""
    machine_of = {node: machine for machine in machines for node in machine.nodes}
    groups: dict[tuple[str, str, str], list[_Row]] = {}
    for alert in alerts:
        machine = machine_of.setdefault(alert["node"], Machine(alert["node"], ""))
        groups.setdefault((alert["name"], machine.name, machine.zone), []).append(alert)
    return [_combined(group, machine_of) for group in groups.values()]


def _combined(alerts: list[_Row], machine_of: Mapping[str, Machine]) -> dict[str, Any]:
    oldest = min(alerts, key=lambda alert: alert["since"])
    machine = machine_of[oldest["node"]]
    reporters = {machine_of[node].name for alert in alerts for node in alert["reported_by"]}
    return {
        **{field: oldest[field] for field in ("name", "severity", "since")},
        "machine": machine.name,
        "nodes": [alert["node"] for alert in alerts],
        "summary": _summary(oldest, len(alerts), machine),
        "reported_by": sorted(reporters),
    }


def _summary(alert: _Row, affected: int, machine: Machine) -> str:
    """Return one worker's summary, and say how many have the alert."""
    summary: str = alert["summary"]
    workers = len(machine.workers)
    if workers <= 1:
        return summary
    if alert["name"] != "NodeDown":  # which begins with the node's name
        summary = f"{alert['node']}: {summary}"
    elif affected == workers:
        summary = machine.name + summary.removeprefix(alert["node"])
    return f"{summary} ({affected} of {workers} workers)"
