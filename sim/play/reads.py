"""Checks each get against the writes that the clients had made, without looking into the nodes.

A write is newer than another if it began after that one's call had ended.
"""

import math
from bisect import bisect_right
from collections import defaultdict
from collections.abc import Iterable, Sequence
from itertools import accumulate

import attrs

from .load import REMOVALS, Call, Kind, Load


@attrs.frozen
class Reads:
    """The gets that did not return the latest value."""

    stale: set[Call] = attrs.field(factory=set)
    """They returned a value although a newer write had been acknowledged before they began."""
    deleted: set[Call] = attrs.field(factory=set)
    """Those of them for which a delete was such a write."""
    invalidated: set[Call] = attrs.field(factory=set)
    """The same for an invalidation."""
    misses: set[Call] = attrs.field(factory=set)
    """They found nothing, and no delete, invalidation or TTL explains that."""
    excused: set[Call] = attrs.field(factory=set)
    """The stale reads and misses that a write with an unknown outcome explains, which may take effect at any time."""


class _Latest:
    """Times that each become known at some moment, by key or tag."""

    def __init__(self, entries: Iterable[tuple[str, float, float]]) -> None:
        self._known_s: dict[str, list[float]] = defaultdict(list)
        times_s = defaultdict(list)
        for name, known_s, time_s in sorted(entries):
            self._known_s[name].append(known_s)
            times_s[name].append(time_s)
        self._latest_s = {name: list(accumulate(each, max)) for name, each in times_s.items()}

    def at(self, at_s: float, *names: str) -> float:
        """Return the latest time that is known at a moment."""
        counts = {name: bisect_right(self._known_s[name], at_s) for name in names}
        return max((self._latest_s[name][count - 1] for name, count in counts.items() if count), default=-math.inf)


def judged(calls: Sequence[Call], load: Load, clock_error_s: float = 0.0) -> Reads:
    """Return what was wrong with the gets among some calls. A value may expire ``clock_error_s`` early."""
    writes = [call for call in calls if call.is_acknowledged or call.is_uncertain]
    sets = {(call.key, call.value): call for call in calls if call.kind is Kind.SET}
    written, deleted, invalidated = (_began(writes, kind) for kind in (Kind.SET, *REMOVALS))
    emptying = [(call, call.begin_s) for call in writes if call.kind in REMOVALS]
    if load.ttl_s is not None:
        expiring = [call for call in writes if call.kind is Kind.SET and call.client]
        emptying += [(call, call.begin_s + load.ttl_s - clock_error_s) for call in expiring]
    emptied = _Latest((call.key, from_s, call.end_s) for call, from_s in emptying)
    maybe_emptied = _Latest((call.key, from_s, math.inf) for call, from_s in emptying if call.is_uncertain)
    reads = Reads()
    for get in (call for call in calls if call.kind is Kind.GET and not call.error):
        tag = load.tag_of(get.key)
        newest_s = written.at(get.begin_s, get.key)
        if get.value is None:
            if emptied.at(get.end_s, get.key, tag) < newest_s:
                reads.misses.add(get)
                if maybe_emptied.at(get.end_s, get.key, tag) > newest_s:
                    reads.excused.add(get)
            continue
        source = sets[get.key, get.value]
        if source.end_s < deleted.at(get.begin_s, get.key):
            reads.deleted.add(get)
        if source.end_s < invalidated.at(get.begin_s, tag):
            reads.invalidated.add(get)
        if source.end_s < newest_s or get in reads.deleted or get in reads.invalidated:
            reads.stale.add(get)
            if source.is_uncertain:
                reads.excused.add(get)
    return reads


def _began(writes: Iterable[Call], kind: Kind) -> _Latest:
    """Return when the acknowledged writes of a kind began, each known from its end."""
    return _Latest((call.key, call.end_s, call.begin_s) for call in writes if call.kind is kind and not call.error)
