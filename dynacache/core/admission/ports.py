"""What admission control needs of connections. The server has them on sockets, and the simulator on its network."""

from collections.abc import Callable, Mapping
from typing import Any, Final, Protocol, TypeVar

from dynacache.common.wire.framing import FrameReader
from dynacache.config import NetworkConfig
from dynacache.core.events import ConnectionId, Message, Note

T = TypeVar("T")

STALL_S: Final = 1.0
"""Seconds without progress after which a connection counts as stalled."""


class Dialect(Protocol):
    """The protocol of a client that does not speak the native one."""

    def delayed(self, requests: list[Message], now_s: float) -> None:
        """Note that requests start only now, because they have waited for their turn."""


class Connection(Protocol):
    """One connection. ``server.connections`` describes its fields."""

    number: ConnectionId
    open: bool
    is_client: bool
    reader: FrameReader
    output_bytes: int
    progress_s: float

    # Admission control sets these.
    paused: bool
    wants_room: bool
    is_reading: bool
    admitted_s: float
    guess_bytes: int

    @property
    def dialect(self) -> Dialect | None:
        """None for a native client."""

    def observe_progress(self, now_s: float) -> None:
        """Bring ``progress_s`` up to date."""

    def held_bytes(self) -> int:
        """Return the memory of incomplete input and unsent output."""


class Transport(Protocol):
    """All connections of a node. Its methods are given only connections of its own kind."""

    network: NetworkConfig
    note: Callable[[Note], None]
    lost: Callable[[Any], None]
    """Called with each connection that has closed."""
    link_limit_bytes: float

    @property
    def by_number(self) -> Mapping[ConnectionId, Connection]:
        """The connections that have not closed."""

    def progressed(self, connection: Any) -> None:
        """Record that a connection has made progress, and follow its ``paused`` and ``wants_room``."""

    def lose(self, connection: Any) -> None:
        """Close a connection at once."""

    def attempt(self, connection: Any, work: Callable[..., T], *arguments: Any) -> T | None:
        """Do work for a connection, or for None. Return None if a bug has stopped it."""

    def is_replication_behind(self) -> bool:
        """Return whether more than ``link_limit_bytes`` wait for peers that are not stalled."""
