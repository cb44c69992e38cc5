"""A key function may look for the tenant in its thread. An event loop has none, so keys made there are not trusted."""

import os
from typing import Any, Final

from django.core.exceptions import SynchronousOnlyOperation

from dynacache.caching.decorator import Caching
from dynacache.caching.io.callers import in_event_loop
from dynacache.caching.keys.call_keys import Naming

_ADVICE: Final = (
    "KEY_FUNCTION may not see the tenant in an event loop. Cache only def functions, and make this call with"
    ' sync_to_async. If KEY_FUNCTION depends only on its arguments, add "PURE_KEY_FUNCTION": True to OPTIONS'
)


def lacks_tenant() -> bool:
    """Return whether the caller is in an event loop. With Django's switch, the ORM and its tenant are there too."""
    return in_event_loop() and not os.environ.get("DJANGO_ALLOW_ASYNC_UNSAFE")


def refuse_in_event_loop() -> None:
    """Call this before a site's key function names what to invalidate, which could be another tenant's results."""
    if lacks_tenant():
        raise SynchronousOnlyOperation(_ADVICE)


class InEventLoop(Caching):
    """A function's operations in an event loop, or before its loop has begun. Calls run uncached."""

    def key_of(self, args: tuple[Any, ...], kwargs: dict[str, Any], scoped: Naming | None = None) -> None:
        """Give no call a key."""
        self.warn_once("is not cached", _ADVICE)

    def refresh(self, instance: tuple[Any, ...], /, *args: Any, **kwargs: Any) -> Any:
        """Refuse, because the new result could not replace the old one."""
        raise SynchronousOnlyOperation(_ADVICE)
