"""Checks whether a membership change gives nodes more data than they have room for.

A full node leaves out the evictable entries that it receives. That is normal for a full cache, so the change goes
ahead. The command prints an estimate before it, and with ``--wait`` what the nodes have left out.

A join or leave cannot finish until all ``noeviction`` entries have moved, so it is refused if they will not fit.
"""

import contextlib
import functools
import sys
from collections import Counter
from collections.abc import Callable, Mapping
from typing import Any

import attrs

from dynacache.cli.command import Context
from dynacache.cli.members import ClusterView, cluster_view, report_from_all
from dynacache.cli.output import Result
from dynacache.common.formatting import format_bytes
from dynacache.common.placement.table import MemberTable
from dynacache.core.placement.plan import ChangeKind, Plan, PlannedChange, plan
from dynacache.errors import DynacacheError, OutOfMemory

MAKE_ROOM = "add memory or nodes, delete keys, or give their namespace an eviction policy"

_Command = Callable[..., Result]
_ENTRY_BYTES = 50
"""About what an entry takes in tables and eviction queues."""


def planned_changes(view: ClusterView, kind: ChangeKind, name: str) -> list[PlannedChange]:
    """Return the change of a node, or those of a machine's workers that have yet to begin theirs."""
    members = view.find(name)
    before = "outside" if kind is ChangeKind.JOIN else "normal"
    pending = [member for member in members if member.ring_state == before]
    names = [member.node for member in pending or members]
    return [PlannedChange(kind, each) for each in names or [name]]  # the planner says what is wrong with the others


def room_warnings(context: Context, found: Plan) -> list[str]:
    """Return warnings if nodes lack room for the partitions that they gain."""
    warnings, refusal = _estimate(context, found)
    return [*warnings, f"{refusal}; a join or leave will be refused"] if refusal else warnings


def watch_blocked(context: Context) -> Callable[[], str]:
    """Return a function that names the nodes whose state transfer has since had to wait for memory."""
    before = _counts(context, "blocked")
    return lambda: ", ".join(node for node, count in _growth(context, "blocked", before).items() if count > 0)


def _estimate(context: Context, found: Plan) -> tuple[list[str], str | None]:
    """Return the warning about entries that will be left out, and the one about ``noeviction`` entries."""
    nodes, held = (report_from_all(context, topic).reports for topic in ("node", "namespaces"))
    known = [share for share in found.shares if share.node_id in held and share.node_id in nodes]
    sources = [share for share in known if share.lost] or known
    partitions = sum((share.before_by_factor for share in sources), Counter[int]())
    entries = Counter[int]()
    sizes = Counter[int]()
    kept = Counter[int]()
    for share in sources:
        for row in held[share.node_id]["namespaces"]:
            settings = row["settings"]
            size_bytes = row["bytes"] + _ENTRY_BYTES * row["entries"]
            factor = settings["replication_factor"] if settings["replication_factor"] in partitions else 0
            if settings["mode"] != "strong":
                entries[factor] += row["entries"]
                sizes[factor] += size_bytes
                if (settings["eviction"] or nodes[share.node_id].get("eviction")) == "noeviction":
                    kept[factor] += size_bytes
    lacking = {}
    short = []
    for share in known:
        own = nodes[share.node_id]
        parts = {factor: share.gained_by_factor[factor] / count for factor, count in partitions.items()}
        count, size_bytes, kept_bytes = (
            sum(total[factor] * part for factor, part in parts.items()) for total in (entries, sizes, kept)
        )
        room_bytes = max(0, own["limit_bytes"] - own["used_bytes"])
        if (short_bytes := kept_bytes - own.get("noeviction_room_bytes", room_bytes)) > 0:
            short.append(f"{format_bytes(round(short_bytes))} on {share.node_id}")
        if size_bytes:
            lacking[share.node_id] = round(count * (1 - max(room_bytes, kept_bytes) / size_bytes))
    warnings = _warning("nodes lack memory for the entries that they gain, and will leave out about", lacking)
    return warnings, f"noeviction entries exceed the free memory by about {', '.join(short)}" if short else None


def checks_room(kind: ChangeKind) -> Callable[[_Command], _Command]:
    """Add the checks to a command that takes nodes and ``wait``."""

    def decorate(function: _Command) -> _Command:
        @functools.wraps(function)
        def command(context: Context, node: str, *others: str, **options: Any) -> Result:
            warnings = list[str]()
            refusal = None
            before = {}
            with contextlib.suppress(DynacacheError):  # the command itself says what is wrong
                table = MemberTable.from_wire(context.client.report("table", address=context.connection.view)["table"])
                view = cluster_view(context)
                found = plan(table, [each for name in (node, *others) for each in planned_changes(view, kind, name)])
                warnings, refusal = _estimate(context, found)
                before = _counts(context, "no_room") if options.get("wait") else {}
            if refusal and kind is not ChangeKind.REMOVE:
                raise OutOfMemory(f"{kind.value}: {refusal}, so nothing was changed; {MAKE_ROOM}")
            warnings = _printed([*warnings, f"{refusal}; those keys lose a replica"] if refusal else warnings)
            result = function(context, node, *others, **options)
            with contextlib.suppress(DynacacheError):
                grown = _growth(context, "no_room", before) if before else {}
                warnings += _printed(
                    _warning("nodes lacked memory for the entries that they gained, and left out", grown)
                )
            return attrs.evolve(result, record={**result.record, "warnings": warnings})

        return command

    return decorate


def _counts(context: Context, name: str) -> dict[str, int]:
    reports = report_from_all(context, "handoff", members=cluster_view(context, any_node=True).present).reports
    return {node: report.get(name, 0) for node, report in reports.items()}


def _growth(context: Context, name: str, before: dict[str, int]) -> dict[str, int]:
    """A node that did not answer before counts from its first answer, which is added to ``before``."""
    return {node: count - before.setdefault(node, count) for node, count in _counts(context, name).items()}


def _warning(text: str, counts: Mapping[str, int]) -> list[str]:
    parts = [f"{count} on {node}" for node, count in sorted(counts.items()) if count > 0]
    return [f"{text} {', '.join(parts)}; those keys lose a replica, or miss if it was their last"] if parts else []


def _printed(warnings: list[str]) -> list[str]:
    for each in warnings:
        print(f"warning: {each}", file=sys.stderr, flush=True)
    return warnings
