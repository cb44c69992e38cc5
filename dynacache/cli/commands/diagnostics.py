"""Health checks and cluster-wide statistics: `ping`, `ready`, `alerts` and `hot`.

Each request is counted on one node only, so the sums over all nodes are the totals of the cluster.
"""

import time

from dynacache.cli.command import Context, cluster_command
from dynacache.cli.labels import in_namespace, split_qualified
from dynacache.cli.members import ClusterView, Report, cluster_view, report_from_all
from dynacache.cli.options import Flag, check_minimum
from dynacache.cli.output import EXIT_NOT_FOUND, Result, Table, format_key, plural
from dynacache.core.observability.machines import alerts_by_machine, machines_of
from dynacache.core.observability.restart_gate import why_incomplete, why_siblings_incomplete
from dynacache.errors import (
    NotReady,
)


@cluster_command
def ping(context: Context) -> Result:
    """Check that the cluster responds.

    Prints PONG, or exits with 4 if no node can be reached.
    """
    client = context.client
    started = time.perf_counter()
    client.ping()
    return Result({"ok": True, "round_trip_ms": round((time.perf_counter() - started) * 1000, 3)}, text="PONG")


@cluster_command
def ready(context: Context, *, complete: Flag = False, single_worker: Flag = False) -> Result:
    """Check that a node is ready to serve requests.

    Checks the first node of --server, and exits with 4 if it is not ready.

    Parameters
    ----------
    complete
        The gate of a rolling restart. Require that every worker of the node's machine is ready, has all its data and
        is reached by its live peers.
    single_worker
        With --complete, leave out the other workers of the machine.
    """
    client = context.client
    try:
        report: Report = client.report("ready", address=context.connection.addresses[0])
    except NotReady as error:
        return _not_ready(str(error), {"ready": False})
    if not report.get("ready"):
        return _not_ready(report.get("reason") or "the node is stopping", report)
    if complete and (reason := why_incomplete(report)):
        return _not_ready(reason, report)
    if complete and not single_worker and (reason := _check_siblings(context, report)):
        return _not_ready(reason, report)
    return Result(report, text=f"ready, {plural(report.get('warming_partitions', 0), 'partition')} warming")


def _check_siblings(context: Context, own: Report) -> str | None:
    if "siblings" not in own:
        return None
    view = ClusterView.of(context.client.report("status", address=context.connection.addresses[0]))
    siblings = [member for member in view.present if member.node in own["siblings"]]
    return why_siblings_incomplete(own, report_from_all(context, "ready", members=siblings).reports)


@cluster_command
def alerts(context: Context) -> Result:
    """Show the alerts that are active in the cluster, once for each machine.

    Exits with 3 if there are any. Otherwise exits with 4 if a running member could not be checked.
    """
    from dynacache.core.observability.alerts import merge_alerts

    members = cluster_view(context).present
    replies = report_from_all(context, "alerts", members=members)
    active = merge_alerts({node: report["alerts"] for node, report in replies.reports.items()})
    combined = alerts_by_machine(active, machines_of(member.row for member in members))
    record = {"alerts": active, "machine_alerts": combined, "unanswered": replies.errors}
    notes = replies.error_notes()
    if active:
        columns = ("name", "severity", "machine", "since", "summary")
        rows = tuple((*(alert[name] for name in columns), _reporters(alert["reported_by"])) for alert in combined)
        table = Table("", (*columns, "reported by"), rows)
        return Result(record, tables=(table,), notes=notes, exit_code=EXIT_NOT_FOUND)
    unchecked = [member for member in members if member.node in replies.errors and not member.is_down]
    if unchecked:
        error = f"{plural(len(unchecked), 'member')} could not be checked"
        return Result(record, notes=notes, error=error, exit_code=NotReady.exit_code)
    return Result(record, text="no active alerts", notes=notes)


@cluster_command
def hot(context: Context, *, count: int = 20) -> Result:
    """Show the most frequently read keys.

    A newly hot key shows about half its rate after ten seconds.

    Parameters
    ----------
    count
        Number of keys to show.
    """
    check_minimum("--count", count, 1)
    replies = report_from_all(context, "hot")
    totals: dict[bytes, tuple[float, float, int]] = {}
    for report in replies.reports.values():
        for key, reads_per_s, error_per_s in report.get("keys", ()):
            rate, error, nodes = totals.get(key, (0.0, 0.0, 0))
            totals[key] = rate + reads_per_s, error + error_per_s, nodes + 1
    hottest = sorted(totals.items(), key=lambda item: (-item[1][0], item[0]))[:count]
    keys = [
        split_qualified("key", key) | {"reads_per_s": rate, "error_per_s": error} for key, (rate, error, _) in hottest
    ]
    rows = tuple(
        (_label(key), f"{rate:.1f}", f"{max(rate - error, 0):.1f}", nodes) for key, (rate, error, nodes) in hottest
    )
    title = "hot keys, estimated from 1 in 16 reads and weighted towards recent reads"
    return Result(
        {"keys": keys, "unanswered": replies.errors},
        tables=(Table(title, ("key", "reads/s (max)", "reads/s (min)", "nodes"), rows),),
        notes=(*(() if rows else ("no reads were sampled recently",)), *replies.error_notes()),
    )


def _reporters(machines: list[str]) -> str:
    return ", ".join(machines) if len(machines) <= 3 else plural(len(machines), "machine")


def _not_ready(reason: str, report: Report) -> Result:
    return Result({**report, "reason": reason}, error=f"not ready: {reason}", exit_code=NotReady.exit_code)


def _label(qualified: bytes) -> str:
    key, namespace = split_qualified("key", qualified).values()
    return in_namespace(namespace, format_key(key))
