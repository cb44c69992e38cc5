"""HyperLogLogs: ``cache.hyperloglog("visitors")``.

What: the methods of `HyperLogLog`: about how many different items were added, in 12 KiB at most, with a standard error
of 0.8 %. Items are members as those of sets.

Invariant: no item is lost or counted twice, however many clients add it, and wherever.

Why the client counts several together: as for sets; and the registers of each are small.
"""

from typing import Unpack

from dynacache.client.calls import Call
from dynacache.client.handles.base import Handle, ModeT, Reading, Steps, Writing, operation, returned, several
from dynacache.client.members import Member, encode_member
from dynacache.client.options import Duration
from dynacache.client.values import Key
from dynacache.datatypes.registers import estimate, merged

__all__ = ["HyperLogLog"]

_plain = returned()


class HyperLogLog(Handle[ModeT]):
    """An estimate of how many different items were added under one key."""

    __slots__ = ()
    type_name = "hyperloglog"

    @operation
    def add(self, *items: Member, **options: Unpack[Writing]) -> Call[bool]:
        """Add items; return whether the count may have changed. O(1) each; at most 8,192 a call."""
        return self._call("add", [list(map(encode_member, items))], _plain, **options)

    @operation
    def count(self, **options: Unpack[Reading]) -> Call[int]:
        """Return about how many different items were added."""
        return self._call("count", [], _plain, **options)

    @several
    def count_union(self, *others: Key, **options: Unpack[Reading]) -> Steps[int]:
        """Return about how many different items were added here or under other keys, each counted once."""
        calls = [self._call("blocks", [], _plain, key=key, **options) for key in (self.key, *others)]
        return estimate(merged((yield calls))[1::2])

    @several
    def merge(self, *others: Key, ttl: Duration | None = None, **options: Unpack[Reading]) -> Steps[bool]:
        """Add all items that were added under other keys; return whether the count may have changed. Done again after
        an error it does no harm."""
        blocks = merged((yield [self._call("blocks", [], _plain, key=key, **options) for key in others]))
        changed: list[bool] = yield [self._call("merge_in", [blocks], _plain, ttl=ttl, **options)]
        return changed[0]
