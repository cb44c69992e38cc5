"""Counts of about the last minute, by name and figure, in bounded memory.

Names come from users: namespaces and key prefixes. When a period has too many, the half with the lowest counts is
added to `OTHERS`. So each figure's sum over all names stays exact, and a frequent name keeps its row.
"""

from collections import Counter, defaultdict, deque
from typing import Final, Generic, TypeVar

import attrs

PERIOD_S: Final = 10.0
PERIODS: Final = 7
"""They include the one that has just begun."""
NAMES_LIMIT: Final = 512
"""Names in one period."""
OTHERS: Final = None
"""Stands for the names that have no row."""

NameT = TypeVar("NameT", str, bytes)


@attrs.define
class _Period(Generic[NameT]):
    began_s: float | None
    """None until the first tick."""
    rows: dict[NameT | None, dict[str, int]] = attrs.field(factory=dict)


@attrs.define(eq=False)
class Recent(Generic[NameT]):
    """The counts. Call `tick` about once a second."""

    period_s: float = PERIOD_S
    _periods: deque[_Period[NameT]] = attrs.field(factory=lambda: deque([_Period(None)], PERIODS), init=False)

    def add(self, name: NameT | None, figure: str, count: int) -> None:
        """Add to one figure of a name."""
        rows = self._periods[-1].rows
        row = rows.get(name)
        if row is None:
            if len(rows) >= NAMES_LIMIT:
                self._drop_rare_names()
            row = rows.setdefault(name, {})
        row[figure] = row.get(figure, 0) + count

    def tick(self, now_s: float) -> None:
        """Begin a new period when it is time."""
        period = self._periods[-1]
        if period.began_s is None:
            period.began_s = now_s
        elif now_s >= period.began_s + self.period_s:
            self._periods.append(_Period(now_s))

    def seconds(self, now_s: float) -> float:
        """Return the time that the counts cover. It is at least a second, so that a new node has sane rates."""
        began_s = self._periods[0].began_s
        return 1.0 if began_s is None else max(1.0, now_s - began_s)

    def rows(self, limit: int) -> dict[NameT | None, Counter[str]]:
        """Return the figures of the ``limit`` names with the highest counts, and of `OTHERS`."""
        sums: defaultdict[NameT | None, dict[str, int]] = defaultdict(dict)
        for period in self._periods:
            for name, row in period.rows.items():
                _add_row(sums[name], row)
        return {name: Counter(row) for name, row in _highest(sums, limit).items()}

    def _drop_rare_names(self) -> None:
        rows = self._periods[-1].rows
        kept = _highest(rows, NAMES_LIMIT // 2)
        rows.clear()
        rows.update(kept)


def _highest(rows: dict[NameT | None, dict[str, int]], limit: int) -> dict[NameT | None, dict[str, int]]:
    """Return the highest rows, and the sum of the rest."""
    others = rows.pop(OTHERS, {})
    ordered = sorted(rows.items(), key=lambda item: -sum(item[1].values()))
    for _, row in ordered[limit:]:
        _add_row(others, row)
    return {**dict(ordered[:limit]), OTHERS: others}


def _add_row(sums: dict[str, int], row: dict[str, int]) -> None:
    for figure, count in row.items():
        sums[figure] = sums.get(figure, 0) + count
