"""Combines what every node reports about one key, for `dynacache explain` and the dashboard."""

from collections.abc import Mapping
from typing import Any, Final

import attrs

from dynacache.common.formatting import format_duration, format_timestamp
from dynacache.common.placement.table import MemberTable

COLUMNS: Final = {
    "node": "node",
    "role": "role",
    "stored": "stored",
    "version_vector": "version vector",
    "written": "written (UTC)",
    "expires": "expires",
    "partition": "partition",
    "last_sync": "last sync",
    "hints_held_by": "hints held by",
}
"""The name and the heading of each cell of a row."""
_INCARNATION_CHARACTERS = 6
_NEVER_WRITTEN = "never written"
_NOTHING_KNOWN = ("", _NEVER_WRITTEN, "never or long ago")

_Report = Mapping[str, Any]


@attrs.frozen
class Explanation:
    """The state of one key in the cluster."""

    partition: int | None
    owners: list[str]
    fallbacks: list[str]
    rows: tuple[tuple[str, ...], ...]
    """One for each owner, and for any other node that knows something about the key."""
    hints: list[dict[str, Any]]
    last_miss: dict[str, Any] | None
    verdict: str
    notes: list[str]

    @property
    def miss_note(self) -> str:
        """The last miss in words."""
        return _miss_line(self.last_miss)


def explain_key(
    placement: _Report, table: MemberTable, reports: Mapping[str, _Report], errors: Mapping[str, str]
) -> Explanation:
    """Combine the key's "owners" report with each node's "explain" report or error."""
    names = {f"{entry.generation:x}": entry.node_id for entry in table.entries.values()}
    write_owners = [node for report in reports.values() for node in report.get("write_owners", ())]
    owners = list(dict.fromkeys([*placement.get("owners", ()), *write_owners]))
    order = list(dict.fromkeys([*owners, *placement.get("fallbacks", ()), *reports, *errors]))
    hints = [{"holder": node, **hint} for node, report in reports.items() for hint in report.get("hints", ())]
    rows = []
    for position, node in enumerate(order):
        report = reports.get(node, {})
        pending = [hint for hint in hints if hint["target"] == node]
        role = report.get("role", "owner" if node in owners else "not an owner")
        if role == "not an owner":
            role = f"fallback {position - len(owners) + 1}"
        if node in owners or pending or _has_trace(report):
            cells = _cells(report, names) if report else (errors.get(node, "no longer a member"), *"-----")
            holders = ", ".join(f"{hint['holder']} ({format_duration(hint['age_ms'])})" for hint in pending)
            rows.append((node, role, *cells, holders or "-"))
    others = len(order) - len(rows)
    notes = [f"{others} other node{'' if others == 1 else 's'} reported nothing"] if others else []
    notes += [
        f"{hint['holder']} holds a hint for {hint['target']}, {format_duration(hint['age_ms'])} old"
        f" ({'counted' if hint['counted'] else 'not counted'} towards the write quorum)"
        for hint in hints
    ]
    return Explanation(
        partition=placement.get("partition"),
        owners=owners,
        fallbacks=order[len(owners) :],
        rows=tuple(rows),
        hints=hints,
        last_miss=_last_miss(reports),
        verdict=_verdict(owners, reports),
        notes=notes,
    )


def _has_trace(report: _Report) -> bool:
    copy = report.get("copy") or {}
    traces = (copy.get("held"), copy.get("evicted"), copy.get("deleted_before_ms"), _gone(copy), report.get("hints"))
    return any(traces)


def _cells(report: _Report, names: Mapping[str, str]) -> tuple[str, ...]:
    copy: _Report = report.get("copy") or {}
    record: _Report = copy.get("record") or {}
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


def _copy(copy: _Report, at_ms: int) -> str:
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


def _gone(copy: _Report) -> str:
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


def _state(report: _Report) -> str:
    """Describe the state of the key's partition on one node."""
    found = [name for name in ("warming", "stale") if report.get(name)]
    if report.get("repair_pending"):
        found.append("repair pending")
    if report.get("clock") not in ("safe", None):
        found.append("clock unreliable")
    return ", ".join(found) or "complete"


def _last_miss(reports: Mapping[str, _Report]) -> dict[str, Any] | None:
    """Return the most recent miss that any node coordinated."""
    found = [
        {"coordinator": node, **report["last_miss"]} for node, report in reports.items() if report.get("last_miss")
    ]
    return max(found, key=lambda miss: int(miss["at_ms"]), default=None)


def _miss_line(miss: _Report | None) -> str:
    if miss is None:
        return "last miss: none remembered"
    answers = ", ".join(f"{node} {answer}" for node, answer in (miss.get("answers") or {}).items())
    reason = "too few owners could be reached" if miss["reason"] == "unknown" else miss["reason"].replace("_", " ")
    return (
        f"last miss: {format_timestamp(miss['at_ms'])} via {miss['coordinator']} at level {miss['level']}: {reason}"
        f" ({answers or 'no replica was contacted'})"
    )


def _verdict(owners: list[str], reports: Mapping[str, _Report]) -> str:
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
    if not copies:
        return f"now: unknown, because the owners are unreachable{tail}"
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
