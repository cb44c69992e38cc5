"""A key function may look for the tenant in its thread. An event loop has none, so keys made there are not trusted."""

from typing import Any, Final

import attrs

from dynacache.client.io.patterns.callers import in_event_loop
from dynacache.client.io.patterns.runtime import LOG
from dynacache.client.patterns.decorator import Caching
from dynacache.client.patterns.keys.call_keys import Naming
from dynacache.client.steps import Invoke, Steps

_ADVICE: Final = (
    "KEY_FUNCTION may not see the tenant in an event loop. Cache only def functions, and make this call with"
    ' sync_to_async. If KEY_FUNCTION depends only on its arguments, add "PURE_KEY_FUNCTION": True to OPTIONS'
)


@attrs.define(eq=False)
class LoopReport:
    """Logs an error for the first key or tag that a function makes in an event loop."""

    _function: str
    _is_logged: bool = False

    def check(self) -> None:
        """Call this when a site's key function is about to run."""
        if not self._is_logged and in_event_loop():
            self._is_logged = True
            LOG.error("%s may invalidate the wrong results: %s", self._function, _ADVICE)


class InEventLoop(Caching):
    """A function's operations in an event loop. Calls run uncached, and invalidations are sent as they are."""

    def key_of(self, args: tuple[Any, ...], kwargs: dict[str, Any], scoped: Naming | None = None) -> None:
        """Give no call a key."""
        self.warn_once("is not cached", _ADVICE)

    def refresh(self, instance: tuple[Any, ...], /, *args: Any, **kwargs: Any) -> Any:
        """Invalidate the old result, because the new one cannot replace it."""

        def steps(_: object) -> Steps[Any]:
            yield Invoke(lambda: self.invalidate(instance, *args, **kwargs))
            given = self.binder.completed("refresh", instance, args, kwargs)
            return (yield Invoke(lambda: self.call(*given, **kwargs)))

        return self.driver.load(steps)
