"""The simulated network: ordered streams, unreliable datagrams, and their faults.

Stream data arrives whole and in order, or the stream ends. A network partition holds it back, as retransmission
does, and breaks the stream after the sender's limit. Datagrams can be lost, reordered, duplicated or
corrupted. Each direction has its own random streams.

Stream corruption hits only frame headers. TCP's checksum is trusted for payloads, but a peer that sends nonsense
must do no harm.
"""

from collections.abc import Callable
from math import log
from typing import Any, Protocol

import attrs

from ..recording.evidence import Stall
from ..scenario.draws import Draws, Stream
from .heap import Heap

Address = tuple[str, int]

CONNECT_TIMEOUT_S = 3.0
UNACKNOWLEDGED_LIMIT_S = 30.0
"""How long sent data may stay unacknowledged. The product sets this limit on all sockets but its links to peers."""
_RETRANSMIT_S = 0.2
_REORDER_S = 0.05
_DUPLICATE_S = 5.0


class Host(Protocol):
    """A receiver at a network address."""

    name: str

    def accept(self, end: "End") -> bool:
        """Accept an incoming stream, or return False to refuse it."""
        ...

    def arrived(self, end: "End", data: bytes | None) -> None:
        """Handle stream data. None means that the other end closed."""
        ...

    def datagram(self, payload: bytes, address: Address) -> None:
        """Handle a datagram."""
        ...

    def blocked(self, end: "End", blocked: bool) -> None:
        """Called when a stream's unsent bytes pass the high-water mark, or drain."""
        ...


@attrs.define(eq=False, repr=False)
class End:
    """One end of a stream, as its host holds it. ``state`` is the host's own."""

    host: Host
    delays: Stream
    other: "End | None" = None
    open: bool = True
    taken: bool = False
    """Its host has been given this end. Only a close can arrive before that."""
    number: int = 0
    state: Any = None
    last_arrival_s: float = 0.0
    held: list[bytes | None] = attrs.field(factory=list)
    """Data held back by a network partition. None is the end of the stream."""
    held_bytes: int = 0
    is_blocked: bool = False
    is_framed: bool = True
    """False for Redis's protocol, which has no frame headers to corrupt."""
    high_water_bytes: int = 32 * 1024 * 1024
    unacknowledged_limit_s: float = attrs.field(factory=lambda: UNACKNOWLEDGED_LIMIT_S)


@attrs.define(eq=False, repr=False)
class Network:
    """All hosts, streams and datagrams of one world."""

    heap: Heap
    draws: Draws
    delay_minimum_s: float
    delay_mean_s: float
    rates: dict[str, float] = attrs.field(factory=dict)
    """loss, duplicate, reorder, corrupt: the rates in force."""
    hosts: dict[Address, Host] = attrs.field(factory=dict)
    cuts: dict[tuple[str, str], int] = attrs.field(factory=dict)
    """The number of active faults that block each (source, target)."""
    extra_s: dict[str, float] = attrs.field(factory=dict)
    """Extra delay of all that a host sends or is sent."""
    zones: dict[str, str] = attrs.field(factory=dict)
    zone_extra_s: float = 0.0
    """Extra delay between two hosts of different `zones`."""
    silent: set[str] = attrs.field(factory=set)
    """Hosts that are powered off and send nothing, not even a refusal."""
    lost: int = 0
    stalls: list[Stall] = attrs.field(factory=list)
    calm: bool = True
    """No fault affects streams, so the fast path applies."""
    tap: Any = None
    """Only a network that a ``Wiretap`` has attached itself to uses this."""
    _ends: dict[str, dict[End, None]] = attrs.field(factory=dict)
    _dials: dict[tuple[str, str, str], int] = attrs.field(factory=dict)
    _packets: dict[tuple[str, str], Stream] = attrs.field(factory=dict)

    # Streams

    def dial(self, source: Host, address: Address, label: str, established: Callable[[End | None], None]) -> None:
        """Open a stream to an address; ``established`` is called once, with this side's end or None."""
        target = self.hosts.get(address)
        there = target.name if target else address[0]
        number = self._dials[source.name, there, label] = self._dials.get((source.name, there, label), 0) + 1
        delays = self.draws.stream("stream", source.name, there, label, number)
        if target is None or (source.name, there) in self.cuts or there in self.silent:
            self.heap.after(CONNECT_TIMEOUT_S, established, None)
            return
        back = self.draws.stream("stream back", source.name, there, label, number)
        mine, theirs = End(source, delays), End(target, back)
        mine.other, theirs.other = theirs, mine
        self.heap.after(self._delay(delays, source.name, there), self._reached, mine, theirs, established)

    def _reached(self, mine: End, theirs: End, established: Callable[[End | None], None]) -> None:
        source, target = mine.host.name, theirs.host.name
        if (target, source) in self.cuts or target in self.silent:
            self.heap.after(CONNECT_TIMEOUT_S, established, None)
            return
        delay_s = self._delay(theirs.delays, target, source)
        theirs.taken = True
        if theirs.host.accept(theirs):
            self._ends.setdefault(target, {})[theirs] = None
            self._ends.setdefault(source, {})[mine] = None
            self.heap.after(delay_s, self._established, mine, established)
        else:
            self.heap.after(delay_s, established, None)

    def _established(self, mine: End, established: Callable[[End | None], None]) -> None:
        if mine.open:
            mine.taken = True
            established(mine)
        else:
            established(None)

    def send(self, end: End, data: bytes | None) -> None:
        """Send bytes, or the end of the stream (None), to the other end."""
        heap = self.heap
        if self.calm:
            uniform = end.delays.uniform()
            arrival_s = heap.now_s + self.delay_minimum_s - log(1.0 - uniform) * self.delay_mean_s
        else:
            other = end.other
            assert other is not None
            source, target = end.host.name, other.host.name
            if end.held or (source, target) in self.cuts:
                self._hold(end, data)
                return
            arrival_s = heap.now_s + self._delay(end.delays, source, target)
            if end.delays.chance(self.rates.get("loss", 0.0)):
                arrival_s += _RETRANSMIT_S * (1 + end.delays.integer(0, 2))
                self.stalls.append(Stall(heap.now_s, arrival_s, source, target))
            if data and end.is_framed and end.delays.chance(self.rates.get("corrupt", 0.0)):
                data = _garble_header(data, end.delays)
                self.stalls.append(Stall(heap.now_s, arrival_s + UNACKNOWLEDGED_LIMIT_S, source, target))
        if arrival_s < end.last_arrival_s:
            arrival_s = end.last_arrival_s
        end.last_arrival_s = arrival_s
        heap.at(arrival_s, self._arrive, end.other, data)

    def _arrive(self, end: End, data: bytes | None) -> None:
        if end.open and end.taken:
            end.host.arrived(end, data)
        elif data is None:
            self._forget(end)

    def close(self, end: End) -> None:
        """Close this end. The other one sees that after the pending data."""
        if not end.open:
            return
        self._forget(end)
        self.send(end, None)

    def abandon(self, host: Host, silent: bool = False) -> list[End]:
        """Close a host's ends without notifying the other ends, and return those.

        With ``silent`` its kernel is gone too, including the data that a network partition held back.
        """
        others = []
        for end in list(self._ends.get(host.name, ())):
            self._forget(end)
            if silent:
                end.held.clear()
                end.held_bytes = 0
            if end.other is not None and end.other.open:
                others.append(end.other)
        return others

    def reset(self, first: str, second: str) -> None:
        """Break every stream between two hosts, and lose the data in flight."""
        for end in list(self._ends.get(first, ())):
            if end.open and end.other is not None and end.other.host.name == second:
                self.break_stream(end)

    def break_stream(self, end: End) -> None:
        """Break a stream at both ends at once."""
        for each in (end, end.other):
            if each is not None and each.open:
                self.heap.at(self.heap.now_s, self._arrive, each, None)

    def _forget(self, end: End) -> None:
        end.open = False
        self._ends.get(end.host.name, {}).pop(end, None)

    # Network partitions

    def cut(self, source: str, target: str) -> None:
        """Block traffic from one host to another. Calls are counted."""
        self.cuts[source, target] = self.cuts.get((source, target), 0) + 1
        self.settle()

    def mend(self, source: str, target: str) -> None:
        """Undo one `cut`. After the last, the held data is delivered."""
        left = self.cuts[source, target] - 1
        if left:
            self.cuts[source, target] = left
            return
        del self.cuts[source, target]
        self.settle()
        for end in list(self._ends.get(source, ())):
            if end.held and end.other is not None and end.other.host.name == target:
                self._release(end)
        for each in list(self._ends.get(target, ())):
            # Ends that were closed during the partition still have to deliver their close.
            other = each.other
            if other is not None and not other.open and other.held and other.host.name == source:
                self._release(other)

    def settle(self) -> None:
        """Recompute ``calm``."""
        streams = self.rates.get("loss", 0.0) or self.rates.get("corrupt", 0.0)
        self.calm = not (self.cuts or streams or self.extra_s or self.zone_extra_s)

    def _hold(self, end: End, data: bytes | None) -> None:
        if not end.held:
            self.heap.after(end.unacknowledged_limit_s, self._give_up, end, end.last_arrival_s)
        end.held.append(data)
        end.held_bytes += len(data or b"")
        if not end.is_blocked and end.held_bytes > end.high_water_bytes and end.open:
            end.is_blocked = True
            end.host.blocked(end, True)

    def _release(self, end: End) -> None:
        held, end.held, end.held_bytes = end.held, [], 0
        for data in held:
            self.send(end, data)
        if end.is_blocked and not end.held and end.open:
            end.is_blocked = False
            end.host.blocked(end, False)

    def _give_up(self, end: End, since_s: float) -> None:
        if end.held and end.last_arrival_s == since_s:
            end.held.clear()
            end.held_bytes = 0
            self.break_stream(end)

    # Datagrams

    def datagram(self, source: str, sender: Address, payload: bytes, address: Address) -> None:
        """Send one packet; it may be lost."""
        target = self.hosts.get(address)
        if target is None:
            return
        there = target.name
        stream = self._packets.get((source, there))
        if stream is None:
            stream = self._packets[source, there] = self.draws.stream("datagram", source, there)
        rates = self.rates
        if (source, there) in self.cuts or stream.chance(rates.get("loss", 0.0)):
            self.lost += 1
            return
        delay_s = self._delay(stream, source, there)
        if stream.chance(rates.get("reorder", 0.0)):
            delay_s += stream.uniform(0.0, _REORDER_S)
        if stream.chance(rates.get("duplicate", 0.0)):
            self.heap.after(delay_s + stream.uniform(0.0, _DUPLICATE_S), target.datagram, payload, sender)
        if stream.chance(rates.get("corrupt", 0.0)):
            payload = _flip_bit(payload, stream)
        self.heap.after(delay_s, target.datagram, payload, sender)

    def _delay(self, draws: Stream, source: str, target: str) -> float:
        delay_s = self.delay_minimum_s - log(1.0 - draws.uniform()) * self.delay_mean_s
        if self.extra_s:
            delay_s += self.extra_s.get(source, 0.0) + self.extra_s.get(target, 0.0)
        if self.zone_extra_s and self._spans_zones(source, target):
            delay_s += self.zone_extra_s
        return delay_s

    def _spans_zones(self, source: str, target: str) -> bool:
        return source in self.zones and target in self.zones and self.zones[source] != self.zones[target]


def _flip_bit(data: bytes, draws: Stream) -> bytes:
    position = draws.integer(0, len(data) - 1)
    changed = bytearray(data)
    changed[position] ^= 1 << draws.integer(0, 7)
    return bytes(changed)


def _garble_header(data: bytes, draws: Stream) -> bytes:
    changed = bytearray(data)
    changed[draws.integer(0, min(4, len(data) - 1))] ^= 1 << draws.integer(0, 7)
    return bytes(changed)
