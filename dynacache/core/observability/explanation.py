"""Combines what every node reports about one key, for `dynacache explain` and the dashboard."""

from collections import Counter
from collections.abc import Mapping
from typing import Any, Final

import attrs

from dynacache.common.formatting import format_duration, format_timestamp
from dynacache.common.placement.table import MemberTable
from dynacache.common.versioning.actors import writer_changes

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
_WRITER_CHANGES_LIMIT = 4_096
"""A writer that is further from every incarnation than this is taken for that of an exited process."""
_NEVER_WRITTEN = "never written"
_NOTHING_KNOWN = ("", _NEVER_WRITTEN, "never or long ago")
_STRONG = "now: the key is in a strong namespace, whose replicas agree by consensus; read it to see its value"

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
    unanswered: list[str]
    """The owners without a report."""
    notes: list[str]
    siblings: int = 0
    """The most concurrent values that an owner holds, or 0 if none has a conflict."""

    @property
    def miss_note(self) -> str:
        """The last miss in words."""
        return _miss_line(self.last_miss)


def explain_key(
    placement: _Report, table: MemberTable, reports: Mapping[str, _Report], errors: Mapping[str, str]
) -> Explanation:
    """Combine the key's "owners" report with each node's "explain" report or error. A strong key has neither."""
    if is_strong(placement):
        owners = list(placement["owners"])
        return Explanation(
            placement["partition"],
            owners,
            [],
            rows=(),
            hints=[],
            last_miss=None,
            verdict=_STRONG,
            unanswered=[],
            notes=[],
        )
    names = _actor_names(table, reports)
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
    unlisted = [node for node in order if node not in {row[0] for row in rows}]
    silent = [node for node in unlisted if node in errors]
    others = len(unlisted) - len(silent)
    notes = [f"{others} other node{'' if others == 1 else 's'} reported nothing"] if others else []
    notes += [f"{', '.join(silent)} did not answer"] if silent else []
    notes += [
        f"{hint['holder']} holds a hint for {hint['target']}, {format_duration(hint['age_ms'])} old"
        f" ({'counted' if hint['counted'] else 'not counted'} towards the write quorum)"
        for hint in hints
    ]
    notes += _sibling_notes(reports, names)
    return Explanation(
        partition=placement.get("partition"),
        owners=owners,
        fallbacks=order[len(owners) :],
        rows=tuple(rows),
        hints=hints,
        last_miss=_last_miss(reports),
        verdict=_verdict(owners, reports, names),
        unanswered=[node for node in owners if node not in reports],
        notes=notes,
        siblings=max((len(_siblings(record)) for record in _records(reports)), default=0),
    )


def is_strong(placement: _Report) -> bool:
    """Return whether an "owners" report is of a key in a strong namespace, which nodes refuse to explain."""
    return bool(placement.get("strong"))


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
        _copy(copy),
        _clock(record.get("context") or {}, names),
        format_timestamp(record.get("updated_ms", 0)),
        expires,
        _state(report) if owned else "-",
        f"{format_duration(max(0, at_ms - synced_ms))} ago" if synced_ms else "-",
    )


def _copy(copy: _Report) -> str:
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
        return f"{_miss_reason(record)}, with a concurrent write" if _has_lost_write(record) else _miss_reason(record)
    size = sum(each.get("payload_bytes", 0) for each in versions)
    if siblings := _siblings(record):
        return f"{len(siblings)} concurrent versions, {size} bytes"
    if record.get("members"):
        return f"{kinds[0]} of {record['members']}, {record['bytes']} bytes"
    return f"{kinds[0] if kinds else 'value'}, {size} bytes"


def _miss_reason(record: _Report) -> str:
    """Return why a record reads as missing. A node of the previous release does not say."""
    has_tombstone = any(each["kind"] == "tombstone" for each in record.get("versions") or ())
    return str(record.get("miss_reason") or ("deleted" if has_tombstone else "expired"))


def _live_versions(record: _Report) -> list[_Report]:
    return [each for each in record.get("versions") or () if each["kind"] != "tombstone" and not each.get("expired")]


def _has_lost_write(record: _Report) -> bool:
    """Return whether a record that reads as missing has a value, which a concurrent, later version hides."""
    return any(each["kind"] == "value" for each in _live_versions(record))


def _siblings(record: _Report) -> list[_Report]:
    """Return the versions that conflict. Those of a counter, or of one type of collection, merge instead."""
    versions = _live_versions(record)
    kinds = {each["kind"] for each in versions}
    is_conflict = len(versions) > 1 and "counter" not in kinds and (len(kinds) > 1 or "value" in kinds)
    return versions if is_conflict and record.get("found") else []


def _sibling_notes(reports: Mapping[str, _Report], names: Mapping[str, str]) -> list[str]:
    """Describe each concurrent version once, by the clock entry of its write."""
    siblings = {each["dot"]: each for record in _records(reports) for each in _siblings(record)}
    notes = []
    for dot, version in sorted(siblings.items(), key=lambda item: (-item[1]["time_ms"], item[0])):
        actor, _, n = dot.rpartition(":")
        what = f"{version['payload_bytes']} bytes" if version["kind"] == "value" else f"a {version['kind']}"
        notes.append(f"sibling {names[actor]}:{n}: {what}, written {format_timestamp(version['time_ms'])}")
    return [*notes, "siblings conflict because each was written without knowing of the others"] if notes else []


def _records(reports: Mapping[str, _Report]) -> list[_Report]:
    return [record for report in reports.values() if (record := (report.get("copy") or {}).get("record"))]


def _gone(copy: _Report) -> str:
    """Return why the key is no longer stored, if the node remembers."""
    reason = str(copy.get("gone") or "").replace("_", " ")
    return "" if reason in _NOTHING_KNOWN else reason


def _actor_names(table: MemberTable, reports: Mapping[str, _Report]) -> dict[str, str]:
    """Name the actors of all replicas by their nodes. The later ones of a process are numbered, as in ``n1#2``."""
    actors = {actor for record in _records(reports) for actor in record.get("context") or ()}
    actors |= {each["dot"].rpartition(":")[0] for record in _records(reports) for each in _siblings(record)}
    names = {}
    counts: Counter[str] = Counter()
    for actor in sorted(actors, key=lambda each: (int(each.partition(".")[2] or 0), each)):
        name = _process_name(table, actor.partition(".")[0])
        counts[name] += 1
        names[actor] = name if counts[name] == 1 else f"{name}#{counts[name]}"
    return names


def _process_name(table: MemberTable, process: str) -> str:
    """Return the node of a running process, given its incarnation or a later writer number in hexadecimal."""
    changes = {entry.node_id: writer_changes(entry.generation, int(process, 16)) for entry in table.entries.values()}
    node = min(changes, key=changes.__getitem__)
    return node if changes[node] < _WRITER_CHANGES_LIMIT else process[:_INCARNATION_CHARACTERS]


def _clock(context: Mapping[str, int], names: Mapping[str, str]) -> str:
    return " ".join(f"{names[actor]}:{n}" for actor, n in context.items()) or "-"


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


def _marker(cause: _Report) -> str:
    if not cause["name"]:
        return "a flush" if cause["scope"] == "flush" else "the invalidation of too many tags"
    return f"the {cause['scope']} {cause['name'].decode(errors='backslashreplace')!r}"


def _winner(siblings: list[_Report], names: Mapping[str, str]) -> str:
    actor, _, n = siblings[0]["dot"].rpartition(":")  # a report lists the newest first
    return f"the latest, {names[actor]}:{n}"


def _why_missing(records: Mapping[str, _Report]) -> str:
    """Describe the records of a key, by node, if none has a value. As in a read, the newest one decides."""
    newest = max(records.values(), key=lambda record: record.get("updated_ms", 0))
    reason = _miss_reason(newest)
    nodes = ", ".join(records)
    text = f"deleted; the tombstone is on {nodes}" if reason == "deleted" else f"{reason} on {nodes}"
    return f"{text}; a concurrent write lost, because it was earlier" if _has_lost_write(newest) else text


def _verdict(owners: list[str], reports: Mapping[str, _Report], names: Mapping[str, str]) -> str:
    """Summarise what a read of these replicas would find."""
    copies = {node: reports[node].get("copy") or {} for node in owners if node in reports}
    records = {node: copy["record"] for node, copy in copies.items() if copy.get("record")}
    found = [node for node, record in records.items() if record.get("found")]
    away = [node for node in owners if node not in reports]
    incomplete = [
        node for node in owners if node in reports and (reports[node].get("warming") or reports[node].get("stale"))
    ]
    doubts = ([f"{', '.join(away)} did not answer"] if away else []) + (
        [f"{', '.join(incomplete)} incomplete"] if incomplete else []
    )
    tail = f" ({'; '.join(doubts)})" if doubts else ""
    if not copies:
        return f"now: unknown, because the owners are unreachable{tail}"
    causes = [report["invalidated_by"] for report in reports.values() if report.get("invalidated_by")]
    if causes and all(reports[node].get("invalidated_by") for node in found):
        return f"now: invalidated by {_marker(causes[0])}{tail}"
    clocks = {tuple(sorted((record.get("context") or {}).items())) for record in records.values()}
    if found:
        if len(clocks) > 1:
            return f"now: {', '.join(found)} hold different versions; a read will merge and repair them{tail}"
        if len(found) < len(copies):
            return f"now: stored on {', '.join(found)} only; repair will copy it to the other replicas{tail}"
        if siblings := _siblings(records[found[0]]):
            return f"now: a conflict of {len(siblings)} siblings; a read returns {_winner(siblings, names)}{tail}"
        return f"now: stored, and identical on all replicas that responded{tail}"
    if records:
        return f"now: {_why_missing(records)}{tail}"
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
