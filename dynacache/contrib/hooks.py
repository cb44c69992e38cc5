"""How the integrations run their own code inside a database library."""

import logging
from collections.abc import Callable
from functools import wraps
from typing import Any, Final, ParamSpec, TypeVar

from dynacache.client.patterns.loading.lifecycle import is_cancellation

P = ParamSpec("P")
T = TypeVar("T")

_LOG: Final = logging.getLogger("dynacache")


def guarded(hook: Callable[P, T]) -> Callable[P, T | None]:
    """Log the errors of a hook instead of raising them. A database library expects none, and may not recover."""

    @wraps(hook)
    def run(*args: P.args, **kwargs: P.kwargs) -> T | None:
        try:
            return hook(*args, **kwargs)
        except Exception as error:
            if is_cancellation(error):
                raise
            _LOG.exception("the cache could not follow a database transaction")
            return None

    return run


def wrap(kind: type, name: str, around: Callable[..., Any]) -> None:
    """Replace a method by a function that gets the original and its arguments."""
    original = getattr(kind, name)
    if hasattr(original, "is_followed"):
        return

    @wraps(original)
    def method(*args: Any, **kwargs: Any) -> Any:
        return around(original, *args, **kwargs)

    vars(method)["is_followed"] = True
    setattr(kind, name, method)
