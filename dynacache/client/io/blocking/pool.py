"""The synchronous client's connections: up to ``connections_per_node`` for each node, shared by threads.

A thread leases connections for one round of calls. Using its own connection saves a hand-over to another thread, which
under the GIL would be most of a request's latency. Threads lease in address order, so they cannot deadlock.

A signal handler can raise between any two steps, so the pool keeps no counters. A slot is in use exactly while its link
has a lease, `release` can be repeated, and the links of a lease that was garbage collected are reclaimed. For the same
reason threads wait on a `SimpleQueue`: an exception inside `Condition.wait` can leave its lock in the wrong state.
"""

import contextlib
import os
import queue
import select
import time
import weakref
from typing import Final

import attrs

from dynacache.client.endpoints import Endpoint
from dynacache.client.io.link import Link
from dynacache.client.io.pool import CLOSED, Pool
from dynacache.errors import Overloaded, UnavailableError

__all__ = ["IDLE_LIMIT_S", "BlockingPool", "Lease"]

IDLE_LIMIT_S: Final = 60.0
"""A connection that was idle for longer is replaced, because nodes close silent connections."""
_RECHECK_S: Final = 0.05


@attrs.define(eq=False, repr=False)
class _PooledLink(Link):
    lease: "weakref.ref[Lease] | None" = None
    used_s: float = 0.0


@attrs.define(eq=False)
class Lease:
    """The links that one caller has taken."""

    links: list[_PooledLink] = attrs.field(factory=list)


@attrs.define(eq=False)
class _Slots:
    links: list[_PooledLink] = attrs.field(factory=list)
    freed: queue.SimpleQueue[None] = attrs.field(factory=queue.SimpleQueue)


@attrs.define(eq=False, repr=False)
class BlockingPool(Pool):
    """The connections of one client in one process."""

    process: int = attrs.field(factory=os.getpid, init=False)
    _slots: dict[Endpoint, _Slots] = attrs.field(factory=dict, init=False)
    _successors: dict[int, "BlockingPool"] = attrs.field(factory=dict, init=False)

    def acquire(self, lease: Lease, endpoint: Endpoint, deadline_s: float) -> Link:
        """Lease an idle or new link. Raises Overloaded if none is free by the deadline, UnavailableError if closed."""
        while True:
            with self.lock:
                if self.closed:
                    raise UnavailableError(CLOSED)
                slots = self._slots.get(endpoint) or self._add_endpoint(endpoint)
                link = self._free_link(slots, endpoint)
                if link is not None:
                    lease.links.append(link)
                    link.lease = weakref.ref(lease)
            if link is None:
                self._wait(slots, endpoint, deadline_s)
            elif self._is_good(link):
                return link
            else:
                with self.lock:
                    self._discard(link)

    def release(self, lease: Lease, *, discard: bool = False) -> None:
        """Take back a lease's links. Pass ``discard`` after an exception, which may have left them in any state."""
        with self.lock:
            for link in lease.links:
                if link.lease is None or link.lease() is not lease:
                    continue
                if link.timed_out:
                    self._discard_idle(link.endpoint)  # probably dead too
                healthy = link.ready and link.failure is None and not link.timed_out
                if discard or self.closed or not healthy or link.in_flight or link.backlog:
                    self._discard(link)
                else:
                    link.used_s, link.lease = time.monotonic(), None
                slots = self._slots.get(link.endpoint)
                if slots is not None and slots.freed.empty():
                    slots.freed.put(None)
            lease.links = []

    def close(self) -> None:
        """Close idle connections now, and leased ones when they are released."""
        with self.lock:
            self.closed = True
            for endpoint in self._slots:
                self._discard_idle(endpoint)

    def after_fork(self) -> "BlockingPool":
        """Return the pool of this child process; the same one to every thread.

        Takes no lock, because a thread that no longer exists may have held it at the fork.
        """
        fresh = BlockingPool(self.settings, self.router.copy())
        fresh.closed = self.closed
        pool = self._successors.setdefault(fresh.process, fresh)
        if pool is fresh:
            for slots in self._slots.values():
                for link in slots.links:
                    if link.sock is not None:
                        link.sock.close()  # only this process's descriptor
        return pool

    def _add_endpoint(self, endpoint: Endpoint) -> _Slots:
        """Add slots for an endpoint, and drop those of endpoints that the router has forgotten."""
        for old in self._slots.keys() - self.router.endpoints.values():
            self._discard_idle(old)
            if not self._slots[old].links:
                del self._slots[old]
        return self._slots.setdefault(endpoint, _Slots())

    def _free_link(self, slots: _Slots, endpoint: Endpoint) -> _PooledLink | None:
        for link in slots.links:
            if link.lease is None:
                return link
        for link in [link for link in slots.links if link.lease is not None and link.lease() is None]:
            self._discard(link)
        if len(slots.links) >= self.settings.connections_per_node:
            return None
        link = _PooledLink(endpoint, self.settings, self.router, self.lock)
        slots.links.append(link)
        return link

    def _wait(self, slots: _Slots, endpoint: Endpoint, deadline_s: float) -> None:
        left_s = deadline_s - time.monotonic()
        if left_s <= 0:
            raise Overloaded(f"all {self.settings.connections_per_node} connections to {endpoint} are in use")
        with contextlib.suppress(queue.Empty):
            slots.freed.get(timeout=min(left_s, _RECHECK_S))

    def _is_good(self, link: _PooledLink) -> bool:
        """Check an idle link, so that a write is not sent to a node that has already closed the connection."""
        if link.ready and time.monotonic() - link.used_s > IDLE_LIMIT_S:
            return False
        if link.sock is not None:
            poller = select.poll()
            poller.register(link.sock, select.POLLIN)
            while link.failure is None and poller.poll(0):
                link.receive()
        return link.failure is None

    def _discard_idle(self, endpoint: Endpoint) -> None:
        slots = self._slots.get(endpoint) or _Slots()
        for link in [link for link in slots.links if link.lease is None]:
            self._discard(link)

    def _discard(self, link: _PooledLink) -> None:
        link.end(UnavailableError(f"the client closed its connection to {link.endpoint}"), blame=False)
        link.close()
        slots = self._slots.get(link.endpoint)
        if slots is not None and link in slots.links:
            slots.links.remove(link)
        link.lease = None
