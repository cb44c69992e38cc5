"""A backed cache, for either I/O style. Its rules are in `dynacache.caching.backing.backed_cache`."""

from typing import Any, Generic, TypeVar

from dynacache.caching.backing.backed_cache import Backing
from dynacache.caching.backing.write_behind import WriteBehind
from dynacache.caching.loading.policy import Policy
from dynacache.caching.loading.statistics import LoadStatistics
from dynacache.client.bindings import ModeT, Styled, stepwise
from dynacache.client.options import Duration
from dynacache.client.steps import Runtime, Steps

K = TypeVar("K")
V = TypeVar("V")


class BaseBackedCache(Styled[ModeT], Generic[ModeT, K, V]):
    """Each style adds ``get``, whose overloads cannot be derived, and closing."""

    def __init__(self, cache: Any, store: object, prefix: str, behind: WriteBehind | None, policy: Policy) -> None:
        """Use the client's ``backed_by`` method instead of calling this."""
        self._cache, self._run = cache, cache.run
        self._backing = Backing(policy.applied_to(cache.requests), store, prefix, policy, behind)

    def _runtime(self) -> Runtime:
        raise NotImplementedError

    def _queue_runtimes(self) -> list[Runtime]:
        """Return the runtimes that may hold a write-behind queue of this cache."""
        return [self._runtime()]

    def _write(self, key: K, value: V | None) -> Steps[None]:
        return self._backing.set(self._runtime(), key, value)

    @property
    def pending(self) -> int:
        """The number of keys in this process's write-behind queue."""
        return sum(map(self._backing.pending, self._queue_runtimes()))

    def statistics(self) -> LoadStatistics:
        """Return the counters of this process's reads."""
        return self._backing.policy.statistics()

    @stepwise
    def set(self, key: K, value: V) -> Steps[None]:
        """Write a row. Raises the store's error with write-through, and Overloaded if a write-behind queue stays full.

        Raises UncertainError if the database has the row but the cache could not be reached.
        """
        return self._write(key, value)

    @stepwise
    def delete(self, key: K) -> Steps[None]:
        """Delete a row. Raises as `set` does."""
        return self._write(key, None)

    @stepwise
    def invalidate(self, key: K) -> Steps[None]:
        """Remove a row from the cache, after something else has changed it in the database."""
        removal = self._backing.policy.invalidation(self._cache.requests.delete(self._backing.cache_key(key)))
        yield [removal]
        removal.result(0)

    @stepwise
    def flush(self, timeout: Duration | None = None) -> Steps[None]:
        """Wait until the changes made so far are in the database. After TimedOut they stay queued."""
        for runtime in self._queue_runtimes():
            yield from self._backing.flush(runtime, timeout)
