"""Decides from ``ready`` reports whether a rolling restart may go on to the next machine.

Each worker reports only on itself, and names its siblings. The command line and ``/readyz`` ask those too.

``/readyz?recovered=true`` is the same check for a Kubernetes startup probe. It ignores the disk. It also does not wait
for a minority that is down, if this node's disk or a live owner has each of its partitions.
"""

from collections.abc import Mapping, Sequence
from typing import Any

_Report = Mapping[str, Any]
_NAMES_SHOWN = 5


def why_incomplete(report: _Report, *, excuses_absent: bool = False) -> str | None:
    """Return what one node still waits for, or None.

    With ``excuses_absent``, a node does not wait for a minority that is down. It still fetches all that
    the live owners have.
    """
    if not report.get("ready"):
        return report.get("reason") or "the node is stopping"
    if report.get("stop_requested"):
        return "the node is about to stop"
    if peers := report.get("unreached_majority"):
        return (
            f"the node reaches under half of the ring, with no answer from {_some_of(peers)}; if they run, check the"
            " cluster secret, the certificates and the network"
        )
    is_excused = excuses_absent and "awaited_members" in report
    if not is_excused and (reason := _why_lacking_data(report)):
        return reason
    if not excuses_absent and (problem := report.get("disk_problem")):  # a restart would not cure it
        return f"the node's disk {problem}"
    if peers := report.get("not_reached_by"):
        return f"no connection yet from {_some_of(peers)} to the node's advertised address"
    if report.get("disk_problem"):  # it misses writes until the disk works
        return None
    return _why_lagging(report)


def _why_lagging(report: _Report) -> str | None:
    if peers := report.get("hidden_peers"):
        return f"the node cannot reach {_some_of(peers)}, which other nodes can, so it may be missing writes"
    if report.get("lagging"):
        return "the node is catching up on writes that it has missed"
    return None


def _some_of(names: Sequence[str]) -> str:
    more = f" and {len(names) - _NAMES_SHOWN} more" if len(names) > _NAMES_SHOWN else ""
    return ", ".join(names[:_NAMES_SHOWN]) + more


def _why_lacking_data(report: _Report) -> str | None:
    if warming := report.get("warming_partitions"):
        return f"{warming} partition{'' if warming == 1 else 's'} warming"
    if report.get("joining"):
        return "the node is joining the ring"
    if report.get("top_up_partitions"):
        return "the node is fetching values that were left out in a ring change"
    return report.get("strong_pending")


def why_siblings_incomplete(
    own: _Report, reports: Mapping[str, _Report], *, excuses_absent: bool = False
) -> str | None:
    """Return what the first incomplete sibling waits for, or None. ``reports`` has those that answered, by name."""
    for name in own.get("siblings", ()):
        if name not in reports:
            return f"worker {name} does not answer"
        if reason := why_incomplete(reports[name], excuses_absent=excuses_absent):
            return f"worker {name}: {reason}"
    return None
