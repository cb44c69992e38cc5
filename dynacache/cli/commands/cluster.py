"""`dynacache cluster`: inspect the membership and plan changes. ``ring`` has the commands that make them."""

from collections.abc import Sequence
from typing import Any

import attrs
from cyclopts import App

from dynacache.cli.command import Context, cluster_command, key_command
from dynacache.cli.commands import ring, status
from dynacache.cli.members import Report, cluster_view, report_from_all
from dynacache.cli.options import (
    Repeated,
)
from dynacache.cli.output import Result, Table, format_cell, plural
from dynacache.cli.room import planned_changes, room_warnings
from dynacache.common.formatting import format_bytes
from dynacache.common.parsing import format_address
from dynacache.common.placement.identity import location, shortened, split_location
from dynacache.common.placement.table import MemberTable
from dynacache.core.placement import plan as planner
from dynacache.core.placement.plan import ChangeKind, Plan, PlannedChange
from dynacache.errors import (
    InvalidOption,
)

_MEMBER_COLUMNS = ("node", "address", "place", "zone", "machine", "weight", "removal", "generation", "version")
_WORKERS_LIMIT = 256
_REMOVALS = ("no", "condemned", "removing", "removed")

app = App(name="cluster")
for _command in (status.status, ring.join, ring.leave, ring.drain, ring.remove):
    app.command(_command)


@app.command
@cluster_command
def members(context: Context) -> Result:
    """Show the member table, including nodes that left or were removed."""
    report: Report = context.client.report("table", address=context.connection.view)
    table = MemberTable.from_wire(report["table"])
    entries = [
        {
            "node": entry.node_id,
            "address": format_address(entry.host, entry.port),
            "place": entry.state.name.lower(),
            **dict(zip(("zone", "machine"), split_location(entry.zone), strict=True)),
            "weight": entry.weight,
            "removal": _REMOVALS[entry.removal],
            "generation": f"{entry.generation:x}",
            "version": entry.version,
        }
        for entry in table.entries.values()
    ]
    rows = tuple(tuple(format_cell(entry[column]) for column in _MEMBER_COLUMNS) for entry in entries)
    title = f"cluster {table.cluster_id.hex()}, member table of {report.get('node', '-')}, digest {table.digest:x}"
    record = {"node": report.get("node"), "cluster": table.cluster_id.hex(), "digest": f"{table.digest:x}"}
    full = Table(title, status.headers(_MEMBER_COLUMNS), rows)
    narrow = full.without_usual({"weight": 1, "removal": "no"})
    return Result({**record, "members": entries}, tables=(attrs.evolve(full, narrow=(narrow,)),))


@app.command
@key_command
def owners(context: Context, key: str) -> Result:
    """Show a key's partition, its replicas and its fallback nodes."""
    report: Report = context.client.owners(key)
    named = [(node, "owner") for node in report.get("owners", ())]
    named += [(node, "fallback") for node in report.get("fallbacks", ())]
    title = f"{key}: partition {report.get('partition', '-')}"
    return Result({"key": key, **report}, tables=(Table(title, ("node", "role"), tuple(named)),))


@app.command
@cluster_command
def plan(
    context: Context,
    *,
    join: Repeated = (),
    leave: Repeated = (),
    remove: Repeated = (),
    zone: str = "",
    weight: int = 1,
    workers: int | None = None,
) -> Result:
    """Preview how much data a membership change would move.

    Changes nothing. Sizes are estimated from the mean size of a partition.

    Parameters
    ----------
    join
        A machine or node to add; repeatable.
    leave
        A machine or node to decommission; repeatable.
    remove
        A dead machine or node to remove; repeatable.
    zone
        Zone of joining nodes that are not running yet.
    weight
        Weight of joining nodes that are not running yet.
    workers
        Number of workers of joining machines that are not running yet.
    """
    if not (join or leave or remove):
        raise InvalidOption("cluster plan: expected --join, --leave or --remove")
    view = cluster_view(context)
    changes: list[PlannedChange] = []
    for kind, names in ((ChangeKind.JOIN, join), (ChangeKind.LEAVE, leave), (ChangeKind.REMOVE, remove)):
        for name in names:
            is_future = kind is ChangeKind.JOIN and not view.find(name)
            changes += _future_joins(name, zone, weight, workers) if is_future else planned_changes(view, kind, name)
    table = MemberTable.from_wire(context.client.report("table", address=context.connection.view)["table"])
    found = planner.plan(table, changes)
    reports = report_from_all(context, "node", members=view.present).reports
    owners = [report for report in reports.values() if report.get("owned_partitions")]
    replicas = sum(report["owned_partitions"] for report in owners)
    record = _plan_record(found, changes, sum(each["entries_bytes"] for each in owners) / replicas if owners else None)
    rows = tuple(
        (
            *(share[name] for name in ("node", "before", "after", "gained", "lost")),
            *("-" if share[name] is None else format_bytes(share[name]) for name in ("bytes_in", "bytes_out")),
        )
        for share in record["nodes"]
    )
    title = "plan (dry run): " + ", ".join(f"{change.kind.value} {change.node_id}" for change in changes)
    columns = ("node", "partitions before", "after", "gained", "lost", "data in", "data out")
    record["warnings"] = room_warnings(context, found)
    notes = (*_plan_notes(found, record["moved_bytes"]), *record["warnings"])
    return Result(record, tables=(Table(title, columns, rows),), notes=notes)


def _future_joins(name: str, zone: str, weight: int, workers: int | None) -> list[PlannedChange]:
    """Return the joins of what `serve` would start with these options."""
    if workers is None:
        return [PlannedChange(ChangeKind.JOIN, name, zone, weight)]
    if not 1 <= workers <= _WORKERS_LIMIT:
        raise InvalidOption(f"--workers: got {workers}, expected a number between 1 and {_WORKERS_LIMIT}")
    names = [shortened(f"{name}-w{index}") for index in range(workers)]
    return [PlannedChange(ChangeKind.JOIN, each, location(zone, name), weight) for each in names]


def _plan_record(found: Plan, changes: Sequence[PlannedChange], replica_bytes: float | None) -> dict[str, Any]:
    def estimated(replicas: float) -> int | None:
        return None if replica_bytes is None else round(replicas * replica_bytes)

    return {
        "changes": [{"change": change.kind.value, "node": change.node_id} for change in changes],
        "nodes": [
            {
                "node": share.node_id,
                "before": share.before,
                "after": share.after,
                "gained": share.gained,
                "lost": share.lost,
                "bytes_in": estimated(share.gained),
                "bytes_out": estimated(share.lost),
            }
            for share in found.shares
        ],
        "moved_copies": found.moved_copies,
        "all_copies": found.all_copies,
        "moved_share": found.moved_share,
        "ideal_moved_copies": found.ideal_moved_copies,
        "moved_over_ideal": found.moved_over_ideal,
        "moved_bytes": estimated(found.moved_copies),
        "most_owners_changed": found.most_owners_changed,
        "balance_before": found.balance_before.max_over_mean,
        "balance_after": found.balance_after.max_over_mean,
        "zone_violations_before": found.zone_violations_before,
        "zone_violations_after": found.zone_violations_after,
        "partition_warning": found.partition_warning,
        "capacity_warning": found.capacity_warning,
    }


def _plan_notes(found: Plan, moved_bytes: int | None) -> tuple[str, ...]:
    size = "size unknown" if moved_bytes is None else f"about {format_bytes(moved_bytes)}"
    notes = [f"moves {found.moved_copies} of {found.all_copies} partition replicas ({found.moved_share:.1%}), {size}"]
    if found.capacity_warning:
        notes.append(found.capacity_warning)
    elif found.ideal_moved_copies:
        notes.append(f"this is {found.moved_over_ideal:.2f} times the ideal of {found.ideal_moved_copies:.0f}")
    before = found.balance_before.max_over_mean
    after = found.balance_after.max_over_mean
    violations = f"{found.zone_violations_before} before, {found.zone_violations_after} after"
    notes += [
        f"at most {plural(found.most_owners_changed, 'replica')} of any partition will move",
        f"fullest node relative to the weighted mean: {before:.2f} before, {after:.2f} after",
        f"partitions with too many replicas in one zone: {violations}",
    ]
    if found.most_owners_changed > 1:
        notes.append("the changes run one at a time")
    if found.all_copies < sum(share.before for share in found.shares):
        notes.append("too few nodes remain for the replication factor, so there will be fewer replicas")
    if found.partition_warning:
        notes.append(found.partition_warning)
    return tuple(notes)
