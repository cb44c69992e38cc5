"""A client's side of a lease: the requests that take, renew and release it.

One background loop renews the leases of all running loaders. A slow loader therefore keeps its lease, and a dead one
loses it quickly. See `dynacache.core.coordinator.read.leases` for the node's side.
"""

from typing import Final

import attrs

from dynacache.client import results
from dynacache.client.calls import Call, call_of
from dynacache.client.steps import Runtime, Sleep, Steps
from dynacache.common.wire.messages import LEASE
from dynacache.common.wire.requests import build
from dynacache.types import Level

_TICK_S: Final = 0.1
_RENEWALS: Final = 4
"""Renewals within one lease time, so that a few can be late or lost."""


@attrs.define(eq=False)
class Lease:
    """One caller's claim on a key."""

    key: bytes
    holder: bytes
    lease_ms: int
    timeout_s: float
    renew_s: float = 0.0
    """When the next renewal is due."""

    def renewal(self, now_s: float) -> Call[bool]:
        """Return the call that renews the lease."""
        self.postpone(now_s)
        return self._call(self.lease_ms, 0, min(self.timeout_s, 2 * (self.renew_s - now_s)))

    def postpone(self, now_s: float) -> None:
        """Note that the lease has just been granted or renewed."""
        self.renew_s = now_s + self.lease_ms / 1000 / _RENEWALS

    def release(self) -> Call[bool]:
        """Return the call that lets the next caller load."""
        return self._call(0, 0, self.timeout_s)

    def give_up(self, flags: int) -> Call[bool]:
        """Return the call that ends the lease without a fill, with flags from `dynacache.common.wire.leases`."""
        return self._call(self.lease_ms if flags else 0, flags, self.timeout_s)

    def _call(self, lease_ms: int, flags: int, timeout_s: float) -> Call[bool]:
        lease = [self.holder, lease_ms, 0]
        message = build(LEASE, key=self.key, lease=lease, level=Level.ONE.value, flags=flags)
        call = call_of(message, self.key, results.read_applied, timeout_s)
        call.hurried = True
        return call


def keep_renewed(runtime: Runtime, lease: Lease) -> None:
    """Renew a lease until it is removed from ``runtime.renewals``."""
    lease.postpone(runtime.now_s())
    with runtime.lock:
        runtime.renewals[lease.holder] = lease
        was_renewing, runtime.is_renewing = runtime.is_renewing, True
    if not was_renewing:
        runtime.start_renewing(_renew(runtime))


def _renew(runtime: Runtime) -> Steps[None]:
    while True:
        yield Sleep(_TICK_S)
        with runtime.lock:
            leases: list[Lease] = list(runtime.renewals.values())
            if not leases or runtime.closed:
                runtime.is_renewing = False
                return
        now_s = runtime.now_s()
        if due := [lease for lease in leases if lease.renew_s <= now_s]:
            yield [lease.renewal(now_s) for lease in due]
        if ended := [lease for lease in due if lease.holder not in runtime.renewals]:
            yield [lease.release() for lease in ended]  # the renewal may have arrived after the holder's release
