"""Packs a run into one HTML file, which needs no network and draws itself from the JSON that it carries.

Text from the run reaches the page only through that JSON, and the script sets it only as text. The content security
policy allows the page's own script and style, and nothing else.
"""

import base64
import enum
import hashlib
import json
from collections.abc import Collection, Iterator, Sequence
from importlib.resources import files
from itertools import pairwise
from string import Template
from typing import Any, Final, NamedTuple, TypeVar

import attrs

from ..faults.wording import counted
from .calls import Flaw, ShownCall, by_subject
from .choice import most_telling, ranked
from .labels import Subject, name_of
from .overview import periods_of
from .recording import Condition, Recording, View
from .replicas import Change
from .timeline import Row, rows_of

_Item = TypeVar("_Item")

DATA_LIMIT_BYTES: Final = 1_700_000
"""Diagrams are added until they and the calls fill this. That of the first key is always included."""
CALLS_LIMIT: Final = 8_000
ROWS_LIMIT: Final = 2_500
"""The most events in one diagram."""


class Tone(enum.StrEnum):
    """The color of a verdict."""

    GOOD = "good"
    WARNING = "warning"
    BAD = "bad"
    NEUTRAL = "neutral"


class Link(NamedTuple):
    """Some calls, and what they have in common, as in "affected call"."""

    noun: str
    calls: Collection[ShownCall]


class Verdict(NamedTuple):
    """A guarantee, an expectation or a count."""

    title: str
    status: str
    tone: Tone
    detail: str
    links: Sequence[Link]


@attrs.frozen
class Page:
    """What a report shows."""

    title: str
    has_passed: bool
    facts: Sequence[tuple[str, str]]
    recording: Recording
    end_s: float
    """The time axis reaches at least this far."""
    clients: Sequence[str]
    calls: Sequence[ShownCall]
    """In the order in which they began."""
    slow_s: float
    verdicts: Sequence[Verdict]
    counts: Sequence[Verdict] = ()
    first_key: Subject | None = None
    """The key to open with, in place of the most instructive one."""


def html_of(page: Page) -> str:
    """Return the whole file."""
    static = files(__package__) / "static"
    style = (static / "page.css").read_text(encoding="utf-8")
    script = "\n".join(
        (static / name).read_text(encoding="utf-8") for name in ("dom.js", "overview.js", "diagram.js", "main.js")
    )
    return Template((static / "page.html").read_text(encoding="utf-8")).substitute(
        style=style,
        style_hash=_hash(style),
        script=script,
        script_hash=_hash(script),
        data=_json(_Packer(page).data()).replace("<", "\\u003c"),
    )


def _hash(text: str) -> str:
    return "sha256-" + base64.b64encode(hashlib.sha256(text.encode()).digest()).decode()


def _json(value: object) -> str:
    return json.dumps(value, separators=(",", ":"))


class _Packer:
    """Calls and rows are many, so each is a list of numbers, and its texts are positions in ``strings``."""

    def __init__(self, page: Page) -> None:
        self._page = page
        self._recording = page.recording
        self._strings: dict[str, int] = {"": 0}
        self._size_bytes = 0
        self._keys = ranked(page.recording, page.calls, page.first_key)
        self._calls_by_key = by_subject(page.calls)
        self._key_numbers = {key.subject: number for number, key in enumerate(self._keys)}
        self._call_numbers = {call: number for number, call in enumerate(self._listed_calls())}

    def data(self) -> dict[str, Any]:
        page = self._page
        recording = self._recording
        data: dict[str, Any] = {
            "title": page.title,
            "passed": page.has_passed,
            "facts": page.facts,
            "notes": list(self._notes()),
            "nodes": recording.nodes,
            "clients": page.clients,
            "slow": page.slow_s,
            "flaws": list(Flaw),
            "begin": self._time(recording.begin_s),
            "end": self._time(self._end_s()),
            "faults": [self._period(each.begin.at_s, each.end.at_s, text=each.text) for each in recording.faults],
            "views": {node: self._views(node) for node in recording.nodes},
            "tallies": {client: self._tally(client) for client in page.clients},
            "merges": [number for call, number in self._call_numbers.items() if call.resolves_conflict],
            "verdicts": [self._verdict(each) for each in page.verdicts],
            "counts": [self._verdict(each) for each in page.counts],
            "calls": [self._call(each) for each in self._call_numbers],
            "keys": [
                {"name": name_of(key.subject), "lesson": key.lesson, "chosen": key.is_chosen} for key in self._keys
            ],
        }
        self._size_bytes += len(_json(data))
        for key, packed in zip(self._keys, data["keys"], strict=True):
            diagram = self._diagram(key.subject)
            self._size_bytes += len(_json(diagram))
            packed |= diagram
            if self._size_bytes > DATA_LIMIT_BYTES:
                break
        return data | {"strings": list(self._strings)}

    def _listed_calls(self) -> list[ShownCall]:
        """Of too many calls, keep a sample that favors the flawed ones."""
        calls = self._page.calls
        flawed = _sample([call for call in calls if call.flaws], CALLS_LIMIT // 2)
        listed = set(calls) if len(calls) <= CALLS_LIMIT else {*flawed, *_sample(calls, CALLS_LIMIT - len(flawed))}
        return [call for call in calls if call in listed]

    def _notes(self) -> Iterator[str]:
        recording = self._recording
        if len(self._call_numbers) < len(self._page.calls):
            yield f"The charts and lists have {len(self._call_numbers):,} of the {len(self._page.calls):,} calls."
        if recording.complete_since_s > recording.begin_s:
            yield f"The run was too long to keep its messages before {recording.time(recording.complete_since_s)}."

    def _end_s(self) -> float:
        """The axis includes the recovery, but not the idle time that a scenario waits after it."""
        recording = self._recording
        chosen = (key.subject for key in self._keys if key.is_chosen)
        repairs = [each for key in chosen for each in recording.replicas(key).changes if each.repair]
        events: list[View | Condition | Change] = [*recording.views, *recording.conditions, *repairs]
        moments_s = [each.moment.at_s for each in events]
        return max(self._page.end_s, *moments_s, *(call.end_s for call in self._page.calls))

    def _views(self, node: str) -> list[dict[str, Any]]:
        periods = periods_of(self._recording, node)
        return [self._period(each.begin_s, each.end_s, state=each.state, text=each.text) for each in periods]

    def _tally(self, client: str) -> dict[str, int]:
        calls = [call for call in self._page.calls if call.client == client]
        return {"calls": len(calls)} | {flaw: sum(flaw in call.flaws for call in calls) for flaw in Flaw}

    def _verdict(self, verdict: Verdict) -> dict[str, Any]:
        numbers = self._call_numbers
        links = [
            {
                "label": counted(len(calls), noun),
                "count": len(calls),
                "calls": sorted(numbers[each] for each in calls if each in numbers),
            }
            for noun, calls in verdict.links
            if calls
        ]
        return verdict._asdict() | {"links": links}

    def _call(self, call: ShownCall) -> list[float]:
        """``dom.js`` names these fields."""
        flaws = sum(1 << bit for bit, flaw in enumerate(Flaw) if flaw in call.flaws)
        took_s = -1 if call.is_unanswered else round(call.end_s - call.begin_s, 4)
        texts = (call.client, call.action, call.outcome, ", ".join(call.marks), call.why)
        return [self._time(call.begin_s), took_s, self._key_numbers[call.subject], flaws, *map(self._string, texts)]

    def _diagram(self, subject: Subject) -> dict[str, Any]:
        rows = rows_of(self._recording, subject, self._calls_by_key)
        kept = most_telling(rows, ROWS_LIMIT)
        return {
            "owners": self._recording.owners(subject),
            "events": len(rows),
            "rows": [self._row(rows[number], number > before + 1) for before, number in pairwise([-1, *kept])],
        }

    def _row(self, row: Row, follows_gap: bool) -> list[float]:
        """``dom.js`` names these fields."""
        traits = [row.kind, row.topic, row.fate.name.lower(), row.is_answer and "answer", row.is_refusal and "refusal"]
        traits.append(row.call is not None and row.call.is_read and not row.call.flaws and "routine")
        traits.append(follows_gap and "after-gap")
        style = " ".join(each for each in traits if isinstance(each, str))
        texts = (style, "\n".join(row.hosts), row.target, row.label, row.text, row.why, "\n".join(row.values))
        call = -1 if row.call is None else self._call_numbers.get(row.call, -1)
        return [self._time(row.moment.at_s), call, *map(self._string, texts)]

    def _period(self, begin_s: float, end_s: float, **texts: str) -> dict[str, Any]:
        return {"begin": self._time(begin_s), "end": self._time(min(end_s, self._recording.end_s)), **texts}

    def _time(self, at_s: float) -> float:
        return round(at_s - self._recording.zero_s, 3)

    def _string(self, text: str) -> int:
        if text not in self._strings:
            self._strings[text] = len(self._strings)
            self._size_bytes += len(_json(text))
        return self._strings[text]


def _sample(items: Sequence[_Item], count: int) -> Sequence[_Item]:
    return items if len(items) <= count else [items[index * len(items) // count] for index in range(count)]
