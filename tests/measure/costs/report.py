"""Judges the figures, and prints them with the worst row first."""

import attrs

from tests.measure.costs.cases import Case
from tests.measure.costs.timing import Cost

GROWTH_LIMIT = 10
RATIO_LIMIT = 100
GROWING_TARGET = 10
COSTLY_TARGET = 5
"""How many rows may exceed each limit."""

_TITLE_WIDTH = 72
_SLOW_FIRST_S = 0.05


@attrs.define
class Result:
    case: Case
    costs: dict[str, Cost] = attrs.field(factory=dict)
    """By size, smallest first."""
    errors: list[str] = attrs.field(factory=list)

    @property
    def growth(self):
        """Of the nodes or the Python client, whichever is greater."""
        costs = list(self.costs.values())
        if not costs:
            return 0
        first, last = costs[0], costs[-1]
        return max(last.nodes_s / first.nodes_s, last.client_s / first.client_s if first.client_s else 0)

    @property
    def ratio(self):
        return max((cost.nodes_s / cost.redis_s for cost in self.costs.values()), default=0)

    @property
    def is_growing(self):
        return self.case.is_flat and self.growth > GROWTH_LIMIT

    @property
    def is_costly(self):
        return self.ratio > RATIO_LIMIT

    @property
    def excess(self):
        return max(self.ratio / RATIO_LIMIT, self.case.is_flat * self.growth / GROWTH_LIMIT)


def _line(title, cells, growth, client, first):
    sizes = "".join(f"{cell:>18}" for cell in cells)
    return f"{title[:_TITLE_WIDTH]:{_TITLE_WIDTH}}{sizes}{growth:>8}{client:>9}{first:>9}".rstrip() + "\n"


def _row(result, sizes):
    costs = [result.costs.get(size) for size in sizes]
    cells = [f"{cost.nodes_s * 1e6:,.0f} ({cost.nodes_s / cost.redis_s:,.0f})" if cost else "failed" for cost in costs]
    last = costs[-1] or Cost(0, 0, 0, 0)
    has_slow_first = last.first_s > max(_SLOW_FIRST_S, GROWTH_LIMIT * last.nodes_s)
    return _line(
        title=f"{'!' if result.excess > 1 else ' '} {result.case.title}",
        cells=cells,
        growth=f"{result.growth:,.1f}" if result.case.is_flat else "linear",
        client=f"{last.client_s * 1e6:,.0f}" if last.client_s else "",
        first=f"{last.first_s * 1e6:,.0f}" if has_slow_first else "",
    )


def table(results, sizes, top=None):
    heading = _line("Microseconds of CPU (times Redis's)", sizes, "growth", "client", "first")
    worst_first = sorted(results, key=lambda result: -result.excess)
    return heading + "".join(_row(result, sizes) for result in worst_first[:top])


def _counts(results):
    return sum(result.is_growing for result in results), sum(result.is_costly for result in results)


def summary(results):
    failures = [f"failed: {result.case.title}, {error}\n" for result in results for error in result.errors]
    growing, costly = _counts(results)
    return "".join(failures) + (
        f"Of {len(results)} rows, {growing} grow more than {GROWTH_LIMIT} times (target: {GROWING_TARGET}),"
        f" and {costly} take over {RATIO_LIMIT} times Redis's CPU time (target: {COSTLY_TARGET}).\n"
    )


def is_within_targets(results):
    growing, costly = _counts(results)
    return growing <= GROWING_TARGET and costly <= COSTLY_TARGET and not any(result.errors for result in results)
