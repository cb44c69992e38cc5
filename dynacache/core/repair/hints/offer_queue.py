"""The hints that wait to be offered to all owners. They are packed, because all of a target's hints may wait."""

import struct
from typing import Final

import attrs

from dynacache.types import NodeId

_HEAD: Final = struct.Struct("<dHH")
"""The earliest time for the offer, and the lengths of the target and the key."""


@attrs.define(eq=False)
class OfferQueue:
    """A queue of (earliest time, target, key)."""

    count: int = 0
    _packed: bytearray = attrs.field(factory=bytearray)

    def append(self, due_s: float, target: NodeId, key: bytes) -> None:
        """Add a hint to the end."""
        name = target.encode()
        self._packed += _HEAD.pack(due_s, len(name), len(key)) + name + key
        self.count += 1

    def popleft(self) -> tuple[float, NodeId, bytes]:
        """Remove and return the first hint."""
        packed = self._packed
        due_s, name_size, key_size = _HEAD.unpack_from(packed)
        key_at = _HEAD.size + name_size
        first = due_s, packed[_HEAD.size : key_at].decode(), bytes(packed[key_at : key_at + key_size])
        del packed[: key_at + key_size]
        self.count -= 1
        return first
