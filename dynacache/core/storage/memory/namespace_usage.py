"""Counts the live entries and bytes of each namespace.

Namespaces are found by their key prefix (``namespaces.names``). The default namespace is not counted: its figures are
the store's minus all others. Namespaces beyond ``TENANTS_LIMIT`` are counted together under ``OTHER``.
"""

from array import array
from typing import Final

import attrs

from dynacache.common.namespaces.names import LAYOUTS, NAME_AT, NAME_LENGTH_AT
from dynacache.core.storage.memory.spread import Spread

TENANTS_LIMIT: Final = 1_000
OTHER: Final = b""
"""The prefix that stands for all namespaces beyond the limit."""

_LAYOUT_SUFFIXES: Final = (b"", *(bytes((layout,)) for layout in sorted(LAYOUTS)))


@attrs.define(eq=False)
class Tenant:
    """The live entries of one namespace."""

    prefix: bytes
    entries: int = 0
    size_bytes: int = 0
    spread: Spread | None = None
    """Only a named namespace that is counted separately has one."""


@attrs.define(eq=False)
class NamespaceUsage:
    """All tenants by prefix."""

    partition_count: int
    tenants: dict[bytes, Tenant] = attrs.field(factory=dict)
    other: Tenant = attrs.field(factory=lambda: Tenant(OTHER))
    evictions: dict[bytes, int] = attrs.field(factory=dict)
    """Evicted entries by prefix. The node takes them at each tick."""
    named_counts: "array[int]" = attrs.field(init=False)
    """For each partition of the default namespace, the entries of all others."""

    def __attrs_post_init__(self) -> None:
        self.named_counts = array("I", [0]) * self.partition_count

    def tenant(self, key: bytes) -> Tenant:
        """Return the tenant of a qualified key that begins with byte 0, or ``other`` if there is no room for one."""
        prefix = key[: NAME_AT + key[NAME_LENGTH_AT]] if len(key) > 1 else key
        tenant = self.tenants.get(prefix)
        if tenant is None:
            if len(self.tenants) >= TENANTS_LIMIT and not self._make_room():
                return self.other
            tenant = self.tenants[prefix] = Tenant(prefix)
            if len(prefix) > NAME_AT:
                tenant.spread = Spread(self.partition_count)
        return tenant

    @property
    def is_used(self) -> bool:
        """Whether any key of a namespace was ever counted."""
        return bool(self.tenants) or self.other.entries > 0

    def may_hold(self, namespace: bytes) -> bool:
        """Return False if a namespace is known to have no live entry, in any layout."""
        if not namespace:
            return True
        names = (namespace + layout for layout in _LAYOUT_SUFFIXES)
        return any(self.may_hold_prefix(b"\0%c%b" % (len(name), name)) for name in names)

    def may_hold_prefix(self, prefix: bytes) -> bool:
        """Return False if no live entry has this namespace prefix."""
        return self.tenants.get(prefix, self.other).entries > 0

    def spread_of(self, prefix: bytes) -> Spread | None:
        """Return where the entries of a named namespace are, or None if they may be counted under ``OTHER``."""
        if prefix in self.tenants:
            return self.tenants[prefix].spread
        return None if self.other.entries else Spread(self.partition_count)

    def count(self, shard: int, position: int, key: bytes, change: int, size_bytes: int) -> None:
        """Count an entry whose key begins with byte 0. ``change`` is 1 if it has arrived, and -1 if it has gone."""
        prefix = key[: NAME_AT + key[NAME_LENGTH_AT]] if len(key) > 1 else key
        tenant = self.tenants.get(prefix) or self.tenant(key)
        tenant.entries += change
        tenant.size_bytes += change * size_bytes
        if len(prefix) > NAME_AT and shard < self.partition_count:
            self.named_counts[shard] += change
        if tenant.spread is None:
            return
        if change > 0:
            tenant.spread.add(shard, position)
        else:
            tenant.spread.remove(shard, position, not tenant.entries)

    def count_eviction(self, key: bytes) -> None:
        """Count the eviction of a qualified key that begins with byte 0."""
        prefix = key[: NAME_AT + key[NAME_LENGTH_AT]] if len(key) > 1 else key
        self.evictions[prefix] = self.evictions.get(prefix, 0) + 1

    def _make_room(self) -> bool:
        """Forget a tenant that holds nothing. Not while ``other`` holds something: entries of a namespace are counted
        in one place from first to last, and that may be there."""
        if self.other.entries:
            return False
        for prefix, tenant in self.tenants.items():
            if not tenant.entries:
                del self.tenants[prefix]
                return True
        return False
