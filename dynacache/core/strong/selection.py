"""Chooses the acceptors so that a majority survives the failure of any one machine or zone, where that is possible.

``present`` are the acceptors that may stay, even if they are down. ``candidates`` are the generations of the reachable
nodes that may become acceptors in ``epoch``.
"""

from collections import Counter
from collections.abc import Collection, Mapping
from typing import Final, NamedTuple

from dynacache.common.placement.identity import split_location
from dynacache.common.placement.table import MemberEntry
from dynacache.core.strong.configuration import MEMBERS_LIMIT, Member
from dynacache.types import NodeId

_FEWEST: Final = 3
"""The fewest acceptors that tolerate a failure."""


class _Choice(NamedTuple):
    member: Member
    zone: str
    machine: tuple[str, str]


def choose_members(
    present: Collection[Member],
    candidates: Mapping[NodeId, int],
    entries: Mapping[NodeId, MemberEntry],
    epoch: int,
    *,
    keeps_present: bool,
) -> tuple[Member, ...]:
    """Return the best spread acceptors. Unless ``keeps_present``, being one already only breaks ties."""
    names = {member.node_id for member in present}
    reachable_first = sorted(present, key=lambda member: (member.node_id not in candidates, member))
    old = [_choice(member, entries) for member in reachable_first]
    new = [_choice(Member(name, candidates[name], epoch), entries) for name in sorted(candidates) if name not in names]
    if keeps_present:
        return _members(_spread(old, new))
    most = _spread([], old + new)
    # If two of three machines have one worker each, the third would hold three of five.
    fewest = most[:_FEWEST]
    may_shrink = len(present) <= _FEWEST or all(each.member.node_id in candidates for each in fewest)
    return _members(fewest if may_shrink and _survives(fewest) > _survives(most) else most)


def _choice(member: Member, entries: Mapping[NodeId, MemberEntry]) -> _Choice:
    zone, machine = split_location(entries[member.node_id].zone)
    return _Choice(member, zone, (zone, machine or member.node_id))


def _spread(fixed: list[_Choice], others: list[_Choice]) -> list[_Choice]:
    """Repeatedly add the first of ``others`` whose zone, and then machine, has the fewest acceptors."""
    chosen = list(fixed)
    others = list(others)
    while others and len(chosen) < MEMBERS_LIMIT:
        zones = Counter(each.zone for each in chosen)
        machines = Counter(each.machine for each in chosen)
        crowding = [(zones[each.zone], machines[each.machine]) for each in others]
        chosen.append(others.pop(crowding.index(min(crowding))))
    return chosen


def _survives(chosen: list[_Choice]) -> list[bool]:
    """Return whether a majority remains without any one machine, and without any one zone."""
    machines = Counter(each.machine for each in chosen)
    zones = Counter(each.zone for each in chosen)
    return [2 * max(counts, default=0) < len(chosen) for counts in (machines.values(), zones.values())]


def _members(chosen: list[_Choice]) -> tuple[Member, ...]:
    return tuple(sorted(each.member for each in chosen))
