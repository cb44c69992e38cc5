"""The report of ``bench --hit-ratio``."""

from collections.abc import Sequence

import attrs

from dynacache.bench.eviction.hit_ratio import POLICIES, HitRatio
from dynacache.bench.eviction.libraries import LIBRARIES
from dynacache.cli.output import Result, Table

__all__ = ["hit_ratio_report"]

_LRU_POINTS = 1.0
_BEST_POINTS = 2.0


def hit_ratio_report(found: Sequence[HitRatio]) -> Result:
    """Tabulate the hit ratios. The exit code is 1 if a policy falls too far behind exact LRU or the best library."""
    systems = list(dict.fromkeys(each.system for each in found))
    by_case: dict[tuple[str, str, float, int], dict[str, HitRatio]] = {}
    for each in found:
        by_case.setdefault((each.trace, each.unit, each.share, each.capacity), {})[each.system] = each
    rows, failures, verdicts = [], [], []
    for (trace, unit, share, capacity), reached in by_case.items():
        ratio = {system: 100 * each.hit_ratio for system, each in reached.items()}
        behind_exact = ratio["exact lru"] - ratio["lru"]
        libraries = [ratio[name] for name in LIBRARIES if name in ratio]
        behind_best = max(libraries) - max(ratio[name] for name in POLICIES) if libraries else None
        cells = [f"{ratio[system]:.2f}" if system in ratio else "-" for system in systems]
        shown = "-" if behind_best is None else f"{-behind_best:+.2f}"
        rows.append((trace, unit, f"{share:.0%}", f"{capacity:,}", *cells, shown, f"{-behind_exact:+.2f}"))
        case = f"{trace} by {unit} at {share:.0%}"
        verdicts.append({"case": case, "best_behind_library": behind_best, "lru_behind_exact": behind_exact})
        if behind_exact > _LRU_POINTS:
            failures.append(f"{case}: lru is {behind_exact:.2f} points behind exact LRU")
        if behind_best is not None and behind_best > _BEST_POINTS:
            failures.append(f"{case}: the best policy is {behind_best:.2f} points behind the best library")
    columns = ("trace", "unit", "size", "capacity", *systems, "best - library", "lru - exact")
    record = {"measured": [attrs.asdict(each) for each in found], "verdicts": verdicts}
    return Result(
        record,
        tables=(Table("hit ratio, %", columns, tuple(rows)), _times(found, systems)),
        error="; ".join(failures),
        exit_code=1 if failures else 0,
    )


def _times(found: Sequence[HitRatio], systems: Sequence[str]) -> Table:
    rows = []
    for system in systems:
        times = [each.ns_per_access for each in found if each.system == system]
        rows.append((system, f"{sum(times) / len(times):,.0f}", f"{min(times):,.0f}", f"{max(times):,.0f}"))
    return Table("time per access, including inserts, ns", ("system", "mean", "min", "max"), tuple(rows))
