"""The results of runs, small enough to keep for many seeds, and their JSON."""

from collections import Counter
from collections.abc import Sequence
from typing import Any, NamedTuple

import attrs

from .counts import Figures, Run, Totals
from .guarantees import Finding, Status, findings
from .scenario import Phase, Scenario


class Row(NamedTuple):
    """What one client saw in one phase."""

    phase: Phase
    client: str
    figures: Figures


class Expectation(NamedTuple):
    """One entry of ``[expect]``, and the totals of the runs that did not meet it, by seed."""

    name: str
    misses: dict[int, int]


@attrs.frozen
class Result:
    """One run."""

    seed: int
    trace: str
    totals: Totals
    overall: Figures
    rows: list[Row]
    errors: Counter[str]
    agreed_after_s: float | None
    findings: list[Finding]
    notable_key: str
    """The key with the most lost writes, or else with the most conflicts or stale reads. It may be empty."""

    @classmethod
    def of(cls, run: Run) -> "Result":
        """Summarize a run."""
        phases = run.scenario.phases()
        seen = {client: run.over_time(client, [phase.begin_s for phase in phases]) for client in run.scenario.clients}
        notable = Counter(call.key for call in run.lost or run.hidden or run.stale)
        return cls(
            seed=run.seed,
            trace=run.history.trace,
            totals=run.totals(),
            overall=run.figures(run.calls),
            rows=[Row(phase, client, seen[client][index]) for index, phase in enumerate(phases) for client in seen],
            errors=Counter(call.error for call in run.calls if call.error),
            agreed_after_s=run.agreed_after_s(),
            findings=findings(run),
            notable_key=max(sorted(notable), key=notable.__getitem__, default=""),
        )

    def as_json(self) -> dict[str, Any]:
        """Return its fields in JSON."""
        rows = [
            {"phase": phase.name, "begin_s": phase.begin_s, "end_s": phase.end_s, "client": client} | figures._asdict()
            for phase, client, figures in self.rows
        ]
        return {
            "seed": self.seed,
            "trace": self.trace,
            **self.overall._asdict(),
            **self.totals._asdict(),
            "errors": dict(self.errors),
            "agreed_after_s": self.agreed_after_s,
            "phases": rows,
        }


@attrs.frozen
class Series:
    """The runs of a scenario at one pair of levels, one for each seed."""

    scenario: Scenario
    results: list[Result]

    @property
    def totals(self) -> Totals:
        """The sums over all runs."""
        return Totals(*map(sum, zip(*(result.totals for result in self.results), strict=True)))

    @property
    def agreed_after_s(self) -> float | None:
        """The longest time that the replicas took to agree, or None if in some run they never did."""
        times_s = [result.agreed_after_s for result in self.results if result.agreed_after_s is not None]
        return max(times_s) if len(times_s) == len(self.results) else None

    @property
    def findings(self) -> list[Finding]:
        """The verdict on each guarantee over all runs."""
        if len(self.results) == 1:
            return self.results[0].findings
        return [self._joined(each) for each in zip(*(result.findings for result in self.results), strict=True)]

    @property
    def expectations(self) -> list[Expectation]:
        """Each bound applies to every run by itself."""
        found = []
        for name, (least, most) in self.scenario.expected.items():
            totals = {result.seed: getattr(result.totals, name) for result in self.results}
            misses = {seed: total for seed, total in totals.items() if not least <= total <= most}
            found.append(Expectation(name, misses))
        return found

    @property
    def has_passed(self) -> bool:
        """Whether no guarantee was violated, and every expectation was met."""
        is_violated = any(finding.status is Status.VIOLATED for finding in self.findings)
        return not is_violated and not any(each.misses for each in self.expectations)

    def as_json(self) -> dict[str, Any]:
        """Return its fields in JSON."""
        return {
            "write_level": str(self.scenario.write_level),
            "read_level": str(self.scenario.read_level),
            **self.totals._asdict(),
            "agreed_after_s": self.agreed_after_s,
            "guarantees": [finding._asdict() for finding in self.findings],
            "unmet_expectations": {each.name: list(each.misses) for each in self.expectations if each.misses},
            "runs": [result.as_json() for result in self.results],
        }

    def _joined(self, by_run: Sequence[Finding]) -> Finding:
        worst = min(by_run, key=lambda finding: list(Status).index(finding.status))
        if worst.status is Status.VIOLATED:
            return worst._replace(detail=f"seed {self.results[by_run.index(worst)].seed}: {worst.detail}")
        if worst.status is Status.HELD:
            checked = sum(finding.status is Status.HELD for finding in by_run)
            return worst._replace(detail=f"checked in {checked} of {len(by_run)} runs")
        return worst
