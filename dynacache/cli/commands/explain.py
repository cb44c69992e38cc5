"""`dynacache explain`: combine what every node knows about one key."""

from collections.abc import Mapping
from typing import Any

from dynacache.cli.command import Context, key_command
from dynacache.cli.members import Report, report_from_all
from dynacache.cli.options import encode_key
from dynacache.cli.output import Result, Table, format_duration, format_timestamp, plural
from dynacache.errors import UnavailableError

__all__ = ["explain"]

_COLUMNS = (
    "node",
    "role",
    "stored",
    "version vector",
    "written (UTC)",
    "expires",
    "partition",
    "last sync",
    "hints held by",
)
_INCARNATION_CHARACTERS = 6
_NEVER_WRITTEN = "never written"
_NOTHING_KNOWN = ("", _NEVER_WRITTEN, "never or long ago")


@key_command
def explain(context: Context, key: str) -> Result:
    """Show what each node stores for a key, and why it last missed.

    Shows replicas, version vectors, expiry and pending hints, but not the value. In a version vector, `n1:3` stands
    for three writes coordinated by n1; a process that has since exited appears as a hexadecimal id. Exits with 4 if no
    replica responds.
    """
    from dynacache.cluster.placement.table import MemberTable
    from dynacache.namespaces.names import qualify

    placement: Report = context.client.owners(key)
    table = MemberTable.from_wire(context.client.report("table", address=context.connection.view)["table"])
    names = {f"{entry.generation:x}": entry.node_id for entry in table.entries.values()}
    replies = report_from_all(context, "explain", qualify(context.namespace, encode_key(key)))
    reports = replies.reports
    write_owners = [node for report in reports.values() for node in report.get("write_owners", ())]
    owners = list(dict.fromkeys([*placement.get("owners", ()), *write_owners]))
    order = list(dict.fromkeys([*owners, *placement.get("fallbacks", ()), *reports, *replies.errors]))
    hints = [{"holder": node, **hint} for node, report in reports.items() for hint in report.get("hints", ())]
    rows = []
    for position, node in enumerate(order):
        report, pending = reports.get(node, {}), [hint for hint in hints if hint["target"] == node]
        role = report.get("role", "owner" if node in owners else "not an owner")
        if role == "not an owner":
            role = f"fallback {position - len(owners) + 1}"
        if node in owners or pending or _has_trace(report):
            cells = _cells(report, names) if report else (replies.errors.get(node, "no longer a member"), *"-----")
            holders = ", ".join(f"{hint['holder']} ({format_duration(hint['age_ms'])})" for hint in pending)
            rows.append((node, role, *cells, holders or "-"))
    miss, verdict = _last_miss(reports), _verdict(owners, reports)
    record = {
        "key": key,
        "partition": placement.get("partition"),
        "owners": owners,
        "fallbacks": order[len(owners) :],
        "nodes": replies.to_json(),
        "hints": hints,
        "last_miss": miss,
        "verdict": verdict,
    }
    notes = [f"{plural(len(order) - len(rows), 'other node')} reported nothing"] if len(order) > len(rows) else []
    notes += [
        f"{hint['holder']} holds a hint for {hint['target']}, {format_duration(hint['age_ms'])} old"
        f" ({'counted' if hint['counted'] else 'not counted'} towards the write quorum)"
        for hint in hints
    ]
    title = f"{key}: partition {placement.get('partition', '-')}, preference list {', '.join(order)}"
    available = any(node in reports for node in owners)
    return Result(
        record,
        tables=(Table(title, _COLUMNS, tuple(rows)),),
        notes=(*notes, verdict, _miss_line(miss)),
        error="" if available else "no replica responded",
        exit_code=0 if available else UnavailableError.exit_code,
    )


def _has_trace(report: Report) -> bool:
    copy = report.get("copy") or {}
    traces = (copy.get("held"), copy.get("evicted"), copy.get("deleted_before_ms"), _gone(copy), report.get("hints"))
    return any(traces)


def _cells(report: Report, names: Mapping[str, str]) -> tuple[str, ...]:
    copy: Report = report.get("copy") or {}
    record: Report = copy.get("record") or {}
    at_ms = report.get("at_ms", 0)
    expire_ms = record.get("expire_ms") or 0
    expires = "never" if record.get("found") and not expire_ms else "-"
    if expire_ms:
        expires = (
            f"in {format_duration(expire_ms - at_ms)}"
            if expire_ms > at_ms
            else f"{format_duration(at_ms - expire_ms)} ago"
        )
    owned = report.get("role") != "not an owner"
    synced_ms = (report.get("last_sync_ms") or 0) if owned else 0
    return (
        _copy(copy, at_ms),
        _clock(record.get("context") or {}, names),
        format_timestamp(record.get("updated_ms", 0)),
        expires,
        _state(report) if owned else "-",
        f"{format_duration(max(0, at_ms - synced_ms))} ago" if synced_ms else "-",
    )


def _copy(copy: Report, at_ms: int) -> str:
    """Describe what one node stores."""
    record = copy.get("record")
    if record is None:
        if copy.get("evicted"):
            return f"evicted (version written {format_timestamp(copy['evicted_version_ms'])})"
        if copy.get("deleted_before_ms"):
            return f"none (deleted, before {format_timestamp(copy['deleted_before_ms'])})"
        return f"none ({_gone(copy)})" if _gone(copy) else "none"
    if record.get("tombstone_age_ms") is not None:
        return f"tombstone, {format_duration(record['tombstone_age_ms'])} old"
    versions = record.get("versions") or []
    kinds = [each["kind"] for each in versions if each["kind"] != "tombstone"]
    if not record.get("found"):
        return "expired" if record.get("expire_ms") and record["expire_ms"] <= at_ms else "no live value"
    size = sum(each.get("payload_bytes", 0) for each in versions)
    if len(kinds) > 1 and "counter" not in kinds:
        return f"{len(kinds)} concurrent versions, {size} bytes"
    if record.get("members"):
        return f"{kinds[0]} of {record['members']}, {record['bytes']} bytes"
    return f"{kinds[0] if kinds else 'value'}, {size} bytes"


def _gone(copy: Report) -> str:
    """Return why the key is no longer stored, if the node remembers."""
    reason = str(copy.get("gone") or "").replace("_", " ")
    return "" if reason in _NOTHING_KNOWN else reason


def _clock(context: Mapping[str, int], names: Mapping[str, str]) -> str:
    """Format a version vector with node names. Several actors of one process are distinguished by their base."""
    parts = []
    incarnations = [actor.partition(".")[0] for actor in context]
    for actor, n in context.items():
        incarnation, _, base = actor.partition(".")
        name = names.get(incarnation, incarnation[:_INCARNATION_CHARACTERS])
        parts.append(f"{name}{f'/{base}' if incarnations.count(incarnation) > 1 else ''}:{n}")
    return " ".join(parts) or "-"


def _state(report: Report) -> str:
    """Describe the state of the key's partition on one node."""
    found = [name for name in ("warming", "stale") if report.get(name)]
    if report.get("repair_pending"):
        found.append("repair pending")
    if report.get("clock") not in ("safe", None):
        found.append("clock unreliable")
    return ", ".join(found) or "complete"


def _last_miss(reports: Mapping[str, Report]) -> dict[str, Any] | None:
    """Return the most recent miss that any node coordinated."""
    found = [
        {"coordinator": node, **report["last_miss"]} for node, report in reports.items() if report.get("last_miss")
    ]
    return max(found, key=lambda miss: int(miss["at_ms"]), default=None)


def _miss_line(miss: Report | None) -> str:
    if miss is None:
        return "last miss: none remembered"
    answers = ", ".join(f"{node} {answer}" for node, answer in (miss.get("answers") or {}).items())
    reason = str(miss["reason"]).replace("_", " ")
    return (
        f"last miss: {format_timestamp(miss['at_ms'])} via {miss['coordinator']} at level {miss['level']}: {reason}"
        f" ({answers or 'no replica was contacted'})"
    )


def _verdict(owners: list[str], reports: Mapping[str, Report]) -> str:
    """Summarise what a read of these replicas would find."""
    copies = {node: reports[node].get("copy") or {} for node in owners if node in reports}
    records = {node: copy["record"] for node, copy in copies.items() if copy.get("record")}
    found = [node for node, record in records.items() if record.get("found")]
    away = [node for node in owners if node not in reports]
    incomplete = [
        node for node in owners if node in reports and (reports[node].get("warming") or reports[node].get("stale"))
    ]
    doubts = ([f"{', '.join(away)} did not respond"] if away else []) + (
        [f"{', '.join(incomplete)} incomplete"] if incomplete else []
    )
    tail = f" ({'; '.join(doubts)})" if doubts else ""
    clocks = {tuple(sorted((record.get("context") or {}).items())) for record in records.values()}
    if found:
        if len(clocks) > 1:
            return f"now: {', '.join(found)} hold different versions; a read will merge and repair them{tail}"
        if len(found) < len(copies):
            return f"now: stored on {', '.join(found)} only; repair will copy it to the other replicas{tail}"
        return f"now: stored, and identical on all replicas that responded{tail}"
    if any(record.get("tombstone_age_ms") is not None for record in records.values()):
        return f"now: deleted; the tombstone is on {', '.join(records)}{tail}"
    if records:
        return f"now: expired on {', '.join(records)}{tail}"
    evicted = [node for node, copy in copies.items() if copy.get("evicted")]
    if evicted:
        return f"now: evicted on {', '.join(evicted)}{tail}"
    if any(copy.get("deleted_before_ms") for copy in copies.values()):
        return f"now: deleted; the tombstone has been collected{tail}"
    gone = {node: _gone(copy) for node, copy in copies.items() if _gone(copy)}
    if gone:
        reasons = " or ".join(dict.fromkeys(gone.values()))
        return f"now: {reasons}, according to {', '.join(gone)}{tail}"
    return f"now: {_NEVER_WRITTEN}, as far as the replicas know{tail}"
