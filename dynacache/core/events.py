"""The inputs and effects of a node: the boundary between the cores and I/O.

A core acts only through the ``Effects`` that it returns. The server and the simulator perform them without making
decisions, so both run the same code. Messages for one connection are sent in list order.

Messages arrive as ``(connection, [message, ...])`` pairs and leave in plain lists, so a turn costs one encode and
one send per destination, and no object per message.
"""

from collections.abc import Callable, Sequence
from typing import Any, Final, Protocol

import attrs

from dynacache.types import NodeId, Role

ConnectionId = int
"""A newer connection has a higher number. ``-n`` stands for the requests that peer connection ``n`` has forwarded."""
Address = tuple[str, int]
Message = list[Any] | tuple[Any, ...]
Received = tuple[ConnectionId, list[Message]]


class PinnedKeys(Protocol):
    """Keys whose requests go to their first owner for a while."""

    now_s: float
    """The time at which pins are checked and added."""
    last_until_s: float
    """When the last pin ends."""

    def has(self, key: bytes) -> bool:
        """Return whether a key is pinned."""

    def add(self, key: bytes) -> None:
        """Pin a key."""

    def has_any(self, keys: Sequence[bytes] = ()) -> bool:
        """Return False if none of ``keys`` is pinned, or without them, no key at all."""


@attrs.frozen
class RoutingPolicy:
    """How a node routes for a client, so that the client reads its own writes (``coordinator.request.routing``)."""

    uses_first_owner: bool = False
    """Every request goes to its key's first owner."""
    pins: PinnedKeys | None = None
    """Requests on these keys go to their first owner."""
    retries_writes: bool = True
    """The client may send a write again after a timeout, so its operation ids must be remembered."""
    orders_slots: bool = False
    """Its writes to one hash slot are applied in order (``coordinator.dispatch.slot_order``)."""


NATIVE_ROUTING: Final = RoutingPolicy()
"""A native client sends each request to the first owner itself."""
HTTP_ROUTING: Final = RoutingPolicy(uses_first_owner=True)
"""A load balancer may send the next request of an HTTP client to any node."""


@attrs.frozen
class Connected:
    """A connection finished its handshake. ``node_id`` is the authenticated peer, or None for a client."""

    connection: ConnectionId
    role: Role
    node_id: NodeId | None
    outbound: bool
    covers: Callable[[bytes], bool] | None = None
    """Returns whether the client may see a key, if its token is restricted."""
    routing: RoutingPolicy = NATIVE_ROUTING


@attrs.frozen
class Disconnected:
    """A connection closed. If it could not be opened, ``connection`` is 0 and ``node_id`` names the peer."""

    connection: ConnectionId
    node_id: NodeId | None = None


@attrs.frozen
class Blocked:
    """A connection's unsent output passed its high-water mark; a blocked peer counts as unreachable."""

    connection: ConnectionId


@attrs.frozen
class Writable:
    """A blocked connection drained below its low-water mark."""

    connection: ConnectionId


@attrs.frozen
class DatagramReceived:
    """A membership datagram arrived."""

    payload: bytes
    address: Address


@attrs.frozen
class LoopLag:
    """The event loop woke ``seconds`` late."""

    seconds: float


@attrs.frozen
class MemoryMeasured:
    """The process's memory use, and how much of it is unsent output."""

    resident_bytes: int
    buffer_bytes: int = 0


@attrs.frozen
class StopSignaled:
    """The node will stop once no other node needs it."""


@attrs.frozen
class StopRequested:
    """The node must stop by ``deadline_s`` (monotonic seconds), without leaving the ring."""

    deadline_s: float


@attrs.frozen
class TablesSynced:
    """The first ``position`` changes to the durable tables are on disk."""

    position: int


Input = (
    Connected | Disconnected | Blocked | Writable | DatagramReceived | LoopLag | MemoryMeasured | StopSignaled
    | StopRequested | TablesSynced
)  # fmt: skip


@attrs.frozen
class Connect:
    """Keep two outbound links to this peer, for requests and for bulk data, and reconnect until `Disconnect`."""

    node_id: NodeId
    address: Address


@attrs.frozen
class Disconnect:
    """Drop the links to this peer and stop reconnecting."""

    node_id: NodeId


@attrs.frozen
class Close:
    """Close a connection after sending its pending output."""

    connection: ConnectionId
    reason: str


@attrs.frozen
class Note:
    """An event to log or count. ``fields`` are plain values."""

    event: str
    fields: dict[str, Any]
    level: str = "info"


@attrs.frozen
class Stopped:
    """A requested stop is complete: nothing is in flight, and peers were notified."""


@attrs.frozen
class TrimMemory:
    """Return the allocator's free memory to the operating system, unless that was just done."""

    is_thorough: bool = False
    """Much was freed. Collect garbage first: a few objects in cycles or free lists can keep all of it resident."""


@attrs.frozen
class Halt:
    """The process must exit with this reason, for example because its node id is taken."""

    reason: str
    exit_code: int


@attrs.define(init=False)
class Effects:
    """The effects of one turn.

    ``sends`` holds each connection's messages, which are encoded as one frame. A message in ``shared`` is encoded
    once for several connections. ``datagrams`` holds (payload, address), and ``others`` the rare effects, in order.
    """

    sends: dict[ConnectionId, list[Message]]
    shared: list[tuple[tuple[ConnectionId, ...], Message]]
    datagrams: list[tuple[bytes, Address]]
    others: list[Connect | Disconnect | Close | Note | Stopped | TrimMemory | Halt]

    def __init__(self) -> None:
        self.sends = {}
        self.shared = []
        self.datagrams = []
        self.others = []

    def send(self, connection: ConnectionId, message: Message) -> None:
        """Queue one message for one connection."""
        queue = self.sends.get(connection)
        if queue is None:
            self.sends[connection] = [message]
        else:
            queue.append(message)
