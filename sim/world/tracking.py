"""``CLIENT TRACKING``: the feed of a Redis listener, and a Redis client with a local cache."""

import math
from collections import deque
from collections.abc import Callable, Sequence
from functools import partial
from typing import Any, Final

import attrs

from dynacache.common.namespaces.names import split
from dynacache.core.redis.tracking.feed import HEARTBEAT_S, SILENCE_S, Feed, NamedChanges

from ..recording.history import OperationKind
from ..recording.pushed import Shortcut
from ..workload.operations import Operation
from .heap import Heap
from .machine import Machine
from .near_reader import SimFollower
from .network import End, Network
from .ports import REDIS_PORT
from .recorder import Recorder
from .redis_wire import Error, Pushed, Words, decode, encode

_TRUST_S: Final = 0.5
"""The client uses its cache for this long after it sent a ping that was answered."""
BOUND_S: Final = SILENCE_S + 2 * HEARTBEAT_S + _TRUST_S
_STEP_S: Final = 0.1
_KEYS: Final = 6
_RECEIVER: Final = 1950


@attrs.define(eq=False, repr=False)
class SimFeed(SimFollower):
    """Mirrors ``dynacache.server.gateway.resp.tracking`` for every process of one machine."""

    _feed: Feed | None = None

    def begin(self, machine: Machine) -> None:
        """Subscribe."""
        self._is_working = True
        self._follow(NamedChanges(), partial(self._take, machine), 0.0)
        self._check(machine)

    def _feed_of(self, machine: Machine) -> Feed | None:
        if machine.process is None or machine.process.redis is None:
            return None
        table = machine.process.redis.shared.tracking
        if self._feed is None or self._feed.table is not table:
            self._feed = Feed(table)
        return self._feed

    def _take(self, machine: Machine, item: Any) -> None:
        if feed := self._feed_of(machine):
            feed.take(item)

    def _check(self, machine: Machine) -> None:
        if self._is_working:
            self.heap.after(HEARTBEAT_S, self._check, machine)
        feed = self._feed_of(machine)
        if feed and machine.process and machine.process.redis:
            feed.check(self.heap.now_s, machine.process.redis.host.tracked_replicas())


@attrs.frozen
class _Entry:
    value: bytes | None
    call_sequence: int
    return_sequence: int


@attrs.define(eq=False, repr=False)
class TrackedClient:
    """Keeps every reply from one node until it is invalidated, and records each local hit."""

    name: str
    node: str
    options: Words
    heap: Heap
    network: Network
    recorder: Recorder
    shortcuts_taken: list[Shortcut] = attrs.field(factory=list)
    _keys: Sequence[bytes] = ()
    _cache: dict[bytes, _Entry] = attrs.field(factory=dict)
    _end: End | None = None
    _awaited: deque[Callable[[Any], None]] = attrs.field(factory=deque)
    _trusted_until_s: float = -math.inf

    def begin(self, operations: Sequence[Operation]) -> None:
        """Start reading the first few keys that a workload sets."""
        self._keys = list(dict.fromkeys(each.key for each in operations if each.kind is OperationKind.SET))[:_KEYS]
        self._dial()
        self._step()

    def stop(self) -> None:
        """Send nothing more."""
        self._keys = ()

    def accept(self, end: End) -> bool:
        """Clients accept no connections."""
        return False

    def datagram(self, payload: bytes, address: object) -> None:
        """Clients receive no datagrams."""

    def blocked(self, end: End, blocked: bool) -> None:
        """Clients ignore backpressure."""

    def arrived(self, end: End, data: bytes | None) -> None:
        """Handle data from the node."""
        self.recorder.delivered(_RECEIVER, 1 if data else 0, 0, data or b"")
        if data is None:
            self.network.close(end)
            self._connected(None)
            return
        for reply in decode(data):
            if isinstance(reply, Pushed):
                _, names = reply
                self._cache = {key: entry for key, entry in self._cache.items() if names and split(key)[1] not in names}
            else:
                self._awaited.popleft()(reply)

    def _dial(self) -> None:
        if self._keys:
            self.network.dial(self, (self.node, REDIS_PORT), "TRACKED", self._connected)

    def _connected(self, end: End | None) -> None:
        self._end = end
        self._cache.clear()
        self._awaited.clear()
        if end is None:
            self.heap.after(_TRUST_S, self._dial)
            return
        end.is_framed = False
        self._send(["HELLO", "3"])
        self._send(["CLIENT", "TRACKING", "ON", *self.options])

    def _send(self, words: Words, then: Callable[[Any], None] = lambda reply: None) -> None:
        assert self._end is not None
        self._awaited.append(then)
        self.network.send(self._end, encode(words))

    def _step(self) -> None:
        if not self._keys:
            return
        self.heap.after(_STEP_S, self._step)
        if self.heap.now_s < self._trusted_until_s:
            for key, entry in self._cache.items():
                self._hit(key, entry)
        if self._end is None or self._awaited:
            return
        self._send(["PING"], partial(self._trust, self.heap.now_s))
        for key in self._keys:
            if key not in self._cache:
                namespace, name = split(key)
                self._send(["SELECT", namespace or "0"])
                self._send(["GET", name.decode()], partial(self._keep, key, self.recorder.next_sequence()))

    def _hit(self, key: bytes, entry: _Entry) -> None:
        self.recorder.coverage["a tracked client had a local hit"] += 1
        how = f"a tracked client of {self.node}"
        fill = entry.call_sequence, entry.return_sequence, entry.value
        sequence, at_s = self.recorder.stamp()
        self.shortcuts_taken.append(Shortcut(sequence, at_s, key, entry.value, BOUND_S, how, *fill))

    def _trust(self, sent_s: float, reply: Any) -> None:
        self._trusted_until_s = sent_s + _TRUST_S

    def _keep(self, key: bytes, call_sequence: int, reply: Any) -> None:
        if not isinstance(reply, Error):
            self._cache[key] = _Entry(reply, call_sequence, self.recorder.next_sequence())
