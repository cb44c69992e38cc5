"""Lets a client read its own writes through any node.

A node serves plain reads and sets of the keys it owns from its own replica, but forwards other writes to the key's
first owner. Their replies can arrive before this node's replica has the write. So for a short time after such a write,
every request on that key goes to the first owner as well: the key is *pinned*.

Keys that can share a transaction are pinned together, or a client could read one new and then another old. In a
colocated namespace plain sets are forwarded too, and the router pins them.

Pins are kept by hash, so their memory is bounded and none is ever lost. A collision costs another key a hop, and its
whole pipeline the direct read. So a compressed bitmap identifies them by 24 bits, at about two bytes each. Only their
deadlines share the slots of a small table.
"""

from array import array
from collections.abc import Callable, Sequence
from typing import Final

import attrs
from pyroaring import BitMap

from dynacache.common.namespaces.names import (
    COLOCATED_LAYOUTS,
    NAME_LENGTH_AT,
    SLOTTED_LAYOUTS,
    namespace_prefix,
    user_key,
)
from dynacache.common.placement.partitions import key_hash, slot_of, tag_in
from dynacache.common.wire.messages import SET
from dynacache.common.wire.requests import KEY_AT, keys_of, only_reads, position
from dynacache.core.coordinator.write.group import BULK_BYTES
from dynacache.core.events import RoutingPolicy
from dynacache.core.redis.plans import Request

PIN_S: Final = 3.0
_HASH_MASK: Final = (1 << 24) - 1
_SLOTS: Final = 1 << 15
LARGE_BYTES: Final = BULK_BYTES // 4
"""A larger value may be replicated on another connection, where later requests could overtake it."""
_FLAGS, _CONDITION, _PAYLOAD = (position(SET, name) for name in ("flags", "condition", "payload"))


@attrs.define(eq=False)
class Pins:
    """The pinned keys of one node."""

    now_s: float = 0.0
    layout_of: Callable[[bytes], int] = lambda key: 0
    """Returns the layout of a qualified key's namespace."""
    until_s: "array[float]" = attrs.field(factory=lambda: array("d", bytes(8 * _SLOTS)), init=False)
    last_until_s: float = attrs.field(default=0.0, init=False)
    _hashes: BitMap = attrs.field(factory=BitMap, init=False)
    """The keys that were pinned in this period or the one before. A period lasts at least ``PIN_S``."""
    _period_hashes: BitMap = attrs.field(factory=BitMap, init=False)
    _period_end_s: float = attrs.field(default=0.0, init=False)

    def policy(self, *, is_cluster: bool = False) -> RoutingPolicy:
        """Return the routing policy of a Redis connection. A session never sends a ``SET`` twice."""
        return RoutingPolicy(pins=self, retries_writes=False, orders_slots=is_cluster)

    def has_any(self, keys: Sequence[bytes] = ()) -> bool:
        """Return False if none of ``keys`` is pinned, or without them, no key at all."""
        if self.last_until_s <= self.now_s:
            return False
        if not keys:
            return True
        groups = keys if min(keys)[0] else [key if key[0] else self._group(key) for key in keys]
        return any(map(self._hashes.__contains__, map(_HASH_MASK.__and__, map(key_hash, groups))))

    def has(self, key: bytes) -> bool:
        """Return whether requests on a key go to its first owner."""
        if self.last_until_s <= self.now_s:
            return False
        hashed = key_hash(key if key[0] else self._group(key)) & _HASH_MASK
        return hashed in self._hashes and self.until_s[hashed % _SLOTS] > self.now_s

    def add(self, key: bytes) -> None:
        """Pin a key."""
        if self.now_s >= self._period_end_s:
            self._hashes = self._period_hashes
            self._period_hashes = BitMap()
            self._period_end_s = self.now_s + PIN_S
        hashed = key_hash(key if key[0] else self._group(key)) & _HASH_MASK
        self._hashes.add(hashed)
        self._period_hashes.add(hashed)
        self.until_s[hashed % _SLOTS] = self.last_until_s = self.now_s + PIN_S

    def note(self, request: Request) -> None:
        """Pin the keys that a request will write at their first owner."""
        if only_reads(request):
            return
        if _is_plain_set(request) and not self.has(request[KEY_AT]):
            return
        for key in keys_of(request):
            self.add(key)

    def _group(self, key: bytes) -> bytes:
        """Return what a qualified key shares with the keys of its partition: its namespace, hash slot or hash tag."""
        layout = key[NAME_LENGTH_AT] and self.layout_of(key)
        if layout in COLOCATED_LAYOUTS:
            return namespace_prefix(key)
        if layout in SLOTTED_LAYOUTS:
            return b"%b%d" % (namespace_prefix(key), slot_of(user_key(key)))
        return tag_in(key) or key


def _is_plain_set(request: Request) -> bool:
    if request[0] != SET or request[_FLAGS] or request[_CONDITION]:
        return False
    return len(request[_PAYLOAD]) <= LARGE_BYTES
