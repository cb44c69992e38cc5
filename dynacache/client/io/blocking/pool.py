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
from collections.abc import Callable
from typing import Any, Final

import attrs

from dynacache.client.calls import Call
from dynacache.client.endpoints import Endpoint
from dynacache.client.io.blocking.link import exchange
from dynacache.client.io.link import Link
from dynacache.client.io.pool import CLOSED, Pool
from dynacache.client.retries import attempt_deadline_s
from dynacache.errors import DynacacheError, Overloaded, UnavailableError

IDLE_LIMIT_S: Final = 60.0
"""A connection that was idle for longer is replaced, because nodes close silent connections."""
_RECHECK_S: Final = 0.05
_FIRST_WAIT_MS: Final = 5
"""How long a single call waits before it looks at its deadline, and so how late a shorter timeout can be noticed."""


@attrs.define(eq=False, repr=False)
class _PooledLink(Link):
    lease: "weakref.ref[Lease] | None" = None
    used_s: float = 0.0
    wait: Callable[[float], Any] | None = None
    """Once the link is ready: waits this many milliseconds at most, and returns whether the socket is readable."""

    def changed(self) -> None:
        if self.wait is None and self.ready and self.sock is not None:
            poller = select.poll()
            poller.register(self.sock, select.POLLIN)
            self.wait = poller.poll


@attrs.define(eq=False)
class Lease:
    """The links that one caller has taken."""

    links: list[_PooledLink] = attrs.field(factory=list)


@attrs.define(eq=False)
class _Slots:
    links: list[_PooledLink] = attrs.field(factory=list)
    freed: queue.SimpleQueue[None] = attrs.field(factory=queue.SimpleQueue)


@attrs.define(eq=False, repr=False, on_setattr=attrs.setters.NO_OP)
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

    def attempt_alone(self, lease: Lease, call: Call[Any], now_s: float) -> None:
        """Make one attempt of one call, and release the lease.

        The usual case is short: a link is idle, and its next read brings the reply. `exchange` takes over otherwise.
        """
        link = None
        with self.lock:
            call.endpoint = endpoint = self.router.choose_for(call, now_s)
            slots = self._slots.get(endpoint)
            for each in slots.links if slots is not None else ():
                if each.lease is None:
                    link = each
                    lease.links.append(link)
                    link.lease = weakref.ref(lease)
                    break
        if slots is None or link is None or link.wait is None or now_s - link.used_s > IDLE_LIMIT_S or link.wait(0):
            self._attempt_slowly(lease, call, endpoint, link)
            return
        link.send_alone(call, now_s)
        if call.error is None and not link.backlog and link.wait(_FIRST_WAIT_MS):
            link.receive()
        if call.reply is None or link.failure is not None or link.backlog:
            exchange((link,))
            self.release(lease)
            return
        link.used_s, link.lease = now_s, None
        if slots.freed.empty():
            slots.freed.put(None)
        if self.closed:
            self.close()

    def _attempt_slowly(self, lease: Lease, call: Call[Any], endpoint: Endpoint, idle: _PooledLink | None) -> None:
        if idle is not None:
            with self.lock:
                idle.lease = None
                lease.links = []
                if self.closed:
                    self._discard(idle)
        try:
            link = self.acquire(lease, endpoint, attempt_deadline_s(call, self.settings.policy, time.monotonic()))
        except DynacacheError as error:
            call.error = error
        else:
            link.submit((call,), time.monotonic())
            exchange((link,))
        self.release(lease)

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
