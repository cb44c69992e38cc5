"""Counters: ``cache.counter("visits")``.

What: the methods of `Counter`, which are `Requests.increment` and `Requests.get` on one key.

Invariant: no acknowledged increment is lost, and none is repeated when its fate is unknown.

Why a handle, since both are there already: who looks for a counter finds it beside the other types.
"""

from typing import Any, Unpack

from dynacache.client.calls import Call
from dynacache.client.handles.base import Handle, ModeT, Reading, operation
from dynacache.client.options import Duration

__all__ = ["Counter"]


class Counter(Handle[ModeT]):
    """A whole number under one key, which is 0 where there is nothing."""

    __slots__ = ()
    type_name = "counter"

    @operation
    def increment(
        self, by: int = 1, *, ttl: Duration | None = None, ttl_on_create: bool = False, **options: Unpack[Reading]
    ) -> Call[int | float]:
        """Add to the counter; return its value as its coordinator sees it. Concurrent increments all count. O(1)."""
        return self._carrier.requests.increment(self.key, by, ttl=ttl, ttl_on_create=ttl_on_create, **options)

    @operation
    def decrement(
        self, by: int = 1, *, ttl: Duration | None = None, ttl_on_create: bool = False, **options: Unpack[Reading]
    ) -> Call[int | float]:
        """Take from the counter; else as `increment`."""
        return self._carrier.requests.increment(self.key, -by, ttl=ttl, ttl_on_create=ttl_on_create, **options)

    @operation
    def get(self, **options: Unpack[Reading]) -> Call[Any]:
        """Return the value. O(1)."""
        return self._carrier.requests.get(self.key, 0, **options)
