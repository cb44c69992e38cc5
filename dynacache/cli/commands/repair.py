"""`dynacache repair`, `hints` and `handoff`: the three ways in which replicas catch up."""

from collections import Counter
from typing import Annotated

import attrs
from cyclopts import App, Parameter

from dynacache.cli.command import Context, cluster_command
from dynacache.cli.members import Replies, cluster_view, command_to_all, report_from_all
from dynacache.cli.options import (
    SIZE,
    Repeated,
    WaitOption,
)
from dynacache.cli.output import Result, Table, format_cell, plural
from dynacache.cli.progress import wait_for
from dynacache.common.formatting import format_bytes, format_duration
from dynacache.errors import (
    InvalidRequest,
    UnavailableError,
)

repair = App(name="repair")
hints = App(name="hints")
handoff = App(name="handoff")


@repair.command(name="start")
@cluster_command
def repair_start(
    context: Context,
    *,
    partition: Annotated[tuple[int, ...], Parameter(negative=(), show_default=False)] = (),
    wait: WaitOption = False,
) -> Result:
    """Compare and repair all replicas now.

    Exits with 4 if a node cannot be reached.

    Parameters
    ----------
    partition
        Repair only this partition; repeatable.
    """
    view = cluster_view(context)
    count = view.report.get("partition_count", 0)
    ranges = [range(factor * count, (factor + 1) * count) for factor in (0, *(view.report.get("other_factors") or ()))]
    for number in partition:
        if not any(number in valid for valid in ranges):
            expected = " or ".join(f"{valid.start} to {valid.stop - 1}" for valid in ranges)
            raise InvalidRequest(f"--partition: got {number}, expected {expected}")
    replies = command_to_all(context, "repair", {"partitions": list(partition)} if partition else {}, view.present)
    reached = [member for member in view.present if member.node in replies.reports]

    def poll() -> tuple[bool, str]:
        reports = report_from_all(context, "repair", members=reached).reports
        if not reports:
            raise UnavailableError("no node responded")
        peers = [peer for report in reports.values() for peer in report.get("peers", ())]
        left = sum(peer["requested_partitions"] for peer in peers if peer["node"] in replies.reports)
        return not left, f"repair: {plural(left, 'partition comparison')} left"

    if wait and reached:
        wait_for(poll, "the repair continues; see `dynacache repair status`")
    scope = "partition " + ", ".join(map(str, partition)) if partition else "all partitions"
    return _command_result(replies, f"{'compared' if wait else 'started comparing'} {scope}")


@repair.command(name="status")
@cluster_command
def repair_status(context: Context) -> Result:
    """Show the state of anti-entropy for each pair of nodes."""
    replies = report_from_all(context, "repair")
    rows = []
    notes = []
    for node, report in replies.reports.items():
        for peer in report.get("peers", ()):
            changed = "many" if peer["dirty_partitions"] < 0 else peer["dirty_partitions"]
            counts = (peer["shared_partitions"], changed, peer["settled_leaves"], peer["requested_partitions"])
            last = "-" if peer["last_ms_ago"] is None else f"{format_duration(peer['last_ms_ago'])} ago"
            due = f"in {format_duration(peer['due_in_ms'])}" if peer["due_in_ms"] else "now"
            rows.append((node, peer["node"], *counts, format_cell(peer["running"]), last, due))
        notes.append(f"{node}: oldest partition sync was {format_duration(report['oldest_sync_ms_ago'])} ago")
        if report.get("stale_partitions"):
            notes.append(f"{node}: {plural(report['stale_partitions'], 'stale partition')} catching up")
        if report.get("departing_partitions"):
            notes.append(f"{node}: {plural(report['departing_partitions'], 'partition')} to hand off")
    columns = ("node", "peer", "shared partitions", "changed", "settled leaves", "requested", "running", "last", "next")
    table = Table("anti-entropy", columns, tuple(rows), key_columns=2)
    narrow = table.without_usual({"settled leaves": 0, "requested": 0, "running": "no"})
    table = attrs.evolve(table, narrow=(narrow,))
    return Result({"nodes": replies.to_json()}, tables=(table,), notes=(*notes, *replies.error_notes()))


@hints.command(name="list")
@cluster_command
def hints_list(context: Context) -> Result:
    """Show the pending hints of each node, and totals of finished ones."""
    replies = report_from_all(context, "hints")
    rows = []
    ended = Counter(dict.fromkeys(("delivered", "offered", "superseded", "expired", "lost"), 0))
    for node, report in replies.reports.items():
        for row in report.get("targets", ()):
            replay = "target down" if row["next_replay_s"] is None else format_duration(1000 * row["next_replay_s"])
            age = format_duration(row["oldest_age_ms"])
            rows.append((node, row["target"], row["hints"], format_bytes(row["bytes"]), age, replay))
        ended.update(report.get("ended") or {})
    totals = "finished: " + ", ".join(f"{count} {reason}" for reason, count in ended.items())
    return Result(
        {"nodes": replies.to_json(), "ended": ended},
        tables=(
            Table(
                "pending hints",
                ("node", "target", "hints", "size", "oldest", "next replay"),
                tuple(rows),
                key_columns=2,
            ),
        ),
        notes=(totals, *replies.error_notes()),
    )


@handoff.command(name="status")
@cluster_command
def handoff_status(context: Context) -> Result:
    """Show the progress of state transfer on each node."""
    replies = report_from_all(context, "handoff")
    rows = tuple(
        (
            node,
            report["partitions_left"],
            report["partitions_done"],
            format_bytes(report["bytes_in"]),
            format_bytes(report["bytes_out"]),
            "-" if report.get("left_s") is None else format_duration(1000 * report["left_s"]),
            f"{format_bytes(report['limit_bytes_per_s'])}/s",
            ", ".join(f"{name} ({count})" for name, count in (report.get("waiting_for") or {}).items()) or "-",
        )
        for node, report in replies.reports.items()
    )
    columns = ("node", "partitions left", "done", "received", "sent", "time left", "limit", "waiting for")
    return Result(
        {"nodes": replies.to_json()}, tables=(Table("state transfer", columns, rows),), notes=replies.error_notes()
    )


@handoff.command(name="limit")
@cluster_command
def handoff_limit(context: Context, bytes_per_s: Annotated[int, SIZE], *, node: Repeated = ()) -> Result:
    """Limit the state transfer rate until the nodes restart.

    Exits with 4 if a node cannot be reached.

    Parameters
    ----------
    bytes_per_s
        Bytes per second, or a size such as 8MiB.
    node
        Limit only this node; repeatable.
    """
    view = cluster_view(context)
    members = [member for name in node for member in view.select(name, "handoff limit")] or view.present
    replies = command_to_all(context, "handoff_limit", {"bytes_per_s": bytes_per_s}, members)
    return _command_result(replies, f"transfers limited to {format_bytes(bytes_per_s)}/s until restart")


def _command_result(replies: Replies, outcome: str) -> Result:
    return Result(
        {"reached": list(replies.reports), "missed": replies.errors},
        text="\n".join(f"{node}: {outcome}" for node in replies.reports),
        error="; ".join(f"failed on {node}: {error}" for node, error in replies.errors.items()),
        exit_code=UnavailableError.exit_code if replies.errors else 0,
    )
