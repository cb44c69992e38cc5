"""The counters of a cached function or a backed cache."""

import attrs


@attrs.define(on_setattr=attrs.setters.NO_OP)
class LoadStatistics:
    """What the calls of one cached function or backed cache have done in this process.

    :ivar hits: Calls that returned a fresh result from the cache or the near cache.
    :ivar stale_hits: Calls that returned a result whose ``ttl`` had passed.
    :ivar misses: All other calls. They ran the function, or waited for another caller that did.
    :ivar loads: Runs of the function, including refreshes and failures.
    :ivar load_seconds: The total duration of those runs.
    :ivar load_errors: Runs that raised an exception.
    :ivar cache_errors: Reads and writes of the cache that failed, and stored values that could not be decoded.
    :ivar uncacheable: Calls whose arguments gave no key, or whose result could not be stored.
    :ivar discarded: Results that were not stored because of a database transaction or ``max_database_lag``.
    """

    hits: int = 0
    stale_hits: int = 0
    misses: int = 0
    loads: int = 0
    load_seconds: float = 0.0
    load_errors: int = 0
    cache_errors: int = 0
    uncacheable: int = 0
    discarded: int = 0

    @property
    def errors(self) -> int:
        """The sum of ``load_errors``, ``cache_errors`` and ``uncacheable``."""
        return self.load_errors + self.cache_errors + self.uncacheable
