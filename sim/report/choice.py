"""Chooses what a reader learns most from: few keys that together show all that happened, and a long diagram's rows."""

from bisect import bisect_left
from collections import Counter, defaultdict
from collections.abc import Sequence
from typing import Final, NamedTuple

from dynacache.core.storage.changes import Repair

from ..faults.wording import counted
from .calls import Flaw, ShownCall
from .causes import conflicts
from .labels import Subject
from .recording import Recording
from .timeline import Kind, Row

_LEAST: Final = 3
_MOST: Final = 6
_STATES: Final = (Kind.REPLICA, Kind.PROCESS)
"""These rows color the lanes below them."""


class _Lesson(NamedTuple):
    weight: int
    noun: str


_LESSONS: Final[dict[Flaw | Repair, _Lesson]] = {
    Flaw.HARMED: _Lesson(32, "lost or doubled call"),
    Flaw.STALE: _Lesson(8, "stale read"),
    Flaw.MISSED: _Lesson(8, "missed read"),
    Flaw.CONFLICT: _Lesson(8, "conflict"),
    Flaw.FAILED: _Lesson(4, "failed call"),
    Repair.HINT: _Lesson(2, "hinted handoff"),
    Repair.READ: _Lesson(2, "read repair"),
    Repair.ANTI_ENTROPY: _Lesson(2, "anti-entropy repair"),
    Repair.TRANSFER: _Lesson(2, "state transfer"),
    Flaw.SLOW: _Lesson(1, "slow call"),
}


class Key(NamedTuple):
    """A key or a marker that calls have used."""

    subject: Subject
    lesson: str
    """What happened to it."""
    is_chosen: bool


def ranked(recording: Recording, calls: Sequence[ShownCall], first: Subject | None) -> list[Key]:
    """Return all keys, beginning with the chosen ones."""
    found = _lessons(recording, calls, first)
    interest = {
        key: (_weight(lessons, set()), lessons.total(), len(recording.replicas(key).changes))
        for key, lessons in found.items()
    }
    rest = sorted(found, key=interest.__getitem__, reverse=True)
    chosen: list[Subject] = []
    shown: set[Flaw | Repair] = set()
    while rest and len(chosen) < _MOST:
        best = first if first is not None and not chosen else max(rest, key=lambda key: _weight(found[key], shown))
        if len(chosen) >= _LEAST and not _weight(found[best], shown):
            break
        rest.remove(best)
        chosen.append(best)
        shown.update(found[best])
    return [Key(key, _text(found[key]), key in chosen) for key in (*chosen, *rest)]


def most_telling(rows: Sequence[Row], count: int) -> list[int]:
    """Return the positions of some rows: faults, findings, what the replicas held, and then what led to a finding."""
    findings = [number for number, row in enumerate(rows) if _is_finding(row)] or [0]

    def rank(number: int) -> tuple[bool, bool, bool, bool, int]:
        row = rows[number]
        is_conflict = bool(row.why) and row.call is None
        following = findings[min(bisect_left(findings, number), len(findings) - 1)]
        return row.kind is Kind.FAULT, is_conflict, _is_finding(row), row.kind in _STATES, -abs(following - number)

    return sorted(sorted(range(len(rows)), key=rank, reverse=True)[:count])


def _is_finding(row: Row) -> bool:
    return bool(row.why or (row.kind is Kind.RESULT and row.call and row.call.flaws))


def _lessons(
    recording: Recording, calls: Sequence[ShownCall], first: Subject | None
) -> dict[Subject, Counter[Flaw | Repair]]:
    found: dict[Subject, Counter[Flaw | Repair]] = defaultdict(Counter)
    if first is not None:
        found[first] = Counter()
    for call in calls:
        found[call.subject].update(flaw for flaw in call.flaws if flaw is not Flaw.CONFLICT)
    for key, lessons in found.items():
        changes = recording.replicas(key).changes
        lessons.update(each.repair for each in changes if each.repair and not each.hint_for)
        lessons.update(Flaw.CONFLICT for _ in {each.change.moment for each in conflicts(recording, key)})
    return found


def _weight(lessons: Counter[Flaw | Repair], shown: set[Flaw | Repair]) -> int:
    return sum(_LESSONS[each].weight for each in lessons if each not in shown)


def _text(lessons: Counter[Flaw | Repair]) -> str:
    return ", ".join(counted(lessons[each], lesson.noun) for each, lesson in _LESSONS.items() if lessons[each])
