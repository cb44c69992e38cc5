"""Real nodes on a lossless network that measures the cost and timing of operations.

Frames cross as packed bytes, in order, after a given delay. Each turn is metered as ``coordinate`` (the client's
frame), ``replica`` (serving the coordinator), ``complete`` (the replicas' answers) or ``housekeeping``. A turn
includes decoding and encoding, but not sockets and the scheduler.

``sim.world`` is not used, because the cost of its fault injection and recording would be measured too.
"""

import math
from collections import Counter, defaultdict
from collections.abc import Callable
from heapq import heappop, heappush
from random import Random
from typing import Any

import attrs

from dynacache.common.placement.table import MemberEntry, MemberState, MemberTable
from dynacache.common.wire.codec import LENGTH_BYTES, frame_of_messages, frame_of_packed, messages_of_body, pack_message
from dynacache.config import Config
from dynacache.core.cluster.bootstrap.core import Bootstrap
from dynacache.core.cluster.bootstrap.outcome import Founded, Joined
from dynacache.core.events import Connect, Connected, DatagramReceived, Effects, Input, Message
from dynacache.core.node import Node
from dynacache.types import Instant, Role

_EPOCH_MS = 1_700_000_000_000
CLIENT = 1_000_000
"""The connection of the client, at every node."""

_Delay = Callable[[str, str], float]


@attrs.define
class Meter:
    """Seconds, turns and bytes by part of the operation; messages and bytes by who sent them to whom."""

    seconds: dict[str, float] = attrs.field(factory=lambda: defaultdict(float))
    turns: Counter[str] = attrs.field(factory=Counter)
    messages: Counter[str] = attrs.field(factory=Counter)
    sent_bytes: Counter[str] = attrs.field(factory=Counter)


@attrs.define(eq=False)
class LeanWire:
    """N founders, every one linked to every other; ``now_s`` is virtual."""

    size: int = 3
    config: Config = attrs.field(factory=Config)
    delay: _Delay = lambda _, __: 0.0
    clock: Callable[[], float] = lambda: 0.0
    """What the meter reads; by default time stands still."""
    now_s: float = 100.0
    nodes: dict[str, Node] = attrs.field(factory=dict)
    meter: Meter = attrs.field(factory=Meter)
    replies: dict[int, Any] = attrs.field(factory=dict)
    replied_at_s: dict[int, float] = attrs.field(factory=dict)
    _heap: list[tuple[float, int, Callable[..., None], tuple[Any, ...]]] = attrs.field(factory=list)
    _number: int = 0
    _links: dict[tuple[str, int], tuple[str, int]] = attrs.field(factory=dict)
    _last_at_s: dict[tuple[str, int], float] = attrs.field(factory=dict)
    _wake_s: dict[str, float] = attrs.field(factory=dict)
    _next_rid: int = 1

    def __attrs_post_init__(self) -> None:
        """Found the cluster and let it settle."""
        names = [f"n{number}" for number in range(1, self.size + 1)]
        entries = [MemberEntry(name, 1, 1, MemberState.NORMAL, "", 1, name, 1) for name in names]
        table = MemberTable.of(b"c" * 16, 1024, min(3, self.size), entries)
        for name, entry in zip(names, entries, strict=True):
            bootstrap = Bootstrap(node_id=name, incarnation=1, host=name, port=1, founders=1, join_timeout_s=1.0)
            assert isinstance(bootstrap.outcome, Founded)
            bootstrap.outcome = Joined(bootstrap.outcome.record, table, entry)
            self.nodes[name] = Node(self.config, name, 1, bootstrap, table, True, Random(name), self._instant())
            self._wake_s[name] = math.inf
        for name in names:
            self._turn(name, "housekeeping", [], [Connected(CLIENT, Role.CLIENT, None, False)])
        self.run(1.0)
        self.meter = Meter()

    def ask(self, name: str, messages: list[Message]) -> list[int]:
        """Send client messages (without request ids) to a node in one frame, and return their request ids."""
        first = self._next_rid
        self._next_rid += len(messages)
        numbered = [[message[0], first + offset, *message[1:]] for offset, message in enumerate(messages)]
        frame = frame_of_messages(numbered)
        self._count("client to node", len(messages), len(frame))
        self._push(self.now_s, self._arrive, name, CLIENT, "coordinate", frame)
        return list(range(first, first + len(messages)))

    def run(self, seconds: float) -> None:
        """Let virtual time pass."""
        end_s = self.now_s + seconds
        self._run(lambda: False, end_s)
        self.now_s = end_s

    def run_until_replied(self, rids: list[int], limit_s: float = 5.0) -> None:
        """Let virtual time pass until all of these are answered; raises TimeoutError when they are not in time."""
        self._run(lambda: all(rid in self.replies for rid in rids), self.now_s + limit_s)
        missing = [rid for rid in rids if rid not in self.replies]
        if missing:
            raise TimeoutError(f"{len(missing)} of {len(rids)} requests not answered within {limit_s} virtual s")

    def _run(self, is_enough: Callable[[], bool], end_s: float) -> None:
        heap = self._heap
        while heap and heap[0][0] <= end_s and not is_enough():
            at_s, _, function, arguments = heappop(heap)
            self.now_s = max(self.now_s, at_s)
            function(*arguments)

    def _instant(self) -> Instant:
        return Instant(self.now_s, _EPOCH_MS + int(self.now_s * 1000))

    def _push(self, at_s: float, function: Callable[..., None], *arguments: Any) -> None:
        self._number += 1
        heappush(self._heap, (at_s, self._number, function, arguments))

    def _arrive(self, name: str, connection: int, part: str, frame: bytes) -> None:
        before = self.clock()
        # One frame may have been split in several; each has its own length in front.
        messages: list[Message] = []
        view = memoryview(frame)
        while view:
            end = LENGTH_BYTES + int.from_bytes(view[:LENGTH_BYTES], "big")
            messages += messages_of_body(view[LENGTH_BYTES:end])
            view = view[end:]
        self._turn(name, part, [(connection, messages)], [], before)

    def _turn(
        self, name: str, part: str, received: list[Any], inputs: list[Input], before: float | None = None
    ) -> None:
        before = self.clock() if before is None else before
        effects = self.nodes[name].handle(self._instant(), received, inputs)
        frames = _encoded(effects)
        self.meter.seconds[part] += self.clock() - before
        self.meter.turns[part] += 1
        for connection, count, frame in frames:
            self._send(name, connection, count, frame, part)
        for payload, address in effects.datagrams:
            received_datagram: list[Input] = [DatagramReceived(payload, (name, 1))]
            at_s = self.now_s + self.delay(name, address[0])
            self._push(at_s, self._turn, address[0], "housekeeping", [], received_datagram)
        for effect in effects.others:
            if isinstance(effect, Connect):
                self._dial(name, effect.node_id)
        wake_s = self.nodes[name].next_deadline()
        if wake_s < self._wake_s[name]:
            self._wake_s[name] = wake_s
            self._push(max(wake_s, self.now_s), self._wake, name, wake_s)

    def _wake(self, name: str, wake_s: float) -> None:
        if self._wake_s[name] == wake_s:
            self._wake_s[name] = math.inf
            self._turn(name, "housekeeping", [], [])

    def _send(self, name: str, connection: int, count: int, frame: bytes, part: str) -> None:
        if connection == CLIENT:
            self._count("node to client", count, len(frame))
            for reply in messages_of_body(memoryview(frame)[LENGTH_BYTES:]):
                self.replies[reply[1]] = reply
                self.replied_at_s[reply[1]] = self.now_s
            return
        end = self._links.get((name, connection))
        if end is None:
            return
        onward = {"coordinate": "replica", "replica": "complete"}.get(part, "housekeeping")
        if onward != "housekeeping":
            self._count(
                "coordinator to replica" if onward == "replica" else "replica to coordinator", count, len(frame)
            )
        at_s = max(self.now_s + self.delay(name, end[0]), self._last_at_s.get((name, connection), 0.0))
        self._last_at_s[name, connection] = at_s
        self._push(at_s, self._arrive, end[0], end[1], onward, frame)

    def _count(self, way: str, messages: int, sent_bytes: int) -> None:
        self.meter.messages[way] += messages
        self.meter.sent_bytes[way] += sent_bytes

    def _dial(self, source: str, target: str) -> None:
        for role in (Role.PEER, Role.BULK):
            self._number += 2
            mine, theirs = self._number, self._number + 1
            self._number += 1
            self._links[source, mine] = (target, theirs)
            self._links[target, theirs] = (source, mine)
            accepted, made = Connected(theirs, role, source, False), Connected(mine, role, target, True)
            self._push(self.now_s, self._turn, target, "housekeeping", [], [accepted])
            self._push(self.now_s, self._turn, source, "housekeeping", [], [made])


def _encoded(effects: Effects) -> list[tuple[int, int, bytes]]:
    """Return a frame for each connection, a shared message packed once."""
    if not effects.shared:
        return [(connection, len(each), frame_of_messages(each)) for connection, each in effects.sends.items()]
    chunks = {connection: [pack_message(each) for each in messages] for connection, messages in effects.sends.items()}
    for connections, message in effects.shared:
        packed = pack_message(message)
        for connection in connections:
            chunks.setdefault(connection, []).append(packed)
    return [(connection, len(packed), frame_of_packed(packed, len(packed))) for connection, packed in chunks.items()]
