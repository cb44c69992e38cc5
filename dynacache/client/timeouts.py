"""Refuses a ``timeout`` that was probably meant as a TTL, which is what Django and Flask-Caching call it."""

from typing import Final

from dynacache.client.options import seconds_of
from dynacache.errors import InvalidRequest

SET_LIMIT_S: Final = 30
LOAD_LIMIT_S: Final = 5
"""A load goes on without the cache, so it has little reason to wait long."""


def refuse_if_meant_as_ttl(timeout: object, limit_s: float) -> None:
    """Raise InvalidRequest if the valid ``timeout`` of a call without a TTL reaches a limit."""
    if timeout is not None and seconds_of(timeout) >= limit_s:
        raise InvalidRequest(
            f"timeout={timeout!r} is how long to wait for the cache, and does not expire the value; "
            f"pass ttl={timeout!r} for that, or add ttl=math.inf to keep the value"
        )
