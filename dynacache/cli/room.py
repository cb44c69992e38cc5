"""Warns when a membership change gives nodes more data than they have room for.

A state transfer never evicts: a full node leaves out what it receives. That is normal for a full cache, so the change
goes ahead. The command prints an estimate before it, and with ``--wait`` what the nodes have left out.
"""

import contextlib
import functools
import sys
from collections.abc import Callable, Mapping
from typing import Any

import attrs

from dynacache.cli.command import Context
from dynacache.cli.members import Report, cluster_view, report_from_all
from dynacache.cli.output import Result
from dynacache.cluster.placement.plan import Change, ChangeKind, Plan, plan
from dynacache.cluster.placement.table import MemberTable
from dynacache.errors import DynacacheError
from dynacache.storage.memory.admission import ADMIT_SHARE

__all__ = ["checks_room", "room_warnings"]

_Command = Callable[..., Result]


def room_warnings(found: Plan, reports: Mapping[str, Report]) -> list[str]:
    """Return a warning if nodes lack room for the partitions that they gain. ``reports`` are their ``node`` reports."""
    owners = [report for report in reports.values() if report.get("owned_partitions") and report.get("entries")]
    if not owners:
        return []
    entries = sum(report["entries"] for report in owners)
    entry_bytes = sum(report["used_bytes"] for report in owners) / entries
    partition_entries = entries / sum(report["owned_partitions"] for report in owners)
    lacking = {}
    for share in found.shares:
        if own := reports.get(share.node_id):
            room = max(0, ADMIT_SHARE * own["limit_bytes"] - own["used_bytes"]) / entry_bytes
            lacking[share.node_id] = round(share.gained * partition_entries - room)
    return _warning("nodes lack memory for the entries that they gain, and will leave out about", lacking)


def checks_room(kind: ChangeKind) -> Callable[[_Command], _Command]:
    """Add the warnings to a command that takes a node and ``wait``."""

    def decorate(function: _Command) -> _Command:
        @functools.wraps(function)
        def command(context: Context, node: str, **options: Any) -> Result:
            warnings, before = [], {}
            with contextlib.suppress(DynacacheError):  # the command itself says what is wrong
                table = MemberTable.from_wire(context.client.report("table", address=context.connection.view)["table"])
                found = plan(table, [Change(kind, cluster_view(context).name_of(node))])
                warnings = _printed(room_warnings(found, report_from_all(context, "node").reports))
                before = _left_out(context) if options.get("wait") else {}
            result = function(context, node, **options)
            with contextlib.suppress(DynacacheError):
                after = _left_out(context) if before else {}
                grown = {name: count - before.get(name, count) for name, count in after.items()}
                warnings += _printed(
                    _warning("nodes lacked memory for the entries that they gained, and left out", grown)
                )
            return attrs.evolve(result, record={**result.record, "warnings": warnings})

        return command

    return decorate


def _left_out(context: Context) -> dict[str, int]:
    view = cluster_view(context, any_node=True)
    reports = report_from_all(context, "handoff", members=view.present).reports
    return {node: report.get("no_room", 0) for node, report in reports.items()}


def _warning(text: str, counts: Mapping[str, int]) -> list[str]:
    parts = [f"{count} on {node}" for node, count in sorted(counts.items()) if count > 0]
    return [f"{text} {', '.join(parts)}; those keys lose a replica, or miss if it was their last"] if parts else []


def _printed(warnings: list[str]) -> list[str]:
    for each in warnings:
        print(f"warning: {each}", file=sys.stderr, flush=True)
    return warnings
