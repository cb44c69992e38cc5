"""An expiry date in the ``ttl_ms`` of a request. Unlike a TTL, it does not move while the request waits."""

from typing import Final

DATE_BASE_MS: Final = 1 << 48
"""A ``ttl_ms`` from here on is this number plus a Unix time in ms."""
_DATE_LIMIT_MS: Final = 1 << 43
"""In the year 2248."""


def is_date(ttl_ms: int) -> bool:
    """Return whether an unchecked ``ttl_ms`` is a valid date."""
    return DATE_BASE_MS < ttl_ms <= DATE_BASE_MS + _DATE_LIMIT_MS


def as_date(expire_ms: int) -> int:
    """Return the ``ttl_ms`` of a write that expires at a Unix time."""
    return DATE_BASE_MS + min(expire_ms, _DATE_LIMIT_MS)


def as_duration(ttl_ms: int, now_ms: int) -> int:
    """Turn a date into a TTL, which is 1 ms if it has passed. Return any other ``ttl_ms`` as it is."""
    return max(ttl_ms - DATE_BASE_MS - now_ms, 1) if ttl_ms > DATE_BASE_MS else ttl_ms
