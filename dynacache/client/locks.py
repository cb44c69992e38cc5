"""The rules of a lock, without I/O. `dynacache.client.io.locks` makes a lock of them.

Each acquisition has an owner id of its own, which makes every request safe to repeat. The holder counts its lease from
the moment it sent the request, so it always considers the lease over before the cluster does. The cluster adds
the allowed clock skew to it. Waiters poll, so they are not served in order.
"""

import contextlib
import math
from collections.abc import Callable
from random import Random
from typing import Final

import attrs

from dynacache.client import results
from dynacache.client.calls import Call, call_of
from dynacache.client.options import Duration, seconds_of, ttl_ms_of
from dynacache.client.steps import Sleep, Steps
from dynacache.common.wire.messages import LOCK
from dynacache.common.wire.requests import build
from dynacache.errors import DynacacheError, InvalidRequest, LockLost

_FIRST_PAUSE_S: Final = 0.002
_LONGEST_PAUSE_S: Final = 0.1
_RENEWALS_PER_TTL: Final = 3
_GIVING_UP_S: Final = 2.0
"""How long an interrupted acquisition waits for its release."""


def lease_ms_of(ttl: Duration) -> int:
    """Return a lock's TTL in milliseconds. Raises InvalidRequest."""
    with contextlib.suppress(InvalidRequest):  # its advice is for keys, which need not expire
        if (ttl_ms := ttl_ms_of(ttl)) > 0:
            return ttl_ms
    raise InvalidRequest(
        f"ttl: got {ttl!r:.80}, expected a finite number of seconds above 0 or a timedelta, after which a crashed"
        " holder loses the lock"
    )


def wait_s_of(timeout: Duration | None) -> float:
    """Return how long to wait for a lock. Raises InvalidRequest."""
    seconds = math.inf if timeout is None else seconds_of(timeout)
    if type(seconds) not in (int, float) or not seconds >= 0:
        raise InvalidRequest(f"timeout: got {timeout!r:.80}, expected 0 or more seconds, or None to wait forever")
    return float(seconds)


@attrs.define(eq=False)
class Lease:
    """One acquisition of a lock. Times are monotonic seconds."""

    name: str
    key: bytes
    owner: bytes
    ttl_ms: int
    token: int = 0
    ends_s: float = -math.inf
    sent_s: float = -math.inf
    """When the latest `hold` began."""

    @property
    def renewal_s(self) -> float:
        """The interval between renewals."""
        return self.ttl_ms / 1000 / _RENEWALS_PER_TTL

    def until_renewal_s(self, now_s: float) -> float:
        """Return how long to wait before renewing. Like the TTL, it counts from when the last request began."""
        return max(0.0, self.sent_s + self.renewal_s - now_s)

    def acquire(self, clock: Callable[[], float], deadline_s: float) -> Steps[bool]:
        """Ask for the lock until a deadline, and return whether it was granted. After an exception, run `withdraw`."""
        source, pause_s = Random(self.owner), _FIRST_PAUSE_S
        while True:
            yield [call := self.hold(clock(), None)]
            if self.held(call.result(0), self.sent_s):
                return True
            if (left_s := deadline_s - clock()) <= 0:
                return False
            yield Sleep(min(source.uniform(pause_s / 4, pause_s), left_s))
            pause_s = min(2 * pause_s, _LONGEST_PAUSE_S)

    def withdraw(self, error: BaseException) -> Steps[None]:
        """Try to release the lock if a failed `acquire` may have got it."""
        if isinstance(error, DynacacheError) and error.definite:
            return
        call = self.release()
        call.timeout_s = _GIVING_UP_S
        with contextlib.suppress(DynacacheError):
            yield [call]

    def hold(self, now_s: float, timeout_s: float | None) -> Call[int]:
        """Return the call that acquires the lock, or renews it once it has been acquired."""
        self.sent_s, call = now_s, self._call(self.ttl_ms)
        call.timeout_s = timeout_s
        return call

    def renewal_timeout_s(self, timeout_s: float) -> float:
        """Limit a timeout to what is left of the lease when a renewal is due.

        An attempt gets at most half of that, so a node that hangs leaves time to ask another.
        """
        return min(timeout_s, self.ttl_ms / 1000 - self.renewal_s)

    def release(self) -> Call[int]:
        """Return the call that releases the lock."""
        return self._call(0)

    def held(self, token: int, sent_s: float) -> bool:
        """Take the result of `hold`, and return whether the lock is held."""
        self.token = self.token or token
        is_held = 0 < token == self.token  # a delayed request can acquire the lock again, under another token
        self.ends_s = max(self.ends_s, sent_s + self.ttl_ms / 1000) if is_held else -math.inf
        return is_held

    def released(self, call: Call[int], token: int, now_s: float) -> None:
        """Take the result of `release`. Raises LockLost, unless an earlier attempt explains a refusal."""
        if token != self.token and (call.uncertain is None or now_s >= self.ends_s):
            raise self.lost()

    def lost(self) -> LockLost:
        """Return the error for a lease that ended early."""
        return LockLost(f"lock {self.name} expired while it was held; another client may have acquired it")

    def _call(self, ttl_ms: int) -> Call[int]:
        message = build(LOCK, key=self.key, owner=self.owner, ttl_ms=ttl_ms, only_renews=bool(self.token))
        return call_of(message, self.key, results.read_number)
