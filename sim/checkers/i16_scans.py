"""I16: a scan returns every key that existed throughout, once, and only keys that match and were written.

A key existed throughout if enough owners held a value without a TTL from the call to the return. Enough means that one
of them must have answered: all at ``one``, a majority at ``quorum``, one at ``all``. The owners are those of every
member table in use during the scan.
"""

from collections import Counter
from collections.abc import Iterator

from dynacache.common.versioning.layout import KIND_AT, VALUE
from dynacache.core.versioning.records.packed import HEADER
from dynacache.types import Level

from ..recording.evidence import Evidence, TableEvent, Violation
from ..recording.history import OperationKind, OperationRecord, Outcome, StoreEvent
from .case import Case
from .invalidations import matches, namespace_of


def check(evidence: Evidence) -> list[Violation]:
    """Return a violation for each key that a scan left out, and each that it made up."""
    scans = [record for record in evidence.history if record.kind is OperationKind.SCAN]
    scans = [record for record in scans if record.outcome is Outcome.OK and record.return_sequence is not None]
    if not scans:
        return []
    case = Case.of(evidence)
    changes: dict[bytes, dict[str, list[StoreEvent]]] = {}
    for event in evidence.store_events:
        if not event.place:
            changes.setdefault(event.key, {}).setdefault(event.node_id, []).append(event)
    return [violation for scan in scans for violation in _check_scan(case, scan, changes)]


def _check_scan(
    case: Case, scan: OperationRecord, changes: dict[bytes, dict[str, list[StoreEvent]]]
) -> Iterator[Violation]:
    begin, end = scan.call_sequence, scan.return_sequence or 0
    returned = set(scan.result)
    tables = _tables(case.evidence, begin, end)
    wrong = {key: "returned a key twice" for key, count in Counter(scan.result).items() if count > 1}
    wrong |= {key: "returned a key that it had not asked for" for key in returned if not _asked_for(scan, key)}
    wrong |= dict.fromkeys(returned - set(changes), "returned a key that nobody wrote")
    for key in set(changes) - returned:
        if not _asked_for(scan, key) or key not in case.evidence.partitions:
            continue
        partition = case.evidence.partitions[key]
        sets = [owners for table in tables for owners in table.owners[partition : partition + 1] if owners]
        owners = sorted({owner for each in sets for owner in each})
        holders = [owner for owner in owners if _held(case, changes[key].get(owner, []), begin, end)]
        if holders and len(owners) - len(holders) < _answering(scan.level, min(map(len, sets))):
            wrong[key] = f"left out a key that {', '.join(holders)} held throughout"
    for key, text in sorted(wrong.items()):
        yield Violation("I16", key, f"operation {scan.number} (scan) {text}", (begin, end))


def _answering(level: int, owners: int) -> int:
    """Return how many owners have answered a scan that succeeded, at least."""
    return 1 if level == Level.ONE else owners if level == Level.ALL else owners // 2 + 1


def _asked_for(scan: OperationRecord, key: bytes) -> bool:
    """Return whether a key has the prefix and the pattern of a scan; no prefix is that of the default namespace."""
    prefix, (name, plain) = scan.arguments["prefix"], namespace_of(key)
    return (key.startswith(prefix) if prefix else name == b"") and matches(scan.arguments.get("pattern", b"*"), plain)


def _tables(evidence: Evidence, begin: int, end: int) -> list[TableEvent]:
    """Return every member table that some node used between two moments."""
    last: dict[str, TableEvent] = {}
    used = []
    for table in evidence.tables:
        if table.sequence <= begin:
            last[table.node_id] = table
        elif table.sequence <= end:
            used.append(table)
    return [*last.values(), *used]


def _held(case: Case, events: list[StoreEvent], begin: int, end: int) -> bool:
    """Return whether a store held a lasting value from one moment to another."""
    before = [event.after for event in events if event.sequence < begin][-1:]
    records = before + [event.after for event in events if begin <= event.sequence <= end]
    return bool(before) and all(_lasts(case, events[0].key, record) for record in records)


def _lasts(case: Case, key: bytes, record: bytes | None) -> bool:
    if record is None or record[KIND_AT] != VALUE or HEADER.unpack_from(record)[6]:
        return False
    time = HEADER.unpack_from(record)[5]
    return not case.invalidations.ends(key, time, case.invalidations.all_tags())
