"""Records the frames that cross a network, and what becomes of each.

A tap draws no random number and schedules nothing, so it changes no run. It gives its network a subclass, so a network
without one runs none of this code.
"""

import math
from collections import deque
from collections.abc import Callable
from typing import Final

import attrs

from dynacache.common.wire import messages as kinds
from dynacache.common.wire.codec import Message
from dynacache.common.wire.framing import FrameReader
from dynacache.errors import ProtocolError

from ..recording.frames import Cut, Dial, Frame, Moment
from .network import Address, End, Host, Network
from .recorder import Recorder

FRAMES_LIMIT: Final = 200_000
BYTES_LIMIT: Final = 128 * 1024 * 1024
"""Beyond either limit, the oldest frames are forgotten."""
_WITHOUT_KEYS: Final = frozenset(
    {
        *(kinds.MEMBERSHIP, kinds.TABLE, kinds.TABLE_DIGEST, kinds.CLOCK, kinds.CLOCKED, kinds.LAG, kinds.LAG_REPLY),
        *(kinds.COMPARE, kinds.COMPARED, kinds.CATALOGUE_PULL, kinds.PAXOS_STATUS, kinds.PING, kinds.PONG),
    }
)
"""The traffic of an idle cluster, which would soon fill the limit."""


@attrs.define(eq=False, repr=False)
class Wiretap:
    """The frames and network partitions of one run."""

    _recorder: Recorder
    origin: Callable[[], object] = lambda: None
    """Returns the call that is running, if there is one."""
    begin_s: float = attrs.field(default=attrs.Factory(lambda self: self._recorder.heap.now_s, takes_self=True))
    """What happened earlier only prepared the run."""
    frames: deque[Frame] = attrs.field(factory=deque)
    cuts: list[Cut] = attrs.field(factory=list)
    dials: deque[Dial] = attrs.field(factory=lambda: deque(maxlen=FRAMES_LIMIT))
    complete_since_s: float = -math.inf
    """The frames up to this time may have been forgotten."""
    _readers: dict[End, FrameReader] = attrs.field(factory=dict)
    _bytes: int = 0
    _moments: int = 0

    def attach(self, network: Network) -> None:
        """Record a network from now on. No stream may be in the middle of a frame."""
        network.tap = self
        network.__class__ = _TappedNetwork  # every part of the world already refers to this object

    def now(self) -> Moment:
        """Return a moment that is later than all recorded events."""
        self._moments += 1
        return Moment(self._recorder.heap.now_s, self._recorder.sequence, self._moments)

    def sent(self, end: End, data: bytes) -> Frame | None:
        """Record the messages that some data completes, unless none of them can concern a key."""
        messages = [each for each in self._decode(end, data) if each[0] not in _WITHOUT_KEYS]
        if not messages:
            return None
        assert end.other is not None
        stream = frozenset((end, end.other))
        frame = Frame(end.host.name, end.other.host.name, stream, self.now(), messages, len(data), self.origin())
        self.frames.append(frame)
        self._bytes += frame.size_bytes
        while len(self.frames) > FRAMES_LIMIT or self._bytes > BYTES_LIMIT:
            oldest = self.frames.popleft()
            self._bytes -= oldest.size_bytes
            self.complete_since_s = oldest.sent.at_s
        return frame

    def _decode(self, end: End, data: bytes) -> list[Message]:
        """An asynchronous client may send a frame in several parts."""
        reader = self._readers.pop(end, None) or FrameReader(element_limit_count=kinds.ELEMENT_LIMIT_COUNT)
        try:
            messages = reader.feed(data)
        except ProtocolError:  # the receiver refuses it too
            return []
        if reader.pending_bytes:
            self._readers[end] = reader
        return messages


class _Traced(bytes):
    """Data on its way. Corruption makes plain bytes of it, so its frame never arrives."""

    frame: Frame | None


class _TappedNetwork(Network):
    __slots__ = ()

    def dial(self, source: Host, address: Address, label: str, established: Callable[[End | None], None]) -> None:
        dial = Dial(source.name, address[0], self.heap.now_s)
        self.tap.dials.append(dial)

        def note(end: End | None) -> None:
            dial.has_connected = end is not None
            established(end)

        super().dial(source, address, label, note)

    def send(self, end: End, data: bytes | None) -> None:
        if data is None or not end.is_framed:
            super().send(end, data)
            return
        if not isinstance(data, _Traced):  # what a partition has held back is sent again
            frame = self.tap.sent(end, data)
            data = _Traced(data)
            data.frame = frame
        super().send(end, data)
        if data.frame is not None and end.held:
            data.frame.was_blocked = True
        elif data.frame is not None:
            data.frame.due_s = end.last_arrival_s

    def _arrive(self, end: End, data: bytes | None) -> None:
        if isinstance(data, _Traced):
            if data.frame is not None and end.open and end.taken:
                data.frame.arrived = self.tap.now()
            data = bytes(data)
        super()._arrive(end, data)

    def cut(self, source: str, target: str) -> None:
        if (source, target) not in self.cuts:
            self.tap.cuts.append(Cut(source, target, self.heap.now_s, is_cut=True))
        super().cut(source, target)

    def mend(self, source: str, target: str) -> None:
        if self.cuts[source, target] == 1:
            self.tap.cuts.append(Cut(source, target, self.heap.now_s, is_cut=False))
        super().mend(source, target)
