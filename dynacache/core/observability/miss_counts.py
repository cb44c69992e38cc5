"""Misses by reason and by key prefix, since the start and recently, in bounded memory.

Since the start, the ``PREFIXES_LIMIT`` prefixes that miss most have a row of their own, which Space-Saving decides.
Keys such as ``<user>:profile`` make a prefix each, and a table of the first thousand would never show the prefix that
began to miss today. What was counted for a prefix that lost its row stays counted under *other*, so for each reason the
rows and *other* together are exactly the total.

A cache misses often, so a miss is only added to a small table, which `settle` empties into the others.
"""

from collections.abc import Iterable, Sequence
from typing import Any, Final

import attrs

from dynacache.common.namespaces.names import DEFAULT, namespace_of, prefix_length
from dynacache.core.observability.activity import REASONS, Activity
from dynacache.core.observability.prefixes import prefix_of_key
from dynacache.core.observability.recent import Recent
from dynacache.core.observability.space_saving import SpaceSaving

PREFIXES_LIMIT: Final = 1_024
"""Prefixes that have a row."""

_UNSETTLED_LIMIT: Final = 128


@attrs.frozen
class PrefixMisses:
    """One row. ``prefix`` is qualified by its namespace as keys are; ``by_reason`` is indexed by ``MissReason``."""

    prefix: bytes
    """Empty for keys without a delimiter, and for those that begin with one."""
    by_reason: tuple[int, ...]
    error: int
    """Misses at most that the prefix had before it got its row."""


@attrs.define(eq=False)
class MissCounts:
    """The counters of one node. Call `settle` before reading any but ``by_reason``."""

    delimiter: bytes = b":"
    activity: Activity = attrs.field(factory=Activity)
    """Gets the misses of each namespace."""
    recent: Recent[bytes] = attrs.field(init=False, factory=Recent)
    """By prefix."""
    by_reason: list[int] = attrs.field(init=False, factory=lambda: [0] * len(REASONS))
    other: list[int] = attrs.field(init=False, factory=lambda: [0] * len(REASONS))
    """Of prefixes without a row."""
    _unsettled: dict[tuple[bytes, int], int] = attrs.field(init=False, factory=dict)
    _rows: dict[bytes, list[int]] = attrs.field(init=False, factory=dict)
    _frequent: SpaceSaving[bytes] = attrs.field(init=False, factory=lambda: SpaceSaving(PREFIXES_LIMIT))

    def count(self, misses: Iterable[Sequence[Any]]) -> None:
        """Count misses given as tuples that begin (key, when, level, reason)."""
        unsettled = self._unsettled
        for miss in misses:
            key = miss[0]
            reason = miss[3]
            self.by_reason[reason] += 1
            if key[0]:
                prefix = prefix_of_key(key, self.delimiter)
            else:
                head = prefix_length(key)
                prefix = key[:head] + prefix_of_key(key[head:], self.delimiter)
            cell = prefix, reason
            unsettled[cell] = unsettled.get(cell, 0) + 1
        if len(unsettled) >= _UNSETTLED_LIMIT:
            self.settle()

    def settle(self) -> None:
        """Bring the rows and the recent counts up to date."""
        for (prefix, reason), count in self._unsettled.items():
            loser = self._frequent.add(prefix, count)
            if loser is not None:
                self._demote(loser)
            if prefix not in self._rows:
                self._rows[prefix] = [0] * len(REASONS)
            self._rows[prefix][reason] += count
            self.recent.add(prefix, REASONS[reason], count)
            self.activity.add(namespace_of(prefix) if prefix else DEFAULT, REASONS[reason], count)
        self._unsettled.clear()

    def rows(self, limit: int) -> list[PrefixMisses]:
        """Return up to ``limit`` rows, those that miss most first."""
        self.settle()
        return [PrefixMisses(each.item, tuple(self._rows[each.item]), each.error) for each in self._frequent.top(limit)]

    def _demote(self, prefix: bytes) -> None:
        for reason, count in enumerate(self._rows.pop(prefix)):
            self.other[reason] += count
