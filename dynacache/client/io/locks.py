"""A distributed lock, for either I/O style. Its rules are in `dynacache.client.locks`."""

import contextlib
import math
import os
import threading
from collections.abc import Callable, Sequence
from typing import Any

from dynacache.client.bindings import ModeT, Styled, stepwise
from dynacache.client.calls import Call
from dynacache.client.io.host import Host
from dynacache.client.locks import Lease, lease_ms_of, wait_s_of
from dynacache.client.options import Duration, checked_flag
from dynacache.client.requests import Requests
from dynacache.client.steps import Invoke, Shielded, Sleep, Steps
from dynacache.common.encoding.values import Key, encode_key
from dynacache.errors import DynacacheError, InvalidRequest, LockTimeout


class BaseLock(Styled[ModeT]):
    """An acquisition belongs to one process, and a forked child has none."""

    def __init__(
        self,
        host: Host,
        run: Callable[[Sequence[Call[Any]]], Any],
        requests: Requests,
        name: Key,
        ttl: Duration,
        timeout: Duration | None,
        renew: bool,
    ) -> None:
        """Use the client's ``lock`` method instead of calling this."""
        self._host = host
        self._run, self._requests = run, requests
        self._key, self._name = encode_key(name, requests.head), f"{name!r:.80}"
        self._ttl_ms, self._wait_s = lease_ms_of(ttl), wait_s_of(timeout)
        self._renews = checked_flag("renew", renew)
        self._stop_renewing: Callable[[], Any] | None = None
        self._guards: dict[int, threading.Lock] = {}
        self._leases: dict[int, Lease] = {}
        """Both by process id."""

    def _in_background(self, steps: Steps[None]) -> Callable[[], Any]:
        """Start a thread or a task, and return the function that stops it."""
        raise NotImplementedError

    @property
    def _in_use(self) -> threading.Lock:
        return self._guards.setdefault(os.getpid(), threading.Lock())

    @property
    def _lease(self) -> Lease | None:
        return self._leases.get(os.getpid())

    @property
    def token(self) -> int | None:
        """The fencing token, which is greater than that of every earlier holder. None unless acquired."""
        return lease.token if (lease := self._lease) else None

    @property
    def held(self) -> bool:
        """Whether the lock is acquired and its TTL has not run out, by this machine's monotonic clock."""
        lease = self._lease
        return lease is not None and self._host.monotonic() < lease.ends_s

    @stepwise
    def acquire(self, timeout: Duration | None = None) -> Steps[bool]:
        """Wait for the lock, and return whether it was acquired. ``timeout`` overrides the lock's; 0 tries once."""
        deadline_s = self._host.monotonic() + (self._wait_s if timeout is None else wait_s_of(timeout))
        lease, is_held = Lease(self._name, self._key, self._requests.next_id(), self._ttl_ms), False
        if not self._in_use.acquire(blocking=False):
            raise InvalidRequest(f"lock {self._name} is not reentrant; call `lock` once for each thread or task")
        try:
            is_held = yield from lease.acquire(self._host.monotonic, deadline_s)
        except BaseException as error:
            if not isinstance(error, GeneratorExit):
                yield Shielded(lease.withdraw(error))
            raise
        finally:
            if not is_held:
                self._in_use.release()
        if is_held:
            self._leases[os.getpid()] = lease
            self._stop_renewing = self._in_background(self._keep(lease)) if self._renews else None
        return is_held

    @stepwise
    def renew(self) -> Steps[None]:
        """Restart the TTL. Raises LockLost if the lock has expired."""
        if not (yield from _hold(self._host, lease := self._current(), None)):
            raise lease.lost()

    @stepwise
    def release(self) -> Steps[None]:
        """Release the lock. Raises LockLost if it has expired, and never releases another holder's."""
        if self._leases and self._lease is None:  # only an ancestor of this process has acquired it
            return
        lease, stop_renewing = self._current(), self._stop_renewing
        del self._leases[os.getpid()]
        self._in_use.release()
        yield Shielded(_release(self._host, lease, stop_renewing))

    def _current(self) -> Lease:
        if (lease := self._lease) is None:
            raise InvalidRequest(f"lock {self._name} has not been acquired by this process")
        return lease

    def _timed_out(self) -> LockTimeout:
        return LockTimeout(f"lock {self._name} is held by another client; waited {self._wait_s:g} s")

    def _keep(self, lease: Lease) -> Steps[None]:
        while True:
            yield Sleep(lease.until_renewal_s(self._host.monotonic()))
            if self._lease is not lease or lease.ends_s == -math.inf:
                return
            with contextlib.suppress(DynacacheError):
                yield from _hold(self._host, lease, lease.renewal_timeout_s(self._requests.options.timeout_s))


def _hold(host: Host, lease: Lease, timeout_s: float | None) -> Steps[bool]:
    sent_s = host.monotonic()
    yield [call := lease.hold(sent_s, timeout_s)]
    return lease.held(call.result(0), sent_s)


def _release(host: Host, lease: Lease, stop_renewing: Callable[[], Any] | None) -> Steps[None]:
    if stop_renewing is not None:
        yield Invoke(stop_renewing)
    yield [call := lease.release()]
    lease.released(call, call.result(0), host.monotonic())
