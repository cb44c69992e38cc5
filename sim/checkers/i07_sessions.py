"""I7: a session finds what it wrote, and nothing it saw is taken back.

What: the operations of a session come one after the other, whichever clients carry them. Two things are breaches.
A read *goes back*: it returns a value although the session had seen or written something later, that is, something that
superseded this value, or something that came after the session had seen this value. And a read *misses* what the
session had seen or written last, although nothing explains a miss.

Invariant kept by: ``coordinator.read.sessions``, ``client.sessions``, and the strict quorum reads and writes beneath
(I9).

Expiry, eviction and invalidation excuse a miss (``misses``), never a superseded value. A concurrent value may show
again once the sibling that hid it is gone, and a value whose writer is still retrying may be written again.

Why by values and by versions: values name the write they come from, so the order in which a session saw them needs no
clock; versions tell of what a session never saw.
"""

from collections.abc import Iterator

import attrs

from dynacache.types import MissReason
from dynacache.versioning.actors import Dot
from dynacache.versioning.kernel import TOMBSTONE
from dynacache.versioning.layout import decode_clock

from ..recording.evidence import Evidence, Violation
from ..recording.history import OperationKind, OperationRecord, Outcome
from ..recording.ledger import Mint, Seen, covered
from .case import DELETERS, SETTERS, Case
from .exemptions import exempt
from .misses import may_be_invalidated, may_have_expired, miss_reason

__all__ = ["check"]

_CLOCK_AT = 9
"""Where the clock begins in the token of a version."""


@attrs.frozen
class _Seen:
    """What a session knew of a key after one of its operations."""

    operation: OperationRecord
    value: bytes | None
    """None: that there was none any more."""
    mints: tuple[Mint, ...]
    """The versions that this may have been."""
    gone: frozenset[Dot]
    """What was certainly superseded by then."""


def check(evidence: Evidence) -> list[Violation]:
    """Return a violation for each read that broke the promise of its session."""
    sessions: dict[tuple[int, bytes], list[OperationRecord]] = {}
    for record in evidence.history:
        if "session" in record.metadata and record.key and record.outcome is Outcome.OK:
            sessions.setdefault((record.metadata["session"], record.key), []).append(record)
    return [each for records in sessions.values() for each in _follow(Case.of(evidence), records)]


def _follow(case: Case, records: list[OperationRecord]) -> Iterator[Violation]:
    """Go through what a session did with one key, in order."""
    seen: list[_Seen] = []
    for record in records:
        if record.kind is OperationKind.GET:
            broken = _went_back if isinstance(record.result, bytes) else _missed
            later = broken(case, record, seen)
            if later is not None:
                told = "nothing" if record.result is None else repr(record.result[:40])
                text = (
                    f"session {record.metadata['session']}: operation {record.number} (client {record.client}) found "
                    f"{told}, after what operation {later.operation.number} ({later.operation.kind.value}) had told it"
                )
                yield Violation("I7", record.key, text, (later.operation.return_sequence or 0, record.call_sequence))
        after = _after(case, record)
        if after is not None:
            seen.append(after)


def _after(case: Case, record: OperationRecord) -> _Seen | None:
    """Return what a session knows of the key by an operation; None for nothing certain."""
    key, value = record.key, None
    if record.kind is OperationKind.GET:
        if record.result is None:
            return _deleted(case, record)
        value = record.result
        mints = case.minted_value(key, value) if isinstance(value, bytes) else []
    elif record.kind in SETTERS and case.applied(record):
        value, mints = record.arguments["value"], case.mints_of(record)
    elif record.kind in DELETERS and record.kind is not OperationKind.INVALIDATE_VERSION and record.result is True:
        mints = case.mints_of(record)
    else:
        return None
    if not mints:
        return None
    gone = frozenset.intersection(*(frozenset(case.ledger.ancestors(key, mint.dot)) for mint in mints))
    return _Seen(record, value, tuple(mints), gone)


def _deleted(case: Case, record: OperationRecord) -> _Seen | None:
    """Return what a miss says: that all that its version covers is over, if it was deleted."""
    version = record.metadata.get("version")
    if version is None or record.metadata.get("miss_reason") != MissReason.DELETED:
        return None
    clock = decode_clock(version[_CLOCK_AT:])
    mints = [case.ledger.mints[record.key, dot] for dot in case.ledger.dots(record.key) if covered(Seen(clock), dot)]
    deletes = tuple(mint for mint in mints if mint.version.kind == TOMBSTONE)
    return _Seen(record, None, deletes[-1:], frozenset(mint.dot for mint in mints)) if deletes else None


def _went_back(case: Case, read: OperationRecord, seen: list[_Seen]) -> _Seen | None:
    """Return what the session had seen that is later than what a read returned."""
    returned = {mint.dot for mint in case.minted_value(read.key, read.result)}
    known = False
    for each in seen if returned else ():
        if each.value == read.result:
            known = True
            continue
        if returned <= each.gone:
            if not exempt("I7", _forgotten(case, each, returned)):
                return each
        elif (
            known
            and not _renewed(case, read, each)
            and not exempt("I7", "sibling of a removed value", _may_be_gone(case, each, read))
        ):
            return each
    return None


def _renewed(case: Case, read: OperationRecord, later: _Seen) -> bool:
    """Return whether the writer of a value was still trying when the session began to learn of something later."""
    return any(
        each.return_sequence is None or each.return_sequence > later.operation.call_sequence
        for each in case.evidence.history
        if each.key == read.key and each.arguments.get("value") == read.result
    )


def _forgotten(case: Case, seen: _Seen, returned: set[Dot]) -> str:
    """Return why the cluster may have forgotten that these versions were superseded, or an empty string."""
    key = seen.operation.key
    if any(case.unprotected(key, mint.dot) for mint in seen.mints):
        return "successor outside the fault model"
    crossed = any(case.crossed_by_touch(key, dot, mint.dot) for dot in returned for mint in seen.mints)
    return "touch concurrent with a write" if crossed else ""


def _may_be_gone(case: Case, seen: _Seen, read: OperationRecord) -> bool:
    """Return whether what a session saw may have expired, or been evicted, invalidated or lost, before a read."""
    key = read.key
    dots = {dot for mint in seen.mints for dot in (mint.dot, *case.ledger.successors(key, mint.dot))}
    return any(may_have_expired(case, mint, read) for mint in seen.mints) or any(
        case.evicted(key, dot)
        or case.unprotected(key, dot)
        or may_be_invalidated(case, case.ledger.mints[key, dot], read)
        for dot in dots
    )


def _missed(case: Case, read: OperationRecord, seen: list[_Seen]) -> _Seen | None:
    """Return what the session had seen last, if it was a value and nothing explains the miss."""
    if not seen or seen[-1].value is None or exempt("I7", miss_reason(case, read, seen[-1].gone)):
        return None
    return seen[-1]
