"""Tells the nodes which of their hits were misses for the caller, because the value had another type.

The keys go with background pings, so no call waits for this. They only correct statistics, and are dropped at any
obstacle.
"""

import threading
from typing import Final

import attrs

from dynacache.client.calls import Call
from dynacache.client.io.link import Link
from dynacache.client.results import read_pong
from dynacache.client.routing.health.endpoints import Endpoint
from dynacache.client.routing.router import Router
from dynacache.client.settings import Settings
from dynacache.common.wire.messages import MISMATCHES_LIMIT_KEYS, PING
from dynacache.common.wire.requests import build
from dynacache.errors import UnavailableError

_LINGER_S: Final = 5.0
"""How long a connection is kept after the last mismatch, and how long a ping may take."""


@attrs.define(eq=False)
class _Recipient:
    link: Link
    added_s: float
    keys: list[bytes] = attrs.field(factory=list)


@attrs.define(eq=False)
class Mismatches:
    """The keys that wait for their ping. Hold the lock for every method."""

    settings: Settings
    router: Router
    lock: threading.RLock
    _recipients: dict[Endpoint, _Recipient] = attrs.field(factory=dict, init=False)

    @property
    def links(self) -> list[Link]:
        """The connections."""
        return [each.link for each in self._recipients.values()]

    def add(self, endpoint: Endpoint, key: bytes, now_s: float) -> None:
        """Tell a node soon."""
        if endpoint not in self._recipients:
            self._recipients[endpoint] = _Recipient(Link(endpoint, self.settings, self.router, self.lock), now_s)
        recipient = self._recipients[endpoint]
        if len(recipient.keys) < MISMATCHES_LIMIT_KEYS:
            recipient.keys.append(key)
            recipient.added_s = now_s

    def send(self, now_s: float) -> None:
        """Send the keys to each node that has answered its last ping, and close the connections that are done."""
        for endpoint, recipient in list(self._recipients.items()):
            link = recipient.link
            if link.failure is not None or now_s - recipient.added_s > _LINGER_S:
                self._drop(endpoint)
            elif recipient.keys and not link.in_flight:
                message = build(PING, mismatches=recipient.keys)
                ping: Call[bool] = Call(message, 0, None, read_pong, False, False, address=endpoint.address)
                ping.deadline_s = now_s + _LINGER_S
                recipient.keys = []
                link.submit((ping,), now_s)
                link.send()

    def close(self) -> None:
        """Close all connections."""
        for endpoint in list(self._recipients):
            self._drop(endpoint)

    def _drop(self, endpoint: Endpoint) -> None:
        link = self._recipients.pop(endpoint).link
        link.end(UnavailableError("the ping was cancelled"), blame=False)
        link.close()
