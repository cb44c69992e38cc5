"""One machine's connections: handshakes, framing and deadlines. It mirrors ``dynacache.server.transport``.

The core gets ``Connected`` after the handshake and ``Disconnected`` exactly once after that, and nothing from an
unauthenticated connection. Connection numbers are never reused.
"""

from collections.abc import Callable
from typing import Any, Protocol

import attrs

from dynacache.common.wire.codec import frame_of_messages
from dynacache.common.wire.framing import FrameReader
from dynacache.common.wire.handshake import HELLO_LIMIT_BYTES, Acceptor, Initiator, refusal_of
from dynacache.common.wire.messages import FRAME_LIMIT_BYTES
from dynacache.core.events import (
    NATIVE_ROUTING,
    Blocked,
    Connected,
    Disconnected,
    Input,
    Message,
    RoutingPolicy,
    Writable,
)
from dynacache.errors import DynacacheError, NotReady, ProtocolError
from dynacache.types import NodeId, Role

from .heap import Heap
from .network import End, Network

HELLO_TIMEOUT_S = 5.0
FRAME_TIMEOUT_S = 30.0


class Dialect(Protocol):
    """Translates for a client that speaks another protocol."""

    def feed(self, data: bytes | None) -> None:
        """Take bytes from the client. None means that it has hung up."""

    def reply(self, replies: list[Message]) -> None:
        """Translate and send native replies."""

    def delayed(self, requests: list[Message], now_s: float) -> None:
        """Note that requests start only now, because they have waited for their turn."""


@attrs.define(eq=False, repr=False)
class Connection:
    """One stream as its machine sees it; the ``state`` of its ``End``."""

    number: int
    end: End
    hello: Acceptor | Initiator | None
    outbound: bool
    expected_node_id: NodeId | None
    reader: FrameReader
    ended: Callable[[], None] | None = None
    """Called when it closes."""
    role: Role = Role.CLIENT
    node_id: NodeId | None = None
    name: str = "client"
    """What traffic is counted under: peer, bulk, client, birth."""
    frames_seen: int = -1
    dialect: Dialect | None = None
    routing: RoutingPolicy = NATIVE_ROUTING

    def connected(self) -> Connected:
        """Return the event that reports this connection to a core."""
        return Connected(self.number, self.role, self.node_id, self.outbound, routing=self.routing)


@attrs.define(eq=False, repr=False)
class Connections:
    """The connections of one process."""

    heap: Heap
    network: Network
    high_water_bytes: int
    closed: Callable[[], None]
    """Called when inputs were added outside an arrival, so that a turn must follow."""
    by_number: dict[int, Connection] = attrs.field(factory=dict)
    received: list[tuple[int, list[Message]]] = attrs.field(factory=list)
    inputs: list[Input] = attrs.field(factory=list)
    _last_number: int = 0

    def adopt(
        self,
        end: End,
        hello: Acceptor | Initiator,
        expected_node_id: NodeId | None = None,
        ended: Callable[[], None] | None = None,
    ) -> Connection:
        """Take over an open stream. An initiator sends its HELLO at once."""
        self._last_number = number = self._last_number + 1
        outbound = isinstance(hello, Initiator)
        reader = FrameReader(HELLO_LIMIT_BYTES)
        connection = Connection(number, end, hello, outbound, expected_node_id, reader, ended)
        end.number, end.state = number, connection
        end.high_water_bytes = self.high_water_bytes
        self.by_number[number] = connection
        if isinstance(hello, Initiator):
            self.network.send(end, frame_of_messages([hello.first()]))
        self.heap.after(HELLO_TIMEOUT_S, self._check_hello, connection)
        return connection

    def adopt_dialect(self, end: End, routing: RoutingPolicy) -> Connection:
        """Take over a client's stream that has no handshake and no frames. The caller gives it a `Dialect`."""
        self._last_number = number = self._last_number + 1
        connection = self.by_number[number] = Connection(
            number, end, None, False, None, FrameReader(0), routing=routing
        )
        end.number, end.state = number, connection
        end.is_framed = False
        self.inputs.append(connection.connected())
        return connection

    def arrived(self, connection: Connection, data: bytes | None) -> None:
        """Handle data from a connection."""
        if connection.dialect is not None:
            connection.dialect.feed(data)
            return
        if data is None:
            self.lose(connection)
            return
        try:
            messages = connection.reader.feed(data) if connection.hello is None else self._greet(connection, data)
        except DynacacheError as error:
            self.refuse(connection, error)
            return
        if messages:
            self.received.append((connection.number, messages))
        elif connection.reader.pending_bytes and connection.frames_seen != connection.reader.frames:
            connection.frames_seen = connection.reader.frames
            self.heap.after(FRAME_TIMEOUT_S, self._check_frame, connection, connection.frames_seen)

    def open_links(self) -> list[Input]:
        """Return a ``Connected`` input for every open connection, for a core that takes over."""
        return [each.connected() for each in self.by_number.values() if each.hello is None and each.name != "birth"]

    def refuse(self, connection: Connection, error: DynacacheError) -> None:
        """Send the reason for a refusal, and close."""
        if not isinstance(connection.hello, Initiator):
            self.network.send(connection.end, frame_of_messages([refusal_of(error)]))
        self.close(connection)

    def dismiss_native_clients(self) -> None:
        """Close with ``NotReady``, as the server does. It says that the requests still on their way have not run."""
        for connection in list(self.by_number.values()):
            is_native_client = connection.name == "client" and connection.dialect is None
            if is_native_client and connection.hello is None:
                self.refuse(connection, NotReady("this node has stopped; try another node"))

    def close(self, connection: Connection) -> None:
        """Close after the pending output."""
        if self.by_number.pop(connection.number, None) is not None:
            self.network.close(connection.end)
            self._report_end(connection)

    def lose(self, connection: Connection) -> None:
        """Handle the end of a stream."""
        if self.by_number.pop(connection.number, None) is not None:
            self.network.close(connection.end)
            self._report_end(connection)

    def blocked(self, connection: Connection, blocked: bool) -> None:
        """The stream's unsent bytes passed the mark, or drained."""
        if connection.hello is None and connection.node_id is not None:
            kind: Any = Blocked if blocked else Writable
            self.inputs.append(kind(connection.number))
            self.closed()

    def _report_end(self, connection: Connection) -> None:
        if connection.hello is None and connection.name != "birth":
            self.inputs.append(Disconnected(connection.number, connection.node_id))
            self.closed()
        if connection.ended is not None:
            connection.ended()

    def _greet(self, connection: Connection, data: bytes) -> list[Message]:
        """Continue the handshake, and return the messages that follow it."""
        reader, hello = connection.reader, connection.hello
        assert hello is not None
        replies: list[Message] = []
        messages = reader.feed_one(data)
        while messages is not None:
            for message in messages:
                if hello.done:
                    raise ProtocolError("a frame of the hello holds one message")
                replies += hello.receive(message)
            if hello.done:
                break
            messages = reader.feed_one(b"")
        if hello.done and connection.expected_node_id not in (None, hello.peer_node_id):
            raise ProtocolError(f"expected node {connection.expected_node_id!r}, found {hello.peer_node_id!r}")
        if replies:
            self.network.send(connection.end, frame_of_messages(replies))
        if not hello.done:
            return []
        self._admit(connection, hello)
        return reader.feed(b"")

    def _admit(self, connection: Connection, hello: Acceptor | Initiator) -> None:
        connection.hello = None
        connection.role = hello.role
        connection.node_id = hello.peer_node_id if connection.outbound or hello.role is not Role.CLIENT else None
        if connection.name != "birth":
            connection.name = hello.role.name.lower()
            self.inputs.append(connection.connected())
        connection.reader.limit_bytes = FRAME_LIMIT_BYTES

    def _check_hello(self, connection: Connection) -> None:
        if connection.hello is not None and connection.number in self.by_number:
            self.refuse(connection, ProtocolError(f"no hello within {HELLO_TIMEOUT_S:g} s"))

    def _check_frame(self, connection: Connection, frames: int) -> None:
        reader = connection.reader
        if connection.number in self.by_number and reader.pending_bytes and reader.frames == frames:
            self.refuse(connection, ProtocolError(f"a frame was not complete within {FRAME_TIMEOUT_S:g} s"))
