"""Simulated Redis clients: each has a pool of connections to one node, and moves on to the next when one fails.

An operation is a *dialogue*, a generator that yields pipelines and is sent their answers. It has a connection to
itself, and ends with it. A client repeats no command.
"""

from collections.abc import Callable, Generator, Sequence
from contextlib import suppress
from typing import Any, Final

import attrs

from .heap import Heap
from .network import End, Network
from .ports import REDIS_PORT
from .recorder import Recorder
from .redis_wire import Error, Words, decode, encode

PATIENCE_S: Final = 3.0
"""How long a client waits for the next reply. A node's own timeouts are shorter."""
_FIRST_RECEIVER: Final = 1900
_NODE_TROUBLE: Final = ("TRYAGAIN", "LOADING")


@attrs.frozen
class Answer:
    """One reply, with the times of its command."""

    reply: Any
    call_sequence: int
    call_s: float
    return_sequence: int
    return_s: float


Dialogue = Generator[Sequence[Words], list[Answer], None]


@attrs.define(eq=False, repr=False)
class RedisLink:
    """One connection; the ``state`` of its ``End``."""

    name: str
    node: str
    end: End | None = None
    database: int = 0
    dialogue: Dialogue | None = None
    expected: int = 0
    """The commands of the pipeline in flight."""
    answers: list[Answer] = attrs.field(factory=list)
    sent: tuple[int, float] = (0, 0.0)
    heard_s: float = 0.0


@attrs.define(eq=False, repr=False)
class RedisClient:
    """One client process."""

    name: str
    index: int
    nodes: list[str]
    """Its own comes first."""
    heap: Heap
    network: Network
    recorder: Recorder
    port: int = REDIS_PORT
    busy: dict[RedisLink, None] = attrs.field(factory=dict)
    _idle: list[RedisLink] = attrs.field(factory=list)
    _opened: int = 0

    def start(self, begin: Callable[[RedisLink], Dialogue], node: str = "") -> None:
        """Run a dialogue through the client's own node, or through this one."""
        node = node or self.nodes[0]
        link = next((each for each in reversed(self._idle) if each.node == node), None)
        if link is None:
            self._opened += 1
            link = RedisLink(f"{self.index}.{self._opened}", node)
            label = f"REDIS {self.index}"
            self.network.dial(self, (node, self.port), label, lambda end: self._established(link, end))
        else:
            self._idle.remove(link)
        self.busy[link] = None
        link.dialogue = begin(link)
        if link.end is not None:
            self._go_on(link, None)

    def give_up(self) -> None:
        """End every dialogue, because the run has."""
        for link in list(self.busy):
            self._lose(link, Error("LOST the run has ended"))

    # Streams

    def accept(self, end: End) -> bool:
        """Clients accept no connections."""
        return False

    def datagram(self, payload: bytes, address: object) -> None:
        """Clients receive no datagrams."""

    def blocked(self, end: End, blocked: bool) -> None:
        """Clients ignore backpressure."""

    def arrived(self, end: End, data: bytes | None) -> None:
        """Handle data from a node."""
        link: RedisLink = end.state
        self.recorder.delivered(_FIRST_RECEIVER + self.index, 1 if data else 0, 0, data or b"")
        if data is None:
            self._lose(link, Error(f"LOST {link.node} closed the connection"))
            return
        for reply in decode(data):
            assert len(link.answers) < link.expected, f"{link.node} sent a reply to no command: {reply!r}"
            link.answers.append(Answer(reply, *link.sent, *self.recorder.stamp()))
            if isinstance(reply, Error) and reply.text.startswith(_NODE_TROUBLE):
                self._move_on(link.node)
        link.heard_s = self.heap.now_s
        if len(link.answers) == link.expected:
            self._go_on(link, link.answers)

    def _established(self, link: RedisLink, end: End | None) -> None:
        if end is None:
            self._lose(link, Error("LOST no connection"))
            return
        link.end = end
        end.state = link
        end.is_framed = False
        self._go_on(link, None)

    def _go_on(self, link: RedisLink, answers: list[Answer] | None) -> None:
        """Send a dialogue's next pipeline, or return its connection to the pool."""
        assert link.dialogue is not None
        assert link.end is not None
        link.answers, link.expected = [], 0
        try:
            commands = next(link.dialogue) if answers is None else link.dialogue.send(answers)
        except StopIteration:
            del self.busy[link]
            self._idle.append(link)
            return
        link.expected = len(commands)
        link.sent = self.recorder.stamp()
        link.heard_s = self.heap.now_s
        self.network.send(link.end, b"".join(map(encode, commands)))
        self.heap.after(PATIENCE_S, self._check, link, link.sent)

    def _check(self, link: RedisLink, sent: tuple[int, float]) -> None:
        if link not in self.busy or link.sent != sent:
            return
        if self.heap.now_s < link.heard_s + PATIENCE_S:
            self.heap.at(link.heard_s + PATIENCE_S, self._check, link, sent)
        else:
            self._lose(link, Error(f"SILENT no answer from {link.node} within {PATIENCE_S:g} s"))

    def _lose(self, link: RedisLink, error: Error) -> None:
        """Close a connection. Its dialogue gets the error for each missing reply, and ends."""
        self._move_on(link.node)
        if link.end is not None:
            self.network.close(link.end)
        if link in self._idle:
            self._idle.remove(link)
        self.busy.pop(link, None)
        if link.dialogue is not None and link.expected:
            self.recorder.coverage["a Redis connection was lost during a command"] += 1
            missing = [Answer(error, *link.sent, *self.recorder.stamp())] * (link.expected - len(link.answers))
            with suppress(StopIteration):
                link.dialogue.send(link.answers + missing)
        link.dialogue = None

    def _move_on(self, node: str) -> None:
        if node == self.nodes[0]:
            self.nodes.append(self.nodes.pop(0))
