"""Fits a node's name, zone and machine into the fields of its member entry.

The machine travels inside the zone field. An entry keeps that field while it is in the ring, so neither an
upgrade nor a new address moves data.
"""

from hashlib import blake2b
from typing import Final

from dynacache.common.placement.checks import WireValueError
from dynacache.common.placement.table import NODE_ID_LIMIT_CHARACTERS, ZONE_LIMIT_CHARACTERS, MemberTable
from dynacache.types import NodeId

_MACHINE: Final = ";machine="
_HASH_CHARACTERS: Final = 12


def shortened(name: str, limit_bytes: int = NODE_ID_LIMIT_CHARACTERS) -> str:
    """Return the name if it fits, and otherwise its beginning followed by a hash of all of it."""
    encoded = name.encode()
    if len(encoded) <= limit_bytes:
        return name
    digest = blake2b(encoded, digest_size=_HASH_CHARACTERS // 2).hexdigest()
    return f"{encoded[: limit_bytes - _HASH_CHARACTERS - 1].decode(errors='ignore')}-{digest}"


def location(zone: str, machine: str) -> str:
    """Return the zone field of a node. Raises ``WireValueError`` if the zone leaves no room for the machine."""
    if not machine:
        return zone
    room_bytes = ZONE_LIMIT_CHARACTERS - len(zone.encode()) - len(_MACHINE)
    if room_bytes <= _HASH_CHARACTERS:
        most = ZONE_LIMIT_CHARACTERS - len(_MACHINE) - _HASH_CHARACTERS - 1
        raise WireValueError(f"zone: got {zone!r:.80}, expected at most {most} bytes with --workers or --machine")
    return f"{zone}{_MACHINE}{shortened(machine, room_bytes)}"


def split_location(field: str) -> tuple[str, str]:
    """Return the zone and the machine in a zone field. Either may be empty."""
    zone, _, machine = field.partition(_MACHINE)
    return zone, machine


def has_machine(field: str) -> bool:
    """Return whether a zone field names a machine."""
    return _MACHINE in field


def zone_of(table: MemberTable, node_id: NodeId) -> str:
    """Return a node's zone, which is empty if it has none or is unknown."""
    entry = table.entries.get(node_id)
    zone, _ = split_location("" if entry is None else entry.zone)
    return zone
