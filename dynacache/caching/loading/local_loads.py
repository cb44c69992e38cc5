"""Lets the callers of one key in one process share a load while the cache is unavailable.

Invalidations cannot be seen during an outage. So a caller never takes the result of a load that began before it
arrived, which might not reflect its own last commit. It waits for that load to end, and shares the next one. The result
is passed on encoded, so every caller gets its own objects, as it would from the cache.
"""

from collections.abc import Hashable
from typing import Final

import attrs

from dynacache.caching.results.codec import Encoded
from dynacache.client.steps import Event, Runtime, Sleep, Steps

_SLEEP_LIMIT_S: Final = 60.0


@attrs.define(eq=False)
class LocalLoad:
    """One caller's load. Call `finish` after `wait`, whatever happens."""

    _runtime: Runtime
    _key: Hashable
    _finished: Event = attrs.field(init=False)
    _is_finished: bool = False
    _is_cancelled: bool = False
    _result: Encoded | None = None
    _next: "LocalLoad | None" = None
    """The load that this one's waiters share. One that wakes late finds it here even after it has ended."""

    def __attrs_post_init__(self) -> None:
        """Create the event."""
        self._finished = self._runtime.new_event()

    def wait(self, max_wait_s: float) -> Steps[Encoded | None]:
        """Return another caller's result, or None if this caller is to run its own loader."""
        runtime = self._runtime
        deadline_s = runtime.now_s() + max_wait_s
        with runtime.lock:
            first: LocalLoad = runtime.local_loads.setdefault(self._key, self)
        running = first
        while running is not self:
            while not running._is_finished:
                left_s = deadline_s - runtime.now_s()
                if left_s <= 0:
                    running._unregister()  # it may hang forever, so later callers do not wait for it
                    return None
                yield Sleep(min(left_s, _SLEEP_LIMIT_S), running._finished)
            is_outdated = running is first and running._result is not None
            if not is_outdated and not running._is_cancelled:
                return running._result
            with runtime.lock:
                successor = running._next or runtime.local_loads.setdefault(self._key, self)
                running._next = successor
            running = successor
        return None

    def finish(self, result: Encoded | None, *, is_cancelled: bool) -> None:
        """Wake the waiters. One of them takes over from a cancelled caller. Otherwise, without a result, all load."""
        self._unregister()
        self._result = result
        self._is_cancelled = is_cancelled
        self._is_finished = True
        self._finished.set()

    def _unregister(self) -> None:
        with self._runtime.lock:
            if self._runtime.local_loads.get(self._key) is self:
                del self._runtime.local_loads[self._key]
