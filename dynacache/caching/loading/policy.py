"""The options of a load, and their checks."""

import math
from collections.abc import Callable, Sequence
from random import Random
from types import EllipsisType
from typing import Any, Final, Literal, TypedDict

import attrs

from dynacache.caching.loading.lifecycle import State
from dynacache.caching.loading.statistics import LoadStatistics
from dynacache.caching.results.entries import PENDING, recorded_freshness
from dynacache.client.calls import Call
from dynacache.client.options import Duration, checked_flag, level_of, optional_timeout_s, seconds_of, ttl_ms_of
from dynacache.client.requests import LevelName, Requests
from dynacache.client.serializers import Serializer, codec_of
from dynacache.client.timeouts import require_ttl
from dynacache.common.wire.messages import LEASE_LIMIT_MS
from dynacache.common.wire.requests import field_of
from dynacache.errors import InvalidRequest, LevelNotAvailable
from dynacache.types import Level

TIMEOUT_S: Final = 1.5
"""How long a load waits for one answer from the cache, unless the client's timeout is shorter."""


class LoadOptions(TypedDict, total=False):
    """The options of ``get_or_load``, ``cached`` and ``backed_by``. Durations are seconds, or like ``"10m"``."""

    ttl: Duration | Callable[[Any], Duration | None] | None
    """How long a loaded value is fresh. By default, the namespace's default TTL.

    A function gets the result and returns its TTL, or 0 or None to not store it.
    """
    stale_while_revalidate: Duration
    """For this long after ``ttl``, one caller reloads the value while the others get the old one at once."""
    stale_if_error: Duration
    """For this long after ``ttl``, return the old value if the loader raises, unless it has been invalidated."""
    stale_on: type[Exception] | tuple[type[Exception], ...]
    """The exceptions that an old value may hide. By default, all but cancellation and Celery's soft time limit."""
    early_refresh: Duration
    """Reload a value if it is read this close to the end of ``ttl``."""
    background: bool
    """Reload in a thread or task, after the call has returned the old value. By default, within the call."""
    jitter: float
    """Shorten each TTL by a random share up to this, such as 0.1, so that values loaded together expire apart."""
    negative_ttl: Duration | None
    """The TTL of a result of None; 0 to not store it. By default, None is cached like any value."""
    lease: Duration
    """How soon another caller takes over from a dead loader, or retries a failed refresh. The default is 3 seconds."""
    max_wait: Duration
    """How long a caller waits for another's loader before it runs its own. The default is 60 seconds."""
    level: LevelName | None
    """The consistency level of the read and of the write."""
    timeout: Duration | None
    """How long to wait for the cache before going on without it; not a TTL. The default is 1.5 seconds.

    From one second on, ``ttl`` must be given too, if only as None.
    """
    serializer: Serializer | Literal["json", "pickle"] | None
    """How to store these results, instead of the client's serializer."""
    strict: bool
    """Raise InvalidRequest if a call's arguments or result cannot be cached. By default, the call runs uncached."""
    uses_database: bool
    """False if the result does not depend on the database. Transactions and ``max_database_lag`` then do not apply."""


def checked_seconds(name: str, given: object, low: float = 0.0, high: float = 2.0**29) -> float:
    """Return a duration in seconds. Raises InvalidRequest if it is outside its range."""
    seconds = seconds_of(given)
    if isinstance(seconds, bool) or not isinstance(seconds, int | float) or not low <= seconds <= high:
        expected = f"{low:g} or more" if high >= 2**29 else f"{low:g} to {high:g}"
        raise InvalidRequest(f"{name}: got {given!r:.80}, expected seconds, {expected}")
    return float(seconds)


def _checked_ttl_s(ttl: object) -> float:
    ttl_ms_of(ttl)
    return float(seconds_of(ttl))


def _computed_ttl_s(ttl: object) -> float:
    """Return the seconds that a ``ttl`` function asks for. A time that has already passed is 0."""
    seconds = seconds_of(ttl)
    return 0 if ttl is None or (isinstance(seconds, int | float) and seconds <= 0) else _checked_ttl_s(ttl)


def _checked_exceptions(given: object) -> tuple[type[Exception], ...]:
    kinds: tuple[Any, ...] = tuple(given) if isinstance(given, tuple | list) else (given,)
    if not all(isinstance(kind, type) and issubclass(kind, Exception) for kind in kinds):
        raise InvalidRequest(f"stale_on: got {given!r:.80}, expected a subclass of Exception, or a tuple of them")
    return kinds


class Policy:
    """Checked `LoadOptions`, and the counters of the calls that use them. Raises InvalidRequest."""

    def __init__(
        self,
        *,
        ttl: Duration | Callable[[Any], Duration | None] | EllipsisType | None = ...,
        stale_while_revalidate: Duration = 0,
        stale_if_error: Duration = 0,
        stale_on: type[Exception] | tuple[type[Exception], ...] = Exception,
        early_refresh: Duration = 0,
        background: bool = False,
        jitter: float = 0,
        negative_ttl: Duration | None = None,
        lease: Duration = 3,
        max_wait: Duration = 60,
        level: LevelName | None = None,
        timeout: Duration | None = None,
        serializer: object = None,
        strict: bool = False,
        uses_database: bool = True,
        **unknown: object,
    ) -> None:
        if unknown:
            known = ", ".join([*LoadOptions.__annotations__, "tags (not for backed_by)"])
            raise InvalidRequest(f"unknown option {next(iter(unknown))!r:.80}; the options of a load are {known}")
        self.timeout_s = optional_timeout_s(timeout)
        require_ttl(ttl, timeout)
        if ttl is ...:
            ttl = None
        self._ttl_function = ttl if callable(ttl) else None
        self._ttl_s = None if ttl is None or callable(ttl) else _checked_ttl_s(ttl)
        self.stale_s = checked_seconds("stale_while_revalidate", stale_while_revalidate)
        self.stale_if_error_s = checked_seconds("stale_if_error", stale_if_error)
        self.stale_on = _checked_exceptions(stale_on)
        self._early_s = early_s = checked_seconds("early_refresh", early_refresh)
        self.grace_s = max(self.stale_s, self.stale_if_error_s)
        """How long a value is kept after it stops being fresh."""
        self.refresh_s = self.grace_s + early_s
        """A value is reloaded when less than this is left of its lifetime."""
        if type(jitter) not in (int, float) or not 0 <= jitter < 1:
            raise InvalidRequest(f"jitter: got {jitter!r:.80}, expected a share of the TTL from 0 to below 1, like 0.1")
        if (ttl is None or self._ttl_s == math.inf) and (self.refresh_s or jitter):
            raise InvalidRequest("stale_while_revalidate, stale_if_error, early_refresh and jitter need a finite ttl")
        if self._ttl_s and early_s >= self._ttl_s:
            raise InvalidRequest(
                f"early_refresh: got {early_s:g} seconds, expected less than the ttl of {self._ttl_s:g}"
            )
        self._jitter = jitter
        self.background = checked_flag("background", background)
        lifetime_s = self._ttl_s + self.stale_s if self._ttl_s and not self.stale_if_error_s else math.inf
        self.refresh_share = self.refresh_s / lifetime_s
        self._stale_share = self.stale_s / lifetime_s
        """An entry that does not record its freshness is due, and past its ``ttl``, in these last shares of its TTL."""
        self.negative_s = None if negative_ttl is None else checked_seconds("negative_ttl", negative_ttl)
        self.lease_ms = int(1000 * checked_seconds("lease", lease, 0.5, LEASE_LIMIT_MS / 1000))
        self.max_wait_s = checked_seconds("max_wait", max_wait, high=math.inf)
        if level_of(level) == Level.STRONG:
            raise LevelNotAvailable("level: a loaded value cannot be stored at level strong; use strict_quorum")
        self.level = level
        self.codec = None if serializer is None else codec_of(serializer)
        self.strict = checked_flag("strict", strict)
        self.uses_database = checked_flag("uses_database", uses_database)
        self.follows_transactions = uses_database
        self.counters = LoadStatistics()

    def statistics(self) -> LoadStatistics:
        """Return a snapshot of the counters."""
        return attrs.evolve(self.counters)

    def invalidation(self, call: Call[Any]) -> Call[Any]:
        """Let a call that removes results succeed on as few replicas as storing them does, if no more are reachable."""
        level = level_of(self.level) or field_of(call.message, "level") or Level.ONE
        call.may_lower_level = level == Level.ONE
        return call

    def applied_to(self, requests: Requests) -> Requests:
        """Return a request builder that uses this policy's serializer."""
        return requests if self.codec is None else requests.with_codec(self.codec)

    def lifetime_of(self, value: object, chance: Random) -> tuple[float | None, float | None]:
        """Return the TTL to store a value with, and the part of it in which the value is no longer fresh.

        The TTL is None for the namespace's default, and 0 to not store the value. The part is None if the value simply
        expires. Raises whatever the ``ttl`` function raises.
        """
        scale = 1 - self._jitter * chance.random() if self._jitter else 1
        if value is None and self.negative_s is not None:
            return self.negative_s * scale, 0 if self.refresh_share else None
        fresh_s = self._ttl_s if self._ttl_function is None else _computed_ttl_s(self._ttl_function(value))
        if not fresh_s or fresh_s == math.inf:
            return fresh_s, None
        return fresh_s * scale + self.grace_s, self.grace_s if self.refresh_s else None

    def request_timeout_s(self, requests: Requests) -> float:
        """Return how long to wait for one answer from the cache."""
        return self.timeout_s or min(TIMEOUT_S, requests.options.timeout_s)

    def is_due(self, age_ms: int, lifetime_ms: int, tags: Sequence[bytes]) -> bool:
        """Return whether an entry should be loaded again."""
        return bool(tags or self.refresh_share) and self.state_of(age_ms, lifetime_ms, tags)[0] is not State.FRESH

    def state_of(self, age_ms: int, lifetime_ms: int, tags: Sequence[bytes]) -> tuple[State, bool]:
        """Return the state of an entry, and whether it is past its ``ttl``.

        Both times count from the miss that led to the entry, so they include its load. A lifetime of 0 is unlimited.
        """
        freshness = recorded_freshness(tags)
        if freshness is None:  # from a plain write, or from a client of 0.4.0 or earlier
            left_share = max(1 - age_ms / lifetime_ms, 0) if lifetime_ms else 1
            is_due = left_share < self.refresh_share and not any(tag.startswith(PENDING) for tag in tags)
            return State.STALE if is_due else State.FRESH, left_share < self._stale_share
        recorded_s, grace_s = freshness
        lifetime_s = lifetime_ms / 1000 or recorded_s
        fresh_s = min(max(recorded_s, lifetime_s - grace_s), lifetime_s)  # a namespace may cap the TTL
        early_s = self._early_s if self._early_s < fresh_s else fresh_s / 2  # a computed TTL may be too short
        overdue_s = age_ms / 1000 - fresh_s
        if overdue_s < -early_s:
            return State.FRESH, False
        if overdue_s < self.stale_s:
            return State.STALE, overdue_s >= 0
        return State.FALLBACK if overdue_s < self.grace_s else State.ABSENT, True
