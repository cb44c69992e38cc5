"""Counters: ``cache.counter("visits")``. A handle for the client's ``increment`` and ``get`` on one key."""

from typing import Any, Unpack

from dynacache.client.bindings import ModeT
from dynacache.client.calls import Call
from dynacache.client.handles.base import Handle, Reading, operation
from dynacache.client.options import Duration


class Counter(Handle[ModeT]):
    """A number that many clients can add to concurrently. A missing key counts as 0."""

    __slots__ = ()
    type_name = "counter"

    @operation
    def increment(
        self, by: int = 1, *, ttl: Duration | None = None, ttl_on_create: bool = False, **options: Unpack[Reading]
    ) -> Call[int | float]:
        """Add to the counter and return its new value. Concurrent increments all count. O(1).

        Redis: ``INCR``, ``INCRBY``.
        """
        return self._executor.requests.increment(self.key, by, ttl=ttl, ttl_on_create=ttl_on_create, **options)

    @operation
    def decrement(
        self, by: int = 1, *, ttl: Duration | None = None, ttl_on_create: bool = False, **options: Unpack[Reading]
    ) -> Call[int | float]:
        """Subtract from the counter and return its new value. Concurrent decrements all count. O(1).

        Redis: ``DECR``, ``DECRBY``.
        """
        return self._executor.requests.increment(self.key, -by, ttl=ttl, ttl_on_create=ttl_on_create, **options)

    @operation
    def get(self, **options: Unpack[Reading]) -> Call[Any]:
        """Return the counter's value. O(1). Redis: ``GET``."""
        return self._executor.requests.get(self.key, 0, **options)
