"""Carries what the eviction policies know about the use of keys to another process.

A key's *uses* are a number from 0 to ``USES_LIMIT``, whatever the policy. Without them, a restarted node would evict
popular and unused keys alike.
"""

import zlib
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from typing import Final

import attrs

from dynacache.common.namespaces.names import namespace_prefix
from dynacache.core.storage.eviction.groups import Groups
from dynacache.core.storage.primitives import key_hash

USES_LIMIT: Final = 3


def uses_of(groups: Groups, keys: Sequence[bytes]) -> bytes:
    """Return the uses of each key, or nothing if none is in use."""
    if groups.routed:
        pairs = zip(map(groups.policy_of, keys), map(key_hash, keys), strict=True)
        uses = bytes([policy.uses_by_cell()[policy.cells[hashed & policy.mask]] for policy, hashed in pairs])
    else:
        policy = groups.default
        uses = bytes([policy.cells[hashed & policy.mask] for hashed in map(key_hash, keys)])
        uses = uses.translate(policy.uses_by_cell())
    return uses if any(uses) else b""


def restore_uses(groups: Groups, key: bytes, uses: int) -> None:
    """Count the uses that a key had in another process."""
    groups.policy_of(key).touch([key_hash(key)] * uses)


@contextmanager
def restoring(groups: Groups) -> Iterator[None]:
    """Within the block, new entries count as neither new nor used."""
    policies = [group.policy for group in groups.groups()]
    for policy in policies:
        policy.is_restoring = True
    try:
        yield
    finally:
        for policy in policies:
            policy.is_restoring = False


def pack_uses(groups: Groups) -> dict[bytes, bytes]:
    """Return the uses of all keys, for ``SavedUses``."""
    packed = {}
    for group in groups.groups():
        policy = group.policy
        uses = policy.cells.translate(policy.uses_by_cell())
        if uses.count(0) < len(uses):
            packed[group.settings.prefix] = zlib.compress(memoryview(uses)[: policy.mask + 1], 1)
    return packed


@attrs.frozen
class SavedUses:
    """By the prefix of an eviction group, an array of uses that is indexed by key hash."""

    by_prefix: dict[bytes, bytes] = attrs.field(factory=dict)

    @classmethod
    def unpack(cls, packed: dict[bytes, bytes]) -> "SavedUses":
        """Read the result of ``pack_uses``. Raises ``zlib.error``."""
        return cls({prefix: zlib.decompress(uses) for prefix, uses in packed.items()})

    def of(self, key: bytes) -> int:
        """Return the uses of a key."""
        prefix = namespace_prefix(key)
        uses = self.by_prefix.get(prefix) or self.by_prefix.get(b"")
        return uses[key_hash(key) % len(uses)] if uses else 0
