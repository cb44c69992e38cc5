"""Compares the increments, members, ``add`` calls and locks that were acknowledged with what came of them."""

import math
from collections import Counter, defaultdict
from collections.abc import Iterable, Sequence
from itertools import pairwise

from .history import Remains
from .load import Call, Kind


def lost_increments(calls: Iterable[Call], remains: Remains) -> Counter[str]:
    """Return by how much each counter is below its acknowledged increments."""
    acknowledged = Counter(call.key for call in calls if call.kind is Kind.INCREMENT and call.is_acknowledged)
    return acknowledged - Counter(remains.counters)


def lost_members(calls: Iterable[Call], remains: Remains) -> set[Call]:
    """Return the acknowledged additions whose member is not in its set."""
    additions = (call for call in calls if call.kind is Kind.ADD_MEMBER and call.is_acknowledged)
    return {call for call in additions if call.value not in remains.members[call.key]}


def applied_refusals(calls: Sequence[Call], remains: Remains) -> int:
    """Return how many refused increments and additions had an effect."""
    increments = [call for call in calls if call.kind is Kind.INCREMENT]
    excess = Counter(remains.counters) - Counter(call.key for call in increments if not call.is_refused)
    refused = Counter(call.key for call in increments if call.is_refused)
    additions = [call for call in calls if call.kind is Kind.ADD_MEMBER and call.is_refused]
    return (excess & refused).total() + sum(call.value in remains.members[call.key] for call in additions)


def second_winners(calls: Iterable[Call], lasts_s: float) -> set[Call]:
    """Return each ``add`` that succeeded while the value of another one, which lasts so long, had not expired."""
    by_key = defaultdict(list)
    for call in sorted(calls, key=lambda call: call.begin_s):
        if call.kind is Kind.ADD and call.is_acknowledged:
            by_key[call.key].append(call)
    pairs = (pair for winners in by_key.values() for pair in pairwise(winners))
    return {later for earlier, later in pairs if max(earlier.end_s, later.end_s) < earlier.begin_s + lasts_s}


def second_holders(calls: Iterable[Call]) -> set[Call]:
    """Return each call that got its lock while another was still working under it."""
    holds = {call: call.hold for call in calls if call.hold is not None}
    busy_until_s: dict[str, float] = defaultdict(lambda: -math.inf)
    found = set()
    for call in sorted(holds, key=holds.__getitem__):
        if holds[call].begin_s < busy_until_s[call.key]:
            found.add(call)
        busy_until_s[call.key] = max(busy_until_s[call.key], holds[call].end_s)
    return found
