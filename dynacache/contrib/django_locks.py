"""The Django backend's ``lock``: the interface that django-redis has from redis-py, on a `dynacache.Lock`.

A lock is not a cache entry, as it is in Redis, because an entry can be evicted, or added twice in a partition.

It is freed half a second after its ``timeout``, which ``extend`` never shortens. Without a ``timeout``, it is freed at
most 30.5 seconds after its process dies. Only that process can release it, so ``token`` has no effect. If redis-py is
installed, ``LockError`` and ``LockNotOwnedError`` are its classes.
"""

import contextlib
import threading
from collections.abc import Iterator
from types import SimpleNamespace
from typing import TYPE_CHECKING, Final, Self

from dynacache.client import results
from dynacache.client.calls import call_of
from dynacache.client.io.blocking.client import Client, Lock
from dynacache.client.locks import lease_ms_of
from dynacache.client.results import TTL_MINIMUM_S
from dynacache.common.encoding.values import encode_key
from dynacache.common.wire.messages import LOCK
from dynacache.common.wire.requests import build
from dynacache.errors import LockLost

__all__ = ["DjangoLock", "LockError", "LockNotOwnedError"]

_RENEWED_TTL_S: Final = 30.0
"""A lock without a timeout is renewed while its process lives, and is freed this long after that."""


class LockError(ValueError):
    """A lock was not acquired in time, or was used without being acquired."""


class LockNotOwnedError(LockError):
    """A lock has expired."""


if not TYPE_CHECKING:
    with contextlib.suppress(ImportError):  # an application that has redis-py catches its classes
        from redis.exceptions import LockError, LockNotOwnedError


class _Acquisition(Lock):
    def prolong(self, seconds: float, *, from_now: bool) -> None:
        """Make the lock last at least this much longer. Raises LockLost."""
        lease = self._current()
        left_s = 0 if from_now else max(lease.ends_s - self._host.monotonic(), 0)
        lease.ttl_ms = lease_ms_of(max(left_s + seconds, TTL_MINIMUM_S))
        self.renew()


class DjangoLock:
    """A lock that expires after ``timeout`` seconds. If it is ``thread_local``, threads can share this object."""

    def __init__(
        self,
        client: Client,
        key: bytes,
        timeout: float | None,
        blocking: bool,
        blocking_timeout: float | None,
        thread_local: bool,
    ) -> None:
        self.name = key.decode(errors="replace")
        self.timeout = timeout
        self.blocking = blocking
        self.blocking_timeout = blocking_timeout
        self._client = client
        self._key = key
        self._local = threading.local() if thread_local else SimpleNamespace()

    def acquire(
        self,
        sleep: float | None = None,
        blocking: bool | None = None,
        blocking_timeout: float | None = None,
        token: object = None,
    ) -> bool:
        """Return whether the lock was acquired. ``sleep`` and ``token`` have no effect."""
        blocks = self.blocking if blocking is None else blocking
        wait_s = self.blocking_timeout if blocking_timeout is None else blocking_timeout
        client = self._client
        ttl_s = self.timeout or _RENEWED_TTL_S
        lock = _Acquisition(client._host, client.run, client.requests, self._key, ttl_s, None, renew=not self.timeout)
        if not lock.acquire(wait_s and max(wait_s, 0) if blocks else 0):
            return False
        self._local.lock = lock
        return True

    def release(self) -> None:
        """Release the lock."""
        with self._acquired() as lock:
            self._local.lock = None
            lock.release()

    def extend(self, additional_time: float, replace_ttl: bool = False) -> bool:
        """Add seconds to the time that is left or, with ``replace_ttl``, leave at least that many."""
        if not self.timeout:
            raise LockError(f"lock {self.name!r} has no timeout to extend")
        with self._acquired() as lock:
            lock.prolong(additional_time, from_now=replace_ttl)
        return True

    def reacquire(self) -> bool:
        """Restart the timeout."""
        return self.extend(self.timeout or 0, replace_ttl=True)

    def locked(self) -> bool:
        """Return whether anyone holds the lock."""
        return bool(self._holders_token())

    def owned(self) -> bool:
        """Return whether this object holds the lock."""
        lock: _Acquisition | None = getattr(self._local, "lock", None)
        return lock is not None and lock.held and lock.token == self._holders_token()

    def _holders_token(self) -> int:
        requests = self._client.requests
        key = encode_key(self._key, requests.head)
        message = build(LOCK, key=key, owner=requests.next_id(), ttl_ms=0, only_asks=True)
        return int(self._client.execute(call_of(message, key, results.read_number)))

    @contextlib.contextmanager
    def _acquired(self) -> Iterator[_Acquisition]:
        lock = getattr(self._local, "lock", None)
        if lock is None:
            raise LockError(f"lock {self.name!r} has not been acquired")
        try:
            yield lock
        except LockLost as error:
            raise LockNotOwnedError(str(error)) from error

    def __enter__(self) -> Self:
        if not self.acquire():
            raise LockError(f"lock {self.name!r} is held by another client")
        return self

    def __exit__(self, *_: object) -> None:
        self.release()
