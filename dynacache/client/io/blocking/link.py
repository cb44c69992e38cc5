"""How one thread waits for its connections.

One poll covers all links in both directions. A node that replies while it is still being written to cannot deadlock
with the client, and a node that hangs while connecting does not delay calls to the others.

Sockets never block, although that would save a lone request its poll. Each signal would restart the kernel's receive
timeout, and gevent would ignore it.
"""

import math
import select
from collections.abc import Callable, Mapping, Sequence
from typing import Any, Final

import attrs

from dynacache.client.calls import Call
from dynacache.client.io.host import Host
from dynacache.client.io.link import Link

_WAIT_LIMIT_S: Final = 60.0
_BRIEF_WAIT_MS: Final = 5
"""How long a thread waits on one of its links before it watches them all."""


@attrs.define(eq=False, repr=False)
class BlockingLink(Link):
    """A link that one thread at a time leases from a pool."""

    lease: Callable[[], object] | None = None
    """A weak reference to its lease; None while it is idle."""
    used_s: float = -math.inf
    wait: Callable[[float], Any] = bool
    """Once the link is ready: waits this many milliseconds at most, and returns whether the socket is readable."""

    def changed(self) -> None:
        """Prepare `wait`."""
        if self.ready and self.sock is not None:
            poller = self.host.new_poller()
            poller.register(self.sock, select.POLLIN)
            self.wait = poller.poll

    def catch_up(self) -> None:
        """Take what has arrived on an idle link. If it has ended too, a node that was stopping may be serving now."""
        while self.failure is None and self.wait(0):
            self.receive()
        if self.failure is not None:
            with self.lock:
                self.endpoint.doubt_failures(self.host.monotonic())


def attempt(leased: Mapping[BlockingLink, Sequence[Call[object]]], now_s: float) -> None:
    """Make one attempt of the calls of some idle links. Each node works while the next one's calls are encoded."""
    for link, calls in leased.items():
        link.submit(calls, now_s)
        link.send()
    exchange(list(leased))


def exchange(links: Sequence[BlockingLink]) -> None:
    """Send what was submitted, and wait until every call on the links has ended."""
    for link in links:
        if link.protocol.has_data:
            link.send()
    if all(link.ready and not link.backlog for link in links):
        for link in links:  # replies usually come so soon that their order does not matter
            if link.in_flight and link.wait(_BRIEF_WAIT_MS):
                link.receive()
            else:
                break
    while links := [link for link in links if link.in_flight]:
        poll(links[0].host, links, math.inf)


def poll(host: Host, links: Sequence[Link], until_s: float) -> None:
    """Wait for one event on any link, at most until a monotonic time, and handle it."""
    poller = host.new_poller()
    by_descriptor = {}
    for link in links:
        if link.failure is None:
            until_s = min(until_s, link.advance_s, link.next_deadline())
            if link.sock is not None:
                by_descriptor[link.sock.fileno()] = link
                poller.register(link.sock, select.POLLIN | (select.POLLOUT if link.connecting or link.backlog else 0))
    events = poller.poll(math.ceil(min(max(until_s - host.monotonic(), 0), _WAIT_LIMIT_S) * 1000))
    for descriptor, event in events:
        link = by_descriptor[descriptor]
        if link.connecting:
            link.connected()
            continue
        if event & ~select.POLLOUT:
            link.receive()
        if event & select.POLLOUT:
            link.send()
    if (now_s := host.monotonic()) >= until_s:
        for link in links:
            link.advance(now_s)
            link.expire(now_s)
