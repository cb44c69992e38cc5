"""Clients that ping a node which keeps a call waiting, by the rules of ``dynacache.client.io.pinger``.

Other simulated clients test a silent node with their calls, which sends more calls into each fault. That takes them a
second each time, so a run that checks how long calls take needs these.
"""

from typing import Final

import attrs

from dynacache.client.routing.health.endpoints import Endpoint

from .clients import Link, SimClient
from .running import Running

_STALL_S: Final = 0.2
_POLL_S: Final = 0.1


@attrs.define(eq=False, repr=False)
class PingingClient(SimClient):
    """It pings a silent node until that answers or is reported dead, so that no call has to test it."""

    _suspects: set[Endpoint] = attrs.field(init=False, factory=set)

    def _submit(self, running: Running, endpoint: Endpoint, *, is_held: bool = False) -> None:
        self.heap.after(_STALL_S, self._report_stalled, running, endpoint)
        super()._submit(running, endpoint, is_held=is_held)

    def _report_stalled(self, running: Running, endpoint: Endpoint) -> None:
        link = self._links.get(endpoint)
        if link is not None and any(token is running for token in link.protocol.tokens()):
            self.router.stalled(endpoint, running.call.key, self.heap.now_s)

    def _suspect(self, endpoint: Endpoint, now_s: float) -> None:
        if endpoint not in self._suspects:
            self._suspects.add(endpoint)
            self._ping_and_wait(endpoint)

    def _ping_and_wait(self, endpoint: Endpoint) -> None:
        link = self._links.get(endpoint) or self._open(endpoint)
        self._ping(link)
        self.heap.after(_POLL_S, self._assess, link)

    def _assess(self, link: Link) -> None:
        endpoint = link.endpoint
        if not link.is_pinged:
            self._drop(endpoint)
            return
        endpoint.ping_waited(_POLL_S)
        if endpoint.quiet_s >= self.router.silence_s:
            endpoint.fell_silent(self.heap.now_s)
            if endpoint.is_dead or endpoint not in self.router.nodes:
                self._drop(endpoint)
                return
        self._ping_and_wait(endpoint)

    def _drop(self, endpoint: Endpoint) -> None:
        self._suspects.remove(endpoint)
        endpoint.ping_ended()
