"""How the integrations run their own code inside a database library."""

import logging
from collections.abc import Callable
from functools import wraps
from typing import Any, Concatenate, Final, ParamSpec, TypeVar

from dynacache.caching.loading.lifecycle import is_cancellation
from dynacache.caching.transactions.failures import FAILURES, Resource

P = ParamSpec("P")
R = TypeVar("R", bound=Resource)
T = TypeVar("T")

_LOG: Final = logging.getLogger("dynacache")


def guarded(hook: Callable[Concatenate[R, P], T]) -> Callable[Concatenate[R, P], T | None]:
    """Log the errors of a hook instead of raising them. A database library expects none, and may not recover.

    The hook's first argument is the resource whose transaction then counts as untracked.
    """

    @wraps(hook)
    def run(resource: R, /, *args: P.args, **kwargs: P.kwargs) -> T | None:
        try:
            return hook(resource, *args, **kwargs)
        except Exception as error:
            FAILURES.note(resource)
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
