"""Draws what the clients saw over time, with a column for each pair of levels and a bar for each fault.

Importing this module needs matplotlib. Neither a display nor its global state is used.
"""

import math
import textwrap
from collections import Counter
from collections.abc import Collection, Mapping, Sequence
from itertools import accumulate, cycle
from typing import Final

from matplotlib.axes import Axes
from matplotlib.figure import Figure
from matplotlib.ticker import FuncFormatter, MaxNLocator, NullLocator

from ..faults.wording import counted, seconds
from .counts import Run
from .load import Call, Kind
from .scenario import Event, Scenario

_PERIODS_LIMIT: Final = 60
_FAULT: Final = "#e0a84c"
_COLORS: Final = ("#0072b2", "#56b4e9", "#777777", "#009e73", "#d55e00", "#cc79a7", "#332288", "#999933")
_KIND_COLORS: Final = dict(zip(Kind, (*_COLORS, "#44aa99", "#661100", "#ddcc77", "#aa4499", "#117733"), strict=True))
_LINE_COLORS: Final = ("#b2182b", "#542788", "#d55e00", "#009e73", "#0072b2")
_DASHES: Final = ("-", "--", ":", "-.")
_ROWS: Final = ("Failed calls / s", "Wrong reads / s", "Slowest call", "Writes, cumulative")
_ROW_INCHES: Final = 1.6
_LINE_INCHES: Final = 0.2
_CHARACTERS_PER_INCH: Final = 12


def figure_of(runs: Sequence[Run]) -> Figure:
    """Return the plot of one scenario's runs."""
    scenario = runs[0].scenario
    width = max(9.5, 2.8 * len(runs) + 2.3)
    title = _title(scenario, int(width * _CHARACTERS_PER_INCH))
    lanes = _lanes(scenario)
    heights = [_LINE_INCHES * (max(lanes, default=0) + 1), *[_ROW_INCHES] * len(_ROWS)]
    figure = Figure(figsize=(width, sum(heights) + _LINE_INCHES * (len(title) + 5)), layout="constrained")
    grid = figure.subplots(len(heights), len(runs), sharex=True, sharey="row", squeeze=False, height_ratios=heights)
    for run, (top, *column) in zip(runs, grid.T, strict=True):
        _draw_faults(run.scenario, lanes, top)
        _draw_run(run, *column)
        for axes in column:
            _draw_background(scenario, axes)
    for row, label in zip(grid[1:], _ROWS, strict=True):
        row[0].set_ylabel(label)
        _scale(row[0])
        columns = math.ceil(len(row[-1].get_legend_handles_labels()[1]) / len(_COLORS))
        row[-1].legend(loc="center left", bbox_to_anchor=(1.02, 0.5), frameon=False, fontsize=9, ncols=columns)
    figure.align_ylabels()
    figure.suptitle("\n".join(title), x=0.01, ha="left", fontsize=10, parse_math=False)
    return figure


def _title(scenario: Scenario, characters: int) -> list[str]:
    faults = [f"Fault {number}, {event.text}" for number, event in enumerate(scenario.events, 1)]
    return [line for text in (scenario.name, *faults) for line in textwrap.wrap(text, characters)]


def _lanes(scenario: Scenario) -> list[int]:
    """Return a row for each fault, so that no bar covers another."""
    ends_s: dict[int, float] = {}
    lanes = []
    for event in scenario.events:
        lane = next((lane for lane, end_s in ends_s.items() if end_s < event.begin_s), len(ends_s))
        ends_s[lane] = event.begin_s + _bar_s(scenario, event)
        lanes.append(lane)
    return lanes


def _bar_s(scenario: Scenario, event: Event) -> float:
    """Even a fault that is over at once has room for its number."""
    return max(event.end_s - event.begin_s, scenario.duration_s / 40)


def _draw_faults(scenario: Scenario, lanes: list[int], axes: Axes) -> None:
    for number, (event, lane) in enumerate(zip(scenario.events, lanes, strict=True), 1):
        length_s = _bar_s(scenario, event)
        axes.barh(-lane, length_s, 0.9, event.begin_s, color=_FAULT)
        label = f"{number}: {event.kind}" if length_s > scenario.duration_s / 3 else str(number)
        axes.text(event.begin_s + length_s / 2, -lane, label, ha="center", va="center", fontsize=8)
    axes.set_axis_off()
    title = str(scenario.common_levels or "the levels, of each client")
    if scenario.compares_local_reads:
        title += ", with local reads" if scenario.cluster.local_reads else ", without local reads"
    axes.set_title(title.replace(", ", "\n"), fontsize=11)


def _draw_run(run: Run, failed: Axes, reads: Axes, slowest: Axes, writes: Axes) -> None:
    scenario = run.scenario
    periods = min(_PERIODS_LIMIT, round(scenario.duration_s))
    edges_s = [index * scenario.duration_s / periods for index in range(periods + 1)]
    failures = {kind.value: [call for call in run.of_kind(kind) if call.error] for kind in scenario.load.mix}
    _stack(failed, edges_s, failures, {kind.value: color for kind, color in _KIND_COLORS.items()})
    removed = run.reads.deleted | run.reads.invalidated
    wrong = {
        "overwritten value": run.reads.stale - removed,
        "deleted or invalidated": removed,
        "miss": run.reads.misses,
    }
    _stack(reads, edges_s, wrong, dict(zip(wrong, ("#e69f00", "#882255", "#222222"), strict=True)))
    for client, color, dashes in zip(scenario.clients, cycle(_COLORS[::2]), cycle(_DASHES), strict=False):
        seen = run.over_time(client, edges_s[:-1])
        times_s = [max(each.latency_max_s or 0.0, 1e-4) if each.calls else math.nan for each in seen]
        slowest.stairs(times_s, edges_s, baseline=None, color=color, linestyle=dashes, label=f"client {client}")
    slowest.set_yscale("log")
    _draw_writes(run, edges_s, writes)


def _draw_writes(run: Run, edges_s: list[float], axes: Axes) -> None:
    """The final sums do not show which increments were lost, so those have only a total."""
    lines = {"lost later": run.lost | run.lost_members | run.jobs.lost, "lost to a concurrent one": run.hidden}
    conflicts = (
        (Kind.ADD, "second winner of add", run.second_winners),
        (Kind.LOCK, "second holder of a lock", run.second_holders),
        (Kind.POP, "pop of a job taken twice", run.jobs.repeated_pops),
    )
    lines |= {label: calls for kind, label, calls in conflicts if kind in run.scenario.load.mix}
    for (label, calls), color, dashes in zip(lines.items(), _LINE_COLORS, cycle(_DASHES), strict=False):
        counts = list(accumulate(_by_period(calls, edges_s)))
        axes.stairs(counts, edges_s, baseline=None, color=color, linestyle=dashes, linewidth=1.5, label=label)
    if run.lost_increments:
        _note(axes, f"also {counted(run.lost_increments.total(), 'lost increment')}")
    axes.set_xlabel("Seconds")


def _stack(axes: Axes, edges_s: list[float], layers: Mapping[str, Collection[Call]], colors: Mapping[str, str]) -> None:
    below = [0.0] * (len(edges_s) - 1)
    for label, calls in layers.items():
        above = [base + count / edges_s[1] for base, count in zip(below, _by_period(calls, edges_s), strict=True)]
        axes.stairs(above, edges_s, baseline=below, fill=True, color=colors[label], label=label)
        below = above
    total = sum(map(len, layers.values()))
    _note(axes, f"{total:,} in all" if total else "none")


def _by_period(calls: Collection[Call], edges_s: list[float]) -> list[int]:
    """Count calls by the period in which they began. The initial writes belong to the first."""
    counts = Counter(max(0, int(call.begin_s / edges_s[1])) for call in calls)
    return [counts[index] for index in range(len(edges_s) - 1)]


def _note(axes: Axes, text: str) -> None:
    axes.text(0.98, 0.97, text, transform=axes.transAxes, ha="right", va="top")


def _draw_background(scenario: Scenario, axes: Axes) -> None:
    for event in scenario.events:
        axes.axvspan(event.begin_s, event.end_s, color=_FAULT, alpha=0.2, zorder=0)
    axes.set_xlim(0, scenario.duration_s)
    axes.spines[["top", "right"]].set_visible(False)


def _scale(axes: Axes) -> None:
    low, high = axes.get_ylim()
    if axes.get_yscale() == "log":
        axes.set_ylim(min(low, 0.001), max(high, 0.01))
        axes.yaxis.set_major_formatter(FuncFormatter(lambda value_s, _: seconds(value_s)))
        axes.yaxis.set_minor_locator(NullLocator())
    else:
        top = 1.15 * max(high, 1)
        axes.set_ylim(-0.03 * top, top)
        axes.yaxis.set_major_locator(MaxNLocator(4, integer=True))
