"""The markers of a namespace's glob patterns, indexed by the literal bytes at both ends of each pattern.

A key is matched only against the patterns whose ends it has, which takes one lookup for each distinct pair of lengths.
Patterns such as ``*:cart:*`` have the same empty ends, so each of them is matched.
"""

from collections.abc import Callable
from typing import NamedTuple

import attrs

from dynacache.common.wire.patterns import compile_pattern, literals_of


class _Lengths(NamedTuple):
    prefix: int
    suffix: int


_Matchers = dict[bytes, Callable[[bytes], object]]
"""Compiled patterns, by their text."""


@attrs.define(eq=False)
class PatternIndex:
    """The timestamps of patterns. False while there are none."""

    stamps: dict[bytes, int] = attrs.field(factory=dict)
    _by_ends: dict[_Lengths, dict[bytes, _Matchers]] = attrs.field(factory=dict)
    """By the lengths of their ends, and then by both ends joined."""
    _most_steps: int | None = 0

    def __bool__(self) -> bool:
        return bool(self.stamps)

    @property
    def most_steps(self) -> int:
        """The most lookups and matches that one key can take."""
        if self._most_steps is None:
            self._most_steps = sum(1 + max(map(len, group.values())) for group in self._by_ends.values())
        return self._most_steps

    def put(self, pattern: bytes, stamp: int) -> None:
        """Add or renew a pattern. Raises ``InvalidRequest``."""
        if pattern not in self.stamps:
            matches = compile_pattern(pattern)
            lengths, ends = _ends_of(pattern)
            self._by_ends.setdefault(lengths, {}).setdefault(ends, {})[pattern] = matches
            self._most_steps = None
        self.stamps[pattern] = stamp

    def remove(self, pattern: bytes) -> None:
        """Remove a pattern that exists."""
        del self.stamps[pattern]
        lengths, ends = _ends_of(pattern)
        group = self._by_ends[lengths]
        del group[ends][pattern]
        if not group[ends]:
            del group[ends]
        if not group:
            del self._by_ends[lengths]
        self._most_steps = None

    def newest_for(self, key: bytes, least: int) -> int:
        """Return the newest timestamp of the patterns that match a key, or 0 if it is below ``least``."""
        newest = 0
        key_length = len(key)
        for (prefix_length, suffix_length), group in self._by_ends.items():
            matchers = group.get(key[:prefix_length] + key[key_length - suffix_length :])
            if matchers is None:
                continue
            for pattern, matches in matchers.items():
                stamp = self.stamps[pattern]
                if stamp >= least and stamp > newest and matches(key):
                    newest = stamp
        return newest


def _ends_of(pattern: bytes) -> tuple[_Lengths, bytes]:
    prefix, suffix, _ = literals_of(pattern)
    return _Lengths(len(prefix), len(suffix)), prefix + suffix
