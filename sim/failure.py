"""What a failed test of a simulated cluster shows: its calls and faults, the replicas of its keys, and a page."""

from collections.abc import Collection, Iterator, Sequence
from typing import Final

import attrs

from .cluster import STORY_LIMIT, SimulatedCluster
from .faults.wording import counted, seconds
from .hosting.settings import latency_s_of
from .hosting.url import URL
from .recording.frames import Moment
from .report.application import calls_of
from .report.calls import Flaw, ShownCall, slow_limit_s
from .report.labels import Subject, name_of
from .report.page import Link, Page, Tone, Verdict
from .report.recording import UP, Recording

_KEYS_LIMIT: Final = 5
_REASONS_LIMIT: Final = 3
_TIME_COLUMNS: Final = 10
"""A line of the story begins with its time."""


@attrs.frozen
class Failure:
    """A cluster at the end of a test."""

    _cluster: SimulatedCluster
    _recording: Recording
    _calls: Sequence[ShownCall]
    _slow_s: float

    @classmethod
    def of(cls, cluster: SimulatedCluster) -> "Failure":
        """Examine a cluster that records."""
        recording = cluster.recording()
        slow_s = slow_limit_s(max(latency_s_of(cluster.options), cluster.settings.zone_latency_s))
        return cls(cluster, recording, calls_of(recording, slow_s), slow_s)

    def lines(self) -> list[str]:
        """Return the text for pytest."""
        stale = [call for call in self._calls if call.why][-_REASONS_LIMIT:]
        reasons = [
            f"stale read of {name_of(call.subject)} by {call.client} at {call.end_s:.3f}: {call.why}" for call in stale
        ]
        names = ", ".join(self._application())
        legend = [f"clients of the application: {names}"] if names else []
        return [*self._story(), *legend, *reasons, *(line for key in self._keys() for line in self._replicas(key))]

    def page(self, test: str, command: str) -> Page:
        """Return the HTML report."""
        options = self._cluster.options
        size = f"{counted(options.nodes, 'node')}, {counted(options.replication_factor, 'replica')} of each key"
        verdicts = [
            self._verdict("Stale reads", Flaw.STALE, "found something older than an acknowledged write"),
            self._verdict("Failed requests", Flaw.FAILED, "got an error, or no answer"),
            self._verdict("Slow requests", Flaw.SLOW, f"took longer than {seconds(self._slow_s)}"),
        ]
        return Page(
            title=test,
            has_passed=False,
            facts=[
                ("Cluster", size),
                ("Application", ", ".join(self._application()) or "no client of the cluster's URL"),
                ("Calls", "each request that a client sent, so retries are listed and near cache hits are not"),
                ("Repeat", command),
            ],
            recording=self._recording,
            end_s=self._recording.end_s,
            clients=sorted({call.client for call in self._calls}),
            calls=self._calls,
            slow_s=self._slow_s,
            verdicts=verdicts,
            first_key=next(iter(self._keys()), None),
        )

    def _verdict(self, title: str, flaw: Flaw, meaning: str) -> Verdict:
        calls = [call for call in self._calls if flaw in call.flaws]
        tone = Tone.WARNING if calls else Tone.GOOD
        return Verdict(title, f"{len(calls):,}" if calls else "none", tone, meaning, [Link("call", calls)])

    def _application(self) -> list[str]:
        return self._cluster.world.trouble.groups.get(URL, [])

    def _story(self) -> list[str]:
        """Put the application's calls among the lines of the test's own clients and faults."""
        application = set(self._application())
        calls = sorted((call for call in self._calls if call.client in application), key=lambda call: call.end_s)
        left_out = len(calls) - STORY_LIMIT
        gap = [f"{'...':>{_TIME_COLUMNS}} {left_out} earlier calls of the application are left out"]
        # The test goes on at the instant in which a reply arrives, and a request can leave right after a fault.
        dated = [(call.end_s, 2 * call.is_unanswered, _line(call)) for call in calls[-STORY_LIMIT:]]
        dated += [(at_s, 2, _dated(at_s, text)) for at_s, text in self._failed_dials(application)]
        dated += [(at_s, 1, line) for at_s, line in self._cluster.dated_story()]
        return [*(gap if left_out > 0 else ()), *(line for *_, line in sorted(dated, key=lambda each: each[:2]))]

    def _failed_dials(self, application: Collection[str]) -> Iterator[tuple[float, str]]:
        """A call without a connection sends nothing. A client keeps trying, so only its first failure is shown."""
        failing = set()
        for dial in self._recording.dials:
            link = (dial.source, dial.target)
            if dial.has_connected:
                failing.discard(link)
            elif dial.source in application and link not in failing:
                failing.add(link)
                yield dial.at_s, f"{dial.source} cannot connect to {dial.target}"

    def _keys(self) -> list[Subject]:
        """Return the keys of the latest stale reads, then those of the latest calls."""
        latest = self._calls[::-1]
        calls = [*(call for call in latest if call.why), *latest]
        keys = dict.fromkeys(call.subject for call in calls if self._recording.replicas(call.subject).changes)
        return list(keys)[:_KEYS_LIMIT]

    def _replicas(self, key: Subject) -> Iterator[str]:
        recording = self._recording
        replicas = recording.replicas(key)
        owners = recording.owners(key)
        end = Moment(recording.end_s)
        yield f"replicas of {name_of(key)} at the end:"
        for node in recording.nodes:
            condition = recording.condition(node, end)
            name = node if condition == UP else f"{node} ({condition})"
            changes = replicas.until(node, end)
            if changes and (node in owners or not changes[-1].is_removal):
                yield f"    {name}: {changes[-1].held}, since {changes[-1].moment.at_s:.3f}"
            elif node in owners:
                yield f"    {name}: nothing"
        yield from (f"    {hint.node}: {hint.text}" for hint in replicas.hints_at(end))


def _line(call: ShownCall) -> str:
    request = call.requests[0]
    operation, _, value = request.label.partition(" ")
    key = name_of(call.subject, "'")
    given = f"{key}, {value}" if value else key
    terms = call.action.removeprefix(request.label)
    marks = "".join(f" ({mark})" for mark in call.marks)
    return _dated(
        call.end_s, f"{call.client} {operation}({given}){terms} on {request.frame.target} -> {call.outcome}{marks}"
    )


def _dated(at_s: float, text: str) -> str:
    return f"{at_s:{_TIME_COLUMNS}.3f} {text}"
