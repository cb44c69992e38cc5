"""How one thread waits for several connections at once.

One poll covers all links in both directions. A node that replies while it is still being written to cannot deadlock
with the client, and a node that hangs while connecting does not delay calls to the others.
"""

import math
import select
import time
from collections.abc import Sequence
from typing import Final

from dynacache.client.io.link import Link

_WAIT_LIMIT_S: Final = 60.0


def exchange(links: Sequence[Link]) -> None:
    """Send what was submitted, and wait until every call on the links has ended."""
    for link in links:
        link.send()
    while links := [link for link in links if link.in_flight]:
        poll(links, math.inf)


def poll(links: Sequence[Link], until_s: float) -> None:
    """Wait for one event on any link, at most until a monotonic time, and handle it."""
    poller, by_descriptor = select.poll(), {}
    for link in links:
        if link.failure is None:
            until_s = min(until_s, link.advance_s, link.next_deadline())
            if link.sock is not None:
                by_descriptor[link.sock.fileno()] = link
                poller.register(link.sock, select.POLLIN | (select.POLLOUT if link.connecting or link.backlog else 0))
    events = poller.poll(math.ceil(min(max(until_s - time.monotonic(), 0), _WAIT_LIMIT_S) * 1000))
    for descriptor, event in events:
        link = by_descriptor[descriptor]
        if link.connecting:
            link.connected()
            continue
        if event & ~select.POLLOUT:
            link.receive()
        if event & select.POLLOUT:
            link.send()
    if (now_s := time.monotonic()) >= until_s:
        for link in links:
            link.advance(now_s)
            link.expire(now_s)
