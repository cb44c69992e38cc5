"""Warns when a membership change gives nodes more data than they have room for.

A state transfer never evicts: a full node leaves out what it receives. That is normal for a full cache, so the change
goes ahead. The command prints an estimate before it, and with ``--wait`` what the nodes have left out.
"""

import contextlib
import functools
import sys
from collections import Counter
from collections.abc import Callable, Mapping
from typing import Any

import attrs

from dynacache.cli.command import Context
from dynacache.cli.members import cluster_view, report_from_all
from dynacache.cli.output import Result
from dynacache.cluster.placement.plan import Change, ChangeKind, Plan, plan
from dynacache.cluster.placement.table import MemberTable
from dynacache.errors import DynacacheError
from dynacache.storage.memory.admission import ADMIT_SHARE

__all__ = ["checks_room", "room_warnings"]

_Command = Callable[..., Result]
_ENTRY_BYTES = 50
"""About what an entry takes in tables and eviction queues."""


def room_warnings(context: Context, found: Plan) -> list[str]:
    """Return a warning if nodes lack room for the partitions that they gain."""
    nodes, held = (report_from_all(context, topic).reports for topic in ("node", "namespaces"))
    partitions = sum((share.before_by_factor for share in found.shares if share.node_id in held), Counter[int]())
    entries, sizes = Counter[int](), Counter[int]()
    for row in (row for report in held.values() for row in report["namespaces"] if row["settings"]["mode"] != "strong"):
        factor = row["settings"]["replication_factor"] if row["settings"]["replication_factor"] in partitions else 0
        entries[factor] += row["entries"]
        sizes[factor] += row["bytes"] + _ENTRY_BYTES * row["entries"]
    lacking = {}
    for share in found.shares:
        parts = {factor: share.gained_by_factor[factor] / count for factor, count in partitions.items()}
        count, size_bytes = (sum(total[factor] * part for factor, part in parts.items()) for total in (entries, sizes))
        if size_bytes and (own := nodes.get(share.node_id)):
            room_bytes = max(0, ADMIT_SHARE * own["limit_bytes"] - own["used_bytes"])
            lacking[share.node_id] = round(count * (1 - room_bytes / size_bytes))
    return _warning("nodes lack memory for the entries that they gain, and will leave out about", lacking)


def checks_room(kind: ChangeKind) -> Callable[[_Command], _Command]:
    """Add the warnings to a command that takes nodes and ``wait``."""

    def decorate(function: _Command) -> _Command:
        @functools.wraps(function)
        def command(context: Context, node: str, *others: str, **options: Any) -> Result:
            warnings, before = [], {}
            with contextlib.suppress(DynacacheError):  # the command itself says what is wrong
                table = MemberTable.from_wire(context.client.report("table", address=context.connection.view)["table"])
                names = map(cluster_view(context).name_of, (node, *others))
                found = plan(table, [Change(kind, name) for name in names])
                warnings = _printed(room_warnings(context, found))
                before = _left_out(context) if options.get("wait") else {}
            result = function(context, node, *others, **options)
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
