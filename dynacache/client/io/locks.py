"""Distributed locks for threads and for tasks. The rules are in `dynacache.client.locks`."""

import contextlib
import math
import os
import threading
import time
from collections.abc import Awaitable, Callable
from functools import partial
from typing import Any, Self

import anyio

from dynacache.client.calls import Call
from dynacache.client.io.asynchronous.background import Background
from dynacache.client.io.asynchronous.cancellation import uninterrupted
from dynacache.client.locks import Lease, LockSteps, lease_ms_of, wait_s_of
from dynacache.client.options import Duration, checked_flag
from dynacache.client.requests import Requests
from dynacache.client.values import Key, encode_key
from dynacache.errors import DynacacheError, InvalidRequest, LockTimeout


class _Lock:
    """What the two kinds of lock share. An acquisition belongs to one process, and a forked child has none."""

    def __init__(self, requests: Requests, name: Key, ttl: Duration, timeout: Duration | None, renew: bool) -> None:
        self._requests, self._key, self._name = requests, encode_key(name, requests.head), f"{name!r:.80}"
        self._ttl_ms, self._wait_s = lease_ms_of(ttl), wait_s_of(timeout)
        self._renews = checked_flag("renew", renew)
        self._guards: dict[int, threading.Lock] = {}
        self._leases: dict[int, Lease] = {}
        """Both by process id."""

    @property
    def _in_use(self) -> threading.Lock:
        return self._guards.setdefault(os.getpid(), threading.Lock())

    @property
    def _lease(self) -> Lease | None:
        return self._leases.get(os.getpid())

    @property
    def _is_inherited(self) -> bool:
        """Whether only an ancestor of this process has acquired the lock."""
        return bool(self._leases) and self._lease is None

    def _keeps(self, lease: Lease) -> bool:
        return self._lease is lease and lease.ends_s > -math.inf

    def _renewal_timeout_s(self, lease: Lease) -> float:
        return lease.renewal_timeout_s(self._requests.options.timeout_s)

    @property
    def token(self) -> int | None:
        """The fencing token, which is greater than that of every earlier holder. None unless acquired."""
        return lease.token if (lease := self._lease) else None

    @property
    def held(self) -> bool:
        """Whether the lock is acquired and its TTL has not run out, by this machine's monotonic clock."""
        lease = self._lease
        return lease is not None and time.monotonic() < lease.ends_s

    def _begin(self, timeout: Duration | None) -> tuple[Lease, float]:
        """Return a new lease, and when to stop waiting for it."""
        deadline_s = time.monotonic() + (self._wait_s if timeout is None else wait_s_of(timeout))
        if not self._in_use.acquire(blocking=False):
            raise InvalidRequest(f"lock {self._name} is not reentrant; call `lock` once for each thread or task")
        return Lease(self._name, self._key, self._requests.next_id(), self._ttl_ms), deadline_s

    def _current(self) -> Lease:
        if (lease := self._lease) is None:
            raise InvalidRequest(f"lock {self._name} has not been acquired by this process")
        return lease

    def _end(self) -> Lease:
        lease = self._current()
        del self._leases[os.getpid()]
        self._in_use.release()
        return lease

    def _timed_out(self) -> LockTimeout:
        return LockTimeout(f"lock {self._name} is held by another client; waited {self._wait_s:g} s")


class Lock(_Lock):
    """A distributed lock, from a client's ``lock`` method. Use it in a ``with`` statement.

    Entering raises LockTimeout if the wait times out. Leaving raises LockLost if the lock expired meanwhile.
    """

    def __init__(self, carry: Callable[[Call[int]], int], *arguments: Any) -> None:
        """Use the client's ``lock`` method instead of calling this."""
        super().__init__(*arguments)
        self._carry = carry
        self._released = threading.Event()

    def acquire(self, timeout: Duration | None = None) -> bool:
        """Wait for the lock, and return whether it was acquired. ``timeout`` overrides the lock's; 0 tries once."""
        lease, deadline_s = self._begin(timeout)
        is_held = False
        try:
            is_held = self._run(lease.acquire(time.monotonic, deadline_s))
        except BaseException as error:
            with contextlib.suppress(DynacacheError):
                self._run(lease.withdraw(time.monotonic, error))
            raise
        finally:
            if not is_held:
                self._in_use.release()
        if not is_held:
            return False
        self._leases[os.getpid()], self._released = lease, threading.Event()
        if self._renews:
            threading.Thread(
                target=self._keep, args=(lease, self._released), name="dynacache-lock", daemon=True
            ).start()
        return True

    def renew(self) -> None:
        """Restart the TTL. Raises LockLost if the lock has expired."""
        if not self._hold(lease := self._current()):
            raise lease.lost()

    def release(self) -> None:
        """Release the lock. Raises LockLost if it has expired, and never releases another holder's."""
        if self._is_inherited:
            return
        self._released.set()
        lease = self._end()
        call = lease.release()
        lease.released(call, self._carry(call), time.monotonic())

    def __enter__(self) -> Self:
        if not self.acquire():
            raise self._timed_out()
        return self

    def __exit__(self, kind: type[BaseException] | None, *_: object) -> None:
        if self._lease is not None:
            with contextlib.suppress(*([DynacacheError] if kind else [])):  # never hide the block's own exception
                self.release()

    def _run(self, steps: LockSteps) -> bool:
        try:
            step = next(steps)
            while True:
                if isinstance(step, Call):
                    step = steps.send(self._carry(step))
                else:
                    time.sleep(step)
                    step = next(steps)
        except StopIteration as ended:
            return bool(ended.value)

    def _hold(self, lease: Lease, timeout_s: float | None = None) -> bool:
        sent_s = time.monotonic()
        return lease.held(self._carry(lease.hold(sent_s, timeout_s)), sent_s)

    def _keep(self, lease: Lease, released: threading.Event) -> None:
        while not released.wait(min(lease.until_renewal_s(time.monotonic()), threading.TIMEOUT_MAX)):
            if not self._keeps(lease):
                return
            with contextlib.suppress(DynacacheError):
                self._hold(lease, self._renewal_timeout_s(lease))


class AsyncLock(_Lock):
    """A distributed lock, from an asynchronous client's ``lock`` method. Use it in an ``async with`` statement.

    Entering raises LockTimeout if the wait times out. Leaving raises LockLost if the lock expired meanwhile. A
    cancelled task releases the lock.
    """

    def __init__(self, carry: Callable[[Call[int]], Awaitable[int]], *arguments: Any) -> None:
        """Use the client's ``lock`` method instead of calling this."""
        super().__init__(*arguments)
        self._carry = carry
        self._renewer: Background | None = None

    async def acquire(self, timeout: Duration | None = None) -> bool:
        """Wait for the lock, and return whether it was acquired. ``timeout`` overrides the lock's; 0 tries once."""
        lease, deadline_s = self._begin(timeout)
        is_held = False
        try:
            is_held = await self._run(lease.acquire(time.monotonic, deadline_s))
        except (Exception, anyio.get_cancelled_exc_class()) as error:
            with contextlib.suppress(DynacacheError):
                await uninterrupted(partial(self._run, lease.withdraw(time.monotonic, error)))
            raise
        finally:
            if not is_held:
                self._in_use.release()
        if not is_held:
            return False
        self._leases[os.getpid()] = lease
        self._renewer = Background(lambda _: self._keep(lease)) if self._renews else None
        return True

    async def renew(self) -> None:
        """Restart the TTL. Raises LockLost if the lock has expired."""
        if not await self._hold(lease := self._current()):
            raise lease.lost()

    async def release(self) -> None:
        """Release the lock. Raises LockLost if it has expired, and never releases another holder's."""
        if self._is_inherited:
            return
        await uninterrupted(partial(self._release, self._end(), self._renewer))

    async def __aenter__(self) -> Self:
        if not await self.acquire():
            raise self._timed_out()
        return self

    async def __aexit__(self, kind: type[BaseException] | None, *_: object) -> None:
        if self._lease is not None:
            with contextlib.suppress(*([DynacacheError] if kind else [])):  # never hide the block's own exception
                await self.release()

    async def _run(self, steps: LockSteps) -> bool:
        try:
            step = next(steps)
            while True:
                if isinstance(step, Call):
                    step = steps.send(await self._carry(step))
                else:
                    await anyio.sleep(step)
                    step = next(steps)
        except StopIteration as ended:
            return bool(ended.value)

    async def _release(self, lease: Lease, renewer: Background | None) -> None:
        if renewer is not None:
            await renewer.stop()
        call = lease.release()
        lease.released(call, await self._carry(call), time.monotonic())

    async def _hold(self, lease: Lease, timeout_s: float | None = None) -> bool:
        sent_s = time.monotonic()
        return lease.held(await self._carry(lease.hold(sent_s, timeout_s)), sent_s)

    async def _keep(self, lease: Lease) -> None:
        while True:
            await anyio.sleep(lease.until_renewal_s(time.monotonic()))
            if not self._keeps(lease):
                return
            with contextlib.suppress(DynacacheError):
                await self._hold(lease, self._renewal_timeout_s(lease))
