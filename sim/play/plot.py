"""Draws what the clients saw over time, with a column for each pair of levels and the faults shaded.

Importing this module needs matplotlib. Neither a display nor its global state is used.
"""

import math
from collections.abc import Sequence
from typing import Final

from matplotlib.axes import Axes
from matplotlib.figure import Figure
from matplotlib.lines import Line2D
from matplotlib.patches import Patch
from matplotlib.ticker import FuncFormatter, MaxNLocator, NullLocator

from ..faults.wording import counted, seconds
from .counts import Run
from .report import levels_of

_PERIODS_LIMIT: Final = 120
_SHADE: Final = "#f6e3c5"
_CLIENT_COLORS: Final = ("#0072b2", "#d55e00", "#009e73", "#cc79a7", "#56b4e9", "#e69f00", "#777777")
_LOST: Final = "#b2182b"
_HIDDEN: Final = "#542788"
_ROWS: Final = ("Failed calls / s", "Stale reads / s", "Slowest call", "Writes, cumulative")


def figure_of(runs: Sequence[Run]) -> Figure:
    """Return the plot of one scenario's runs."""
    scenario = runs[0].scenario
    figure = Figure(figsize=(max(8.5, 3.3 * len(runs)), 7), layout="constrained")
    grid = figure.subplots(len(_ROWS), len(runs), sharex=True, sharey="row", squeeze=False)
    for run, column in zip(runs, grid.T, strict=True):
        _draw_run(run, *column)
        for axes in column:
            _draw_background(run, axes)
    for axes, label in zip(grid[:, 0], _ROWS, strict=True):
        axes.set_ylabel(label)
        _scale(axes)
    figure.align_ylabels()
    faults = scenario.events[0].text if len(scenario.events) == 1 else counted(len(scenario.events), "fault")
    figure.suptitle(f"{scenario.name}, {faults}".replace("$", r"\$"), wrap=True)
    keys = [
        *(Patch(color=_color(index), label=f"client {client}") for index, client in enumerate(scenario.clients)),
        Line2D([], [], color=_LOST, label="lost writes"),
        Line2D([], [], color=_HIDDEN, linestyle="--", label="lost to a concurrent write"),
        Patch(color=_SHADE, label="fault"),
    ]
    figure.legend(handles=keys, loc="outside lower center", ncols=min(len(keys), 6), frameon=False)
    return figure


def _draw_run(run: Run, failed: Axes, stale: Axes, slowest: Axes, writes: Axes) -> None:
    scenario = run.scenario
    periods = min(_PERIODS_LIMIT, round(scenario.duration_s))
    step_s = scenario.duration_s / periods
    edges_s = [index * step_s for index in range(periods + 1)]
    seen = [run.over_time(client, edges_s[:-1]) for client in scenario.clients]
    _stack(failed, edges_s, [[each.failed_calls for each in figures] for figures in seen])
    _stack(stale, edges_s, [[each.stale_reads for each in figures] for figures in seen])
    for index, figures in enumerate(seen):
        times_s = [max(each.latency_max_s or 0.0, 1e-4) if each.calls else math.nan for each in figures]
        slowest.stairs(times_s, edges_s, baseline=None, color=_color(index), linewidth=1.3)
    slowest.set_yscale("log")
    for calls, color, style in ((run.lost, _LOST, "-"), (run.hidden, _HIDDEN, "--")):
        counts = [sum(call.begin_s < edge_s for call in calls) for edge_s in edges_s[1:]]
        writes.stairs(counts, edges_s, baseline=None, color=color, linestyle=style, linewidth=1.5)
    failed.set_title(levels_of(scenario).replace(", ", "\n"), fontsize=11)
    writes.set_xlabel("Seconds")


def _stack(axes: Axes, edges_s: list[float], counts_by_client: list[list[int]]) -> None:
    below = [0.0] * (len(edges_s) - 1)
    for index, counts in enumerate(counts_by_client):
        above = [base + count / edges_s[1] for base, count in zip(below, counts, strict=True)]
        axes.stairs(above, edges_s, baseline=below, fill=True, color=_color(index))
        below = above
    total = sum(map(sum, counts_by_client))
    axes.text(0.98, 0.95, f"{total:,} in all" if total else "none", transform=axes.transAxes, ha="right", va="top")


def _draw_background(run: Run, axes: Axes) -> None:
    for event in run.scenario.events:
        axes.axvspan(event.begin_s, event.end_s, color=_SHADE, linewidth=2, zorder=0)
    axes.set_xlim(0, run.scenario.duration_s)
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


def _color(index: int) -> str:
    return _CLIENT_COLORS[index % len(_CLIENT_COLORS)]
