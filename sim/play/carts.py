"""What the carts of a scenario hold.

The call that writes ``v7`` adds article 7 to the carts that it has read. So a value's articles follow from the calls.
"""

from collections import defaultdict
from collections.abc import Collection, Iterable, Mapping, Sequence
from itertools import groupby
from typing import Final

import attrs

from .load import Call, Kind
from .versions import Value, Versions

_RANGES_SHOWN: Final = 12


@attrs.frozen
class Carts:
    """The carts of one run."""

    additions: Sequence[Call]
    """The acknowledged calls that added an article."""
    lost: set[Call]
    """Those whose article is in no final cart, although no cart with it has expired."""
    final: Mapping[str, Sequence[int]]
    """The values of each cart at the end, as its clients would read them."""
    siblings: set[Value]
    """The values that a merge has read beside another, or that are left beside another."""
    unresolved: Sequence[str]
    """The carts that have siblings at the end."""
    _by_value: Mapping[Value, Call]

    @classmethod
    def of(cls, calls: Iterable[Call], versions: Versions) -> "Carts":
        """Follow each article from its addition to the end of the run."""
        by_value = {Value(call.key, call.value): call for call in calls if call.adds_article and call.value is not None}
        held = {key: versions.at_end(key) for key in sorted({value.key for value in by_value})}
        reads_siblings = any(call.kind is Kind.MERGE for call in by_value.values())
        final = {key: numbers if reads_siblings else numbers[:1] for key, numbers in held.items()}
        remaining = [Value(key, number) for key, numbers in final.items() for number in numbers]
        kept = _sources(by_value, [*remaining, *versions.ended()])
        additions = [call for call in by_value.values() if call.is_acknowledged]
        lost = {call for call in additions if Value(call.key, call.value) not in kept}
        groups = [*held.items(), *((call.key, call.merged) for call in by_value.values())]
        siblings = {Value(key, number) for key, numbers in groups if len(numbers) > 1 for number in numbers}
        unresolved = [key for key, numbers in held.items() if len(numbers) > 1]
        return cls(additions, lost, final, siblings, unresolved, by_value)

    def articles(self, key: str, numbers: Iterable[int]) -> list[int]:
        """Return the articles that some values of a cart have between them."""
        sources = _sources(self._by_value, [Value(key, number) for number in numbers])
        return sorted(value.number for value in sources if value.number is not None)

    def last_holders(self) -> dict[Call, int]:
        """Return the last value that had the article of each lost addition."""
        last: dict[Value, int] = defaultdict(int)
        for value in sorted(self._by_value, reverse=True):  # a value is numbered after those that it has read
            last[value] = last[value] or value.number or 0
            for number in self._by_value[value].merged:
                source = Value(value.key, number)
                last[source] = max(last[source], last[value])
        return {call: last[Value(call.key, call.value)] for call in self.lost}


def _sources(by_value: Mapping[Value, Call], values: Iterable[Value]) -> set[Value]:
    """Return some values of carts, and all from which they were made."""
    found: set[Value] = set()
    waiting = [value for value in values if value in by_value]
    while waiting:
        value = waiting.pop()
        if value not in found:
            found.add(value)
            waiting += [Value(value.key, number) for number in by_value[value].merged]
    return found


def articles_text(articles: Collection[int]) -> str:
    """List sorted articles, as in "articles 1-4, 7"."""
    runs = [[article for _, article in run] for _, run in groupby(enumerate(articles), lambda pair: pair[1] - pair[0])]
    ranges = [f"{run[0]}-{run[-1]}" if len(run) > 1 else str(run[0]) for run in runs]
    if len(ranges) > _RANGES_SHOWN:
        return f"{len(articles):,} articles, ending with {', '.join(ranges[-_RANGES_SHOWN:])}"
    return f"article{'' if len(articles) == 1 else 's'} {', '.join(ranges)}" if ranges else "no articles"
