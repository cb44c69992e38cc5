"""Checks each get against the writes that the clients had made, without looking into the nodes.

A write is newer than another if it began after that one's call had ended.
"""

import math
from bisect import bisect_right
from collections import defaultdict
from collections.abc import Iterable, Mapping, Sequence
from itertools import accumulate

import attrs

from .load import REMOVALS, Call, Kind, Load


@attrs.frozen
class Reads:
    """The gets and cached calls that did not return the latest value."""

    stale: set[Call] = attrs.field(factory=set)
    """They returned a value although a newer write had been acknowledged before they began, or a cached result
    after its TTL."""
    deleted: set[Call] = attrs.field(factory=set)
    """The stale reads for which the newer write was a delete."""
    invalidated: set[Call] = attrs.field(factory=set)
    """The same for an invalidation."""
    misses: set[Call] = attrs.field(factory=set)
    """They found nothing, and no delete, invalidation or TTL explains that."""
    expired: set[Call] = attrs.field(factory=set)
    """The gets and touches that found nothing after a TTL had ended, although a touch had renewed it."""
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


class _Endings:
    """Writes that each leave their keys without a value from some time on."""

    def __init__(self, from_s: Mapping[Call, float]) -> None:
        self._ends = _Latest((call.key, at_s, call.end_s) for call, at_s in from_s.items())
        self._uncertain = _Latest((call.key, at_s, math.inf) for call, at_s in from_s.items() if call.is_uncertain)

    def explain(self, miss: Call, tag: str, newest_s: float) -> bool:
        """Return whether one of them is in effect, and is not older than a write that began at ``newest_s``."""
        return self._ends.at(miss.end_s, miss.key, tag) >= newest_s

    def may_explain(self, miss: Call, tag: str) -> bool:
        """Return whether one of them with an unknown outcome may be in effect."""
        return self._uncertain.at(miss.end_s, miss.key, tag) == math.inf


def judged(calls: Sequence[Call], load: Load, clock_error_s: float = 0.0) -> Reads:
    """Return what was wrong with the gets among some calls. A value may expire ``clock_error_s`` early."""
    reads = Reads()
    _judge_misses(reads, calls, load, clock_error_s)
    _judge_hits(reads, calls, load)
    _judge_cached_results(reads, calls, load, clock_error_s)
    return reads


def _judge_misses(reads: Reads, calls: Sequence[Call], load: Load, clock_error_s: float) -> None:
    """A set undoes an earlier removal or TTL. A touch undoes only a TTL."""
    writes = [call for call in calls if call.client and (call.is_acknowledged or call.is_uncertain)]
    lasts_s = (load.ttl_s or math.inf) - clock_error_s
    removals = _Endings({call: call.begin_s for call in writes if call.kind in REMOVALS})
    expiries = _Endings({call: call.begin_s + lasts_s for call in writes if call.kind in (Kind.SET, Kind.TOUCH)})
    written = _began(calls, Kind.SET)
    touched = _began(calls, Kind.TOUCH)
    for call in filter(_found_nothing, calls):
        tag = load.tag_of(call.key)
        written_s = written.at(call.begin_s, call.key)
        renewed_s = max(written_s, touched.at(call.begin_s, call.key))
        if removals.explain(call, tag, written_s) or expiries.explain(call, tag, renewed_s):
            continue
        if expiries.explain(call, tag, written_s):
            reads.expired.add(call)
        if call.kind is Kind.GET:
            reads.misses.add(call)
            if removals.may_explain(call, tag) or expiries.may_explain(call, tag):
                reads.excused.add(call)


def _found_nothing(call: Call) -> bool:
    if call.kind is Kind.GET:
        return call.value is None and not call.error
    return call.kind is Kind.TOUCH and call.is_declined


def _judge_hits(reads: Reads, calls: Sequence[Call], load: Load) -> None:
    sets = {(call.key, call.value): call for call in calls if call.kind is Kind.SET}
    written, deleted, invalidated = (_began(calls, kind) for kind in (Kind.SET, *REMOVALS))
    for get in (call for call in calls if call.kind is Kind.GET and call.value is not None):
        tag = load.tag_of(get.key)
        newest_s = written.at(get.begin_s, get.key)
        source = sets[get.key, get.value]
        if source.end_s < deleted.at(get.begin_s, get.key):
            reads.deleted.add(get)
        if source.end_s < invalidated.at(get.begin_s, tag):
            reads.invalidated.add(get)
        if source.end_s < newest_s or get in reads.deleted or get in reads.invalidated:
            reads.stale.add(get)
            if source.is_uncertain:
                reads.excused.add(get)


def _judge_cached_results(reads: Reads, calls: Sequence[Call], load: Load, clock_error_s: float) -> None:
    loads = {(call.key, call.value): call for call in calls if call.has_loaded}
    invalidated = _began(calls, Kind.INVALIDATE_TAG)
    lasts_s = (load.ttl_s or math.inf) + clock_error_s
    for call in calls:
        if (source := loads.get((call.key, call.value))) is None:
            continue
        if source.end_s < invalidated.at(call.begin_s, load.tag_of(call.key)):
            reads.invalidated.add(call)
        if call in reads.invalidated or source.end_s + lasts_s < call.begin_s:
            reads.stale.add(call)


def _began(calls: Iterable[Call], kind: Kind) -> _Latest:
    """Return when the acknowledged writes of a kind began, each known from its end."""
    return _Latest((call.key, call.end_s, call.begin_s) for call in calls if call.kind is kind and call.is_acknowledged)
