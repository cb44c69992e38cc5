"""How the data loop serves clients that speak another protocol.

Such a client has an ordinary `Connection`. Its ``feed`` returns native requests, and its `Dialect` receives the native
replies. Ordering, admission control and metrics therefore apply as they do to any client.
"""

from collections.abc import Iterable
from typing import Final, Protocol

from dynacache.core.events import Message, Received
from dynacache.core.observability.slow_log import Sender
from dynacache.errors import DynacacheError

ANSWERED: Final[list[Message]] = []
"""What ``feed`` returns if direct reads have answered all its input, and nothing is left for a turn."""


class Dialect(Protocol):
    """The protocol of one connection."""

    def reply(self, replies: list[Message]) -> None:
        """Translate and send native replies."""

    def delayed(self, requests: list[Message], now_s: float) -> None:
        """Note that requests start only now, because they have waited for their turn."""

    def refusal(self, error: DynacacheError) -> bytes:
        """Return the bytes that explain why the connection is being closed."""

    def command_name(self, rid: int) -> bytes | None:
        """Return how the slow log names a request that has just arrived, or None for the name of its operation."""

    def slow_sender(self, native: Sender, rid: int) -> Sender | None:
        """Return how the slow log names the client of a request, or None if the dialect has timed that itself."""

    def may_read(self) -> bool:
        """Return whether to read from the socket. Called whenever the connection's output has changed."""

    def hang_up(self) -> None:
        """Handle the end of the client's input."""

    def overdue(self, now_s: float) -> str | None:
        """Return the deadline that the connection has missed, if any."""

    def awaited(self) -> Iterable[int]:
        """Return the ids of the native requests whose replies it waits for."""


class DialectListener(Protocol):
    """All connections of one such protocol, and their timers."""

    due_s: float
    """When `resume` is due."""

    def resume(self, now_s: float) -> list[Received]:
        """Return the requests that were not caused by a read: further steps of commands, and those that had waited."""
