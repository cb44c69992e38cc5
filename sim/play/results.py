"""The results of runs, small enough to keep for many seeds, and their JSON.

The JSON is one object. Its top level has the counts, summed over the seeds, and these fields:

- ``passed``: whether the exit code is 0.
- ``local_reads``, ``clients`` and ``slowest_call_s``: whether reads were local, each client's zone and levels, and the
  longest latency.
- ``agreed_after_s``: the longest time until the replicas agreed, or null if they never did.
- ``guarantees``: each ``guarantee`` with its ``status`` and ``detail``.
- ``unmet_expectations``: the seeds that missed each bound.
- ``seeds_without_success`` and ``warnings``: as in the report.
- ``runs``: for each seed, its counts, latencies, ``errors`` and ``ring_changes``, and its figures by ``phases`` and
  ``kinds``.
- ``comparison`` and ``timeline``: on request, the results of each compared variant, and the key's history.
"""

from collections import Counter
from collections.abc import Sequence
from typing import Any, NamedTuple

import attrs

from ..faults.wording import counted
from .counts import Figures, Run, Totals, reported
from .expectations import measured, unbounded_losses
from .guarantees import Finding, Status, findings
from .load import Kind, Load
from .ring_changes import RingChange
from .scenario import Phase, Scenario


class Row(NamedTuple):
    """What one client saw in one phase."""

    phase: Phase
    client: str
    figures: Figures


class Expectation(NamedTuple):
    """One entry of ``[expect]``, and the figures of the runs that did not meet it, by seed."""

    name: str
    unmet: dict[int, float]


@attrs.frozen
class Result:
    """One run."""

    seed: int
    trace: str
    totals: Totals
    overall: Figures
    rows: list[Row]
    kinds: dict[Kind, Figures]
    errors: Counter[str]
    agreed_after_s: float | None
    findings: list[Finding]
    notable_key: str
    """The key with the most lost writes, or else with the most conflicts or stale reads. It may be empty."""
    ring_changes: Sequence[RingChange]
    warnings: Sequence[str]

    @classmethod
    def of(cls, run: Run) -> "Result":
        """Summarize a run."""
        phases = run.scenario.phases()
        seen = {client: run.over_time(client, [phase.begin_s for phase in phases]) for client in run.scenario.clients}
        losses = run.lost or run.lost_members or run.jobs.lost or run.reads.expired
        conflicts = run.second_holders or run.jobs.taken_twice or run.hidden
        harmed = losses or conflicts or run.reads.stale or run.reads.misses
        notable = run.lost_increments or Counter(call.key for call in harmed)
        return cls(
            seed=run.seed,
            trace=run.history.trace,
            totals=run.totals(),
            overall=run.figures(run.calls),
            rows=[Row(phase, client, seen[client][index]) for index, phase in enumerate(phases) for client in seen],
            kinds={kind: run.figures(run.of_kind(kind)) for kind in run.scenario.load.mix},
            errors=Counter(call.error for call in run.calls if call.error),
            agreed_after_s=run.agreed_after_s(),
            findings=findings(run),
            notable_key=max(sorted(notable), key=notable.__getitem__, default=""),
            ring_changes=run.history.ring_changes,
            warnings=run.history.warnings,
        )

    @property
    def slowest_s(self) -> float:
        """How long the slowest call took."""
        return self.overall.latency_max_s or 0.0

    def as_json(self, load: Load) -> dict[str, Any]:
        """Return its fields in JSON."""
        rows = [
            {"phase": phase.name, "begin_s": phase.begin_s, "end_s": phase.end_s, "client": client}
            | reported(figures, load)
            for phase, client, figures in self.rows
        ]
        return {
            "seed": self.seed,
            "trace": self.trace,
            **reported(self.overall, load),
            **reported(self.totals, load),
            "errors": dict(self.errors),
            "agreed_after_s": self.agreed_after_s,
            "ring_changes": [change._asdict() for change in self.ring_changes],
            "phases": rows,
            "kinds": {kind.value: reported(figures, load) for kind, figures in self.kinds.items()},
        }


@attrs.frozen
class Series:
    """The runs of a scenario with one set of settings, one for each seed."""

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
        expected = self.scenario.expected
        for name, (least, most) in expected.items():
            figures = {each.seed: measured(name, expected, each.totals, each.slowest_s) for each in self.results}
            found.append(Expectation(name, {seed: each for seed, each in figures.items() if not least <= each <= most}))
        return found

    @property
    def seeds_without_success(self) -> list[int]:
        """The runs that have tested nothing, because all their calls failed although the file does not expect that."""
        in_vain = [each.seed for each in self.results if each.totals.failed_calls == each.totals.calls]
        return in_vain if self.scenario.needs_success else []

    @property
    def slowest_s(self) -> float:
        """How long the slowest call of all runs took."""
        return max(result.slowest_s for result in self.results)

    @property
    def warnings(self) -> list[str]:
        """What the exit code does not show. A loss of data comes last."""
        warnings = list(dict.fromkeys(warning for result in self.results for warning in result.warnings))
        if losses := unbounded_losses(self.scenario.expected, self.totals):
            lost = " and ".join(
                counted(count, name.replace("_", " ").removesuffix("s")) for name, count in losses.items()
            )
            bounds = " and ".join(f"{name} = 0" for name in losses)
            warnings.append(f"{lost}, for which the file has no bound. To fail on that, add {bounds} under [expect].")
        return warnings

    @property
    def has_passed(self) -> bool:
        """Whether each run tested something, violated no guarantee, and met every expectation."""
        is_violated = any(finding.status is Status.VIOLATED for finding in self.findings)
        return not (is_violated or self.seeds_without_success or any(each.unmet for each in self.expectations))

    def as_json(self) -> dict[str, Any]:
        """Return its fields in JSON."""
        clients = {
            name: {"zone": own.zone or None}
            | {key: str(level) for key, level in self.scenario.levels_of(name)._asdict().items()}
            for name, own in self.scenario.clients.items()
        }
        return {
            "write_level": str(self.scenario.write_level),
            "read_level": str(self.scenario.read_level),
            "local_reads": self.scenario.cluster.local_reads,
            "clients": clients,
            **reported(self.totals, self.scenario.load),
            "slowest_call_s": self.slowest_s,
            "agreed_after_s": self.agreed_after_s,
            "guarantees": [finding._asdict() for finding in self.findings],
            "unmet_expectations": {each.name: list(each.unmet) for each in self.expectations if each.unmet},
            "seeds_without_success": self.seeds_without_success,
            "warnings": self.warnings,
            "runs": [result.as_json(self.scenario.load) for result in self.results],
        }

    def _joined(self, by_run: Sequence[Finding]) -> Finding:
        worst = min(by_run, key=lambda finding: list(Status).index(finding.status))
        if worst.status is Status.VIOLATED:
            return worst._replace(detail=f"seed {self.results[by_run.index(worst)].seed}: {worst.detail}")
        if worst.status is Status.HELD:
            checked = sum(finding.status is Status.HELD for finding in by_run)
            return worst._replace(detail=f"checked in {checked} of {len(by_run)} runs")
        return worst
