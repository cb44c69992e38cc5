"""The part of `cluster status` that says who still uses an accepted secret during a rotation."""

from collections import Counter
from collections.abc import Sequence
from typing import Any, Final

from dynacache.cli.command import Context
from dynacache.cli.members import ClusterView, Replies, Report, report_from_all
from dynacache.cli.output import plural
from dynacache.errors import PermissionDenied

_HOSTS_SHOWN: Final = 10


def rotation_of(context: Context, view: ClusterView, states: Replies) -> dict[str, Any] | None:
    """Add up the users of accepted secrets. Return None if no node has one, or the token may not ask."""
    rotating = [member for member in view.present if states.reports.get(member.node, {}).get("accepted_secrets")]
    if not rotating:
        return None
    try:
        reports = report_from_all(context, "rotation", members=rotating).reports
    except PermissionDenied:
        return None
    by_host = sum((Counter(report["connections_by_host"]) for report in reports.values()), Counter[str]())
    return {
        "connections": sum(report["connections"] for report in reports.values()),
        "connections_by_host": dict(by_host.most_common()),
        "recent_logins": sorted({host for report in reports.values() for host in report["recent_logins"]}),
        "not_counted": [member.node for member in view.present if member.node not in reports],
    }


def rotation_notes(rotation: Report | None) -> list[str]:
    """Describe the result of `rotation_of`."""
    if rotation is None:
        return []
    hosts = [f"{host} ({count})" for host, count in rotation["connections_by_host"].items()]
    count = plural(rotation["connections"], "connection")
    notes = [f"secret rotation: {count} with the secret of an `accept` line, which after step 2 is the old secret"]
    if hosts:
        notes.append(f"they come from {_listed(hosts)}")
    if rotation["recent_logins"]:
        notes.append(f"in the last 2 minutes, clients logged in with it from {_listed(rotation['recent_logins'])}")
    if rotation["not_counted"]:
        notes.append(f"connections to these members are not counted: {_listed(rotation['not_counted'])}")
    return notes


def _listed(names: Sequence[str]) -> str:
    more = f" and {len(names) - _HOSTS_SHOWN} more" if len(names) > _HOSTS_SHOWN else ""
    return ", ".join(names[:_HOSTS_SHOWN]) + more
