"""The report of ``bench --expiry``."""

import attrs

from dynacache.bench.expiry.live import WITHIN_S, ExpiryFigures
from dynacache.bench.expiry.turns import TurnFigures
from dynacache.bench.load.phases import phases_table
from dynacache.bench.targets import Target, with_targets
from dynacache.cli.output import Result, Table

__all__ = ["expiry_report"]

_EXPIRY_PAUSE_MS = 5
_LATE_S = 2
_P99_FACTOR = 2


def expiry_report(figures: ExpiryFigures) -> Result:
    """The report of a million entries that expire."""
    targets = [
        Target(
            "seconds that an entry was there after its expiry",
            round(figures.late_s, 2),
            _LATE_S,
            "longest delay in freeing an entry (s)",
        ),
        Target("entries never freed", figures.left, 0),
        Target("p99, times the quiet one", round(figures.p99_factor, 2), _P99_FACTOR, "p99 relative to the baseline"),
        Target("longest pause, ms of the node", round(figures.pause_ms, 2), _EXPIRY_PAUSE_MS, "longest pause (ms)"),
        Target("failed requests", figures.quiet.failures + figures.meanwhile.failures, 0),
    ]
    turns = figures.turns
    targets += [
        Target(
            "core of a node: longest turn, ms of processor",
            turns.longest_turn_ms,
            _EXPIRY_PAUSE_MS,
            "node core: longest turn (CPU ms)",
        ),
        Target(
            "core of a node: seconds from the end of a second until all due in it was gone",
            turns.late_s,
            1,
            "node core: longest delay in freeing an entry (s)",
        ),
        Target("core of a node: entries never freed", turns.left, 0, "node core: entries never freed"),
    ]
    title = f"one node, {figures.entries:,} entries that expire within {WITHIN_S:.0f} s"
    loads = {"baseline": figures.quiet, "during expiry": figures.meanwhile}
    return with_targets({"case": title} | attrs.asdict(figures), (phases_table(title, loads), _turns(turns)), targets)


def _turns(turns: TurnFigures) -> Table:
    columns = (
        *("us/expired entry", "turns", "longest turn ms", "baseline p99 ms", "p99 during expiry ms"),
        *("delay s", "resident MiB: empty", "full", "after"),
    )
    row = (
        *(f"{turns.entry_us:.2f}", f"{turns.turns:,}", f"{turns.longest_turn_ms:.2f}", f"{turns.quiet_p99_ms:.3f}"),
        *(f"{turns.meanwhile_p99_ms:.3f}", f"{turns.late_s:.2f}"),
        *(f"{each / 2**20:.0f}" for each in turns.resident_bytes),
    )
    return Table("node core without I/O, by CPU time", columns, (row,))
