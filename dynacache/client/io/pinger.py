"""A client's background pings. One thread sends them, on connections of their own, and only while something is wrong.

- `Suspects` tells the router whether a node that keeps a call waiting is silent, or only busy with that call.
- `Prober` tells the circuit breaker whether the whole cluster is down.
- `Mismatches` tells the nodes which of their hits had another type.

A ping's waiting time is the sum of short polls, each counted at about its intended length at most. Time in which this
process did not run is therefore not held against a node.
"""

import math
import threading
from collections.abc import Sequence
from typing import Final

import attrs

from dynacache.client.calls import Call
from dynacache.client.io.blocking.link import poll
from dynacache.client.io.host import Host, host_of
from dynacache.client.io.link import Link
from dynacache.client.io.mismatches import Mismatches
from dynacache.client.results import error_of, read_pong
from dynacache.client.routing.detours import Detour
from dynacache.client.routing.health.breaker import Outage, is_unanswered
from dynacache.client.routing.health.endpoints import Endpoint
from dynacache.client.routing.router import Router
from dynacache.client.settings import Settings
from dynacache.common.parsing import Address
from dynacache.common.wire.messages import PING
from dynacache.common.wire.requests import build
from dynacache.errors import UnavailableError

_POLL_S: Final = 0.02

_PING_INTERVAL_S: Final = 0.25
_LATE_S: Final = 0.15
_LINGER_S: Final = 5.0
"""How long a connection is kept after the last suspicion, so that an overloaded node gets few handshakes."""
_TIMEOUT_ATTEMPTS: Final = 4
"""After this many attempt timeouts, a ping is repeated on a new connection."""
_WITNESSES: Final = 2

_PROBE_INTERVAL_S: Final = 0.5
"""Probes overlap: a new one finds a node that has returned, while an old one still waits for a node that is slow."""
_PROBE_TIMEOUT_S: Final = 6.0
_QUICK_S: Final = 0.1
"""A refusal that takes longer counts as silence."""
_SILENT_SHARE: Final = 0.4
"""The share of the attempt timeout after which an address is silent. The call under suspicion is then still running."""


@attrs.define(eq=False)
class _Suspect:
    endpoint: Endpoint
    suspected_s: float
    link: Link | None = None
    ping: Call[bool] | None = None
    """The ping in flight."""
    pinged_s: float = -math.inf


@attrs.define(eq=False)
class Suspects:
    """The pings of single nodes. Hold the lock for every method.

    A silent node is pinged until it answers or is reported dead, so that no call has to test it. Pings to a few other
    nodes name it, so that its peers check it too.
    """

    settings: Settings
    router: Router
    lock: threading.RLock
    host: Host = attrs.field(default=attrs.Factory(lambda self: host_of(self.settings), takes_self=True), init=False)
    by_endpoint: dict[Endpoint, _Suspect] = attrs.field(factory=dict, init=False)

    def add(self, endpoint: Endpoint, now_s: float) -> None:
        """Ping a node soon, unless the client has yet to find out how to reach it."""
        if self.router.is_direct is None and Detour.to(endpoint, self.router) and not endpoint.failures:
            return
        self.by_endpoint.setdefault(endpoint, _Suspect(endpoint, now_s)).suspected_s = now_s

    @property
    def links(self) -> list[Link]:
        """The open connections."""
        return [each.link for each in self.by_endpoint.values() if each.link is not None]

    def send(self) -> None:
        """Send the pings that are due."""
        for suspect in list(self.by_endpoint.values()):
            self._ping_if_due(suspect)

    def assess(self, waited_s: float, now_s: float) -> None:
        """Update the endpoints after a poll."""
        for suspect in list(self.by_endpoint.values()):
            self._assess(suspect, min(waited_s, 2 * _POLL_S), now_s)
            if now_s - suspect.suspected_s > _LINGER_S:
                self._drop(suspect)

    def close(self) -> None:
        """Close all connections."""
        for suspect in list(self.by_endpoint.values()):
            self._drop(suspect)

    def _ping_if_due(self, suspect: _Suspect) -> None:
        if suspect.ping is not None or suspect.suspected_s < suspect.pinged_s + _PING_INTERVAL_S:
            return
        now_s = self.host.monotonic()
        timeout_s = _TIMEOUT_ATTEMPTS * self.router.silence_s
        if suspect.link is None:
            policy = attrs.evolve(self.settings.policy, attempt_timeout_s=timeout_s)
            suspect.link = Link(suspect.endpoint, attrs.evolve(self.settings, policy=policy), self.router, self.lock)
        address = suspect.endpoint.address
        late = [each.node_id for each in self.by_endpoint if each.quiet_s >= _LATE_S]
        suspect.ping = Call(build(PING, suspects=late), 0, None, read_pong, False, False, address=address)
        suspect.ping.deadline_s = now_s + timeout_s
        suspect.pinged_s = now_s
        suspect.link.submit((suspect.ping,), now_s)
        suspect.link.send()

    def _assess(self, suspect: _Suspect, waited_s: float, now_s: float) -> None:
        ping = suspect.ping
        endpoint = suspect.endpoint
        if ping is None:
            return
        if ping.reply is not None:
            suspect.ping = None
            endpoint.ping_ended()
        elif ping.error is not None:
            self._disconnect(suspect)
            if now_s - suspect.pinged_s < self.router.silence_s:  # a refusal, which costs a call no time
                endpoint.ping_ended()
        else:
            endpoint.ping_waited(waited_s)
            if endpoint.quiet_s >= _LATE_S:
                self._add_witnesses(endpoint, now_s)
            if endpoint.quiet_s >= self.router.silence_s:
                endpoint.fell_silent(now_s)
                if not endpoint.is_dead and endpoint in self.router.nodes:
                    suspect.suspected_s = now_s

    def _add_witnesses(self, endpoint: Endpoint, now_s: float) -> None:
        others = [each for each in self.router.nodes if each.is_preferred and each is not endpoint]
        for witness in others[:_WITNESSES]:
            self.by_endpoint.setdefault(witness, _Suspect(witness, now_s)).suspected_s = now_s

    def _drop(self, suspect: _Suspect) -> None:
        self._disconnect(suspect)
        suspect.endpoint.ping_ended()
        del self.by_endpoint[suspect.endpoint]

    def _disconnect(self, suspect: _Suspect) -> None:
        if suspect.link is not None:
            suspect.link.end(UnavailableError("the ping was cancelled"), blame=False)
            suspect.link.close()
        suspect.link = None
        suspect.ping = None


@attrs.define(eq=False)
class _Probe:
    address: Address
    link: Link
    ping: Call[bool]
    began_s: float
    waited_s: float = 0.0


@attrs.define(eq=False)
class Prober:
    """Probes: pings of every known address, each on a new connection."""

    settings: Settings
    host: Host = attrs.field(default=attrs.Factory(lambda self: host_of(self.settings), takes_self=True), init=False)
    failures: dict[Address, Outage] = attrs.field(factory=dict, init=False)
    """How each address last failed, since the last answer from any."""
    _probes: list[_Probe] = attrs.field(factory=list, init=False)
    _next_s: float = attrs.field(init=False)

    def __attrs_post_init__(self) -> None:
        self._next_s = self.host.monotonic() + _POLL_S  # if only one node has failed, a retry is answered by then

    @property
    def links(self) -> list[Link]:
        """The open connections."""
        return [probe.link for probe in self._probes]

    @property
    def is_due(self) -> bool:
        """Whether it is time for the next probes."""
        return self.host.monotonic() >= self._next_s

    def send(self, addresses: Sequence[Address]) -> None:
        """Start a probe of each address. A new cluster may answer, so the client's router is not used."""
        now_s = self.host.monotonic()
        self._next_s = now_s + _PROBE_INTERVAL_S
        router = Router.from_seeds(addresses, self.settings.cluster_id)
        for seed in router.seeds:
            link = Link(seed, self.settings, router, threading.RLock())
            ping: Call[bool] = Call(build(PING), 0, None, read_pong, False, False, deadline_s=now_s + _PROBE_TIMEOUT_S)
            link.submit((ping,), now_s)
            self._probes.append(_Probe(seed.address, link, ping, now_s))

    def assess(self, waited_s: float, now_s: float) -> list[Address]:
        """Update ``failures`` after a poll, and return the addresses that have answered."""
        answered = []
        for probe in list(self._probes):
            probe.waited_s += min(waited_s, _POLL_S)
            ping = probe.ping
            if ping.reply is not None:
                ping.error = error_of(ping.reply)
            if not probe.link.in_flight:
                self._probes.remove(probe)
                probe.link.close()
                if not is_unanswered(ping):
                    answered.append(probe.address)
            if failure := self._failure_of(probe, now_s):
                self.failures[probe.address] = failure
        if answered:
            self.failures.clear()
        return answered

    def _failure_of(self, probe: _Probe, now_s: float) -> Outage | None:
        timeout_s = min(self.settings.policy.attempt_timeout_s, _PROBE_TIMEOUT_S)
        if probe.waited_s >= _SILENT_SHARE * timeout_s:
            return Outage.SILENT
        if probe.ping.error is None or now_s - probe.began_s >= timeout_s:  # it timed out while this process was busy
            return None
        return Outage.REFUSING if probe.waited_s < _QUICK_S else Outage.SILENT


@attrs.define(eq=False)
class Pinger:
    """The work of one thread. Other threads only add to it and start the probes, with the lock held."""

    suspects: Suspects
    mismatches: Mismatches
    prober: Prober | None = None

    @property
    def is_idle(self) -> bool:
        """Whether the thread may exit."""
        return self.prober is None and not self.suspects.by_endpoint and not self.mismatches.links

    def step(self, addresses: Sequence[Address]) -> list[Address]:
        """Send the due pings, probe some addresses, and wait briefly. Return the addresses that answered a probe."""
        host = self.suspects.host
        prober = self.prober
        if prober is not None and addresses:
            prober.send(addresses)
        with self.suspects.lock:
            self.suspects.send()
            self.mismatches.send(host.monotonic())
            links = self._links()
        began_s = host.monotonic()
        poll(host, links, began_s + _POLL_S)
        now_s = host.monotonic()
        with self.suspects.lock:
            self.suspects.assess(now_s - began_s, now_s)
        return [] if prober is None else prober.assess(now_s - began_s, now_s)

    def stop_probes(self) -> None:
        """Close the connections of the probes."""
        if self.prober is not None:
            for link in self.prober.links:
                link.close()
            self.prober = None

    def close(self) -> None:
        """Close all connections."""
        with self.suspects.lock:
            self.stop_probes()
            self.suspects.close()
            self.mismatches.close()

    def close_after_fork(self) -> None:
        """Close this process's descriptors of the sockets. Takes no lock."""
        for link in self._links():
            if link.sock is not None:
                link.sock.close()

    def _links(self) -> list[Link]:
        return self.suspects.links + self.mismatches.links + ([] if self.prober is None else self.prober.links)
