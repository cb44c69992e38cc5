"""Finds zone names that are probably typing mistakes.

Placement compares names exactly, so ``a``, ``A`` and ``"a"`` would put several replicas into one real zone. Only new
names are refused, because correcting one that is in use would move data. All arguments are zone fields (``identity``).
"""

from collections.abc import Iterable
from typing import Final

from dynacache.common.placement.identity import split_location
from dynacache.common.placement.table import NOT_IN_RING, MemberState, MemberTable
from dynacache.types import NodeId

_STRAY: Final = " \"'`\u2018\u2019\u201c\u201d"
"""Spaces and quotes, which some environment files keep around a value."""
_GONE: Final = NOT_IN_RING - {MemberState.OUTSIDE}


def new_zone_refusal(table: MemberTable, node_id: NodeId, field: str) -> str | None:
    """Return why a node may not enter a cluster with this zone, or None if it may."""
    zone = _zone_in(field)
    own = table.entries.get(node_id)
    if own is not None and (own.state not in NOT_IN_RING or _zone_in(own.zone) == zone):
        return None  # it keeps the zone that it has
    others = [entry for entry in table.entries.values() if entry is not own and entry.state not in _GONE]
    in_use = {_zone_in(entry.zone) for entry in others}
    if zone in in_use:
        return None
    if twins := _twins(zone, in_use):
        return _twin_reason(zone, twins[0])
    return misspelling(field, ())


def misspelling(field: str, others: Iterable[str]) -> str | None:
    """Return what is wrong with a founder's zone, or None. Stray characters in the others' are their own fault."""
    zone = _zone_in(field)
    if zone != _tidied(zone):
        return f"zone: got {zone!r}, expected no spaces or quotes around it"
    twins = [twin for twin in _twins(zone, others) if twin == _tidied(twin)]
    return _twin_reason(zone, twins[0]) if twins else None


def lookalikes(fields: Iterable[str]) -> list[str]:
    """Return the zones that differ from another only in letter case or stray characters."""
    zones = sorted(set(map(_zone_in, fields)))
    return [zone for zone in zones if _twins(zone, zones)]


def _twins(zone: str, fields: Iterable[str]) -> list[str]:
    meaning = _tidied(zone).casefold()
    others = set(map(_zone_in, fields)) - {zone}
    return sorted(other for other in others if other and zone and _tidied(other).casefold() == meaning)


def _twin_reason(zone: str, twin: str) -> str:
    return f"zone: got {zone!r}, but another node has {twin!r}; spell a zone the same way on all its nodes"


def _tidied(zone: str) -> str:
    return zone.strip(_STRAY)


def _zone_in(field: str) -> str:
    zone, _ = split_location(field)
    return zone
