"""Bounds the events and published messages that wait in the output of subscribers.

Each subscriber has its own copy of a message until its socket has taken all of it. Messages do not wait for a pool as
other replies do, because a slow subscriber must not delay the others. It is disconnected instead, as in Redis. A native
client then polls again for what it has not acknowledged.

A full node gives them a fixed share. Any other node also lends them memory that is free, and takes it back as its store
fills. A node without a memory limit sets no total.
"""

from collections.abc import Callable
from typing import Final

import attrs

from dynacache.common.wire.messages import VALUE_LIMIT_BYTES
from dynacache.core.admission.ports import Connection, Transport
from dynacache.core.events import ConnectionId, Note

TOTAL_SHARE: Final = 3
"""All subscribers together may hold this many times the size of the largest value."""
MEMORY_SHARE: Final = 1 / 12
"""Or this part of the memory limit, if that is more. The largest value stops growing with the limit."""
FREE_SHARE: Final = 1 / 2
"""Or this part of the free memory. Their output counts as used once it has lasted, so they keep a third at most."""

_CHECK_BYTES: Final = 512 * 1024
"""The total is added up again after this many bytes of messages."""


@attrs.define(eq=False)
class SlowSubscribers:
    """The subscribers of one transport that have unsent output."""

    transport: Transport
    value_limit_bytes: int = VALUE_LIMIT_BYTES
    memory_limit_bytes: float = 0
    """Infinite on a node without a limit."""
    free_bytes: Callable[[], float] = lambda: 0
    """Returns what the process can take without evicting anything."""
    reserve: Callable[[int], object] = lambda _: None
    """Makes the store shrink for this much output now. It would otherwise wait to see whether the output lasts."""
    behind: dict[ConnectionId, Connection] = attrs.field(factory=dict, init=False)
    """The one that has been behind for longest is first. Remove a connection when it has no more output."""
    _unchecked_bytes: int = attrs.field(default=0, init=False)

    @property
    def limit_bytes(self) -> float:
        """The most that their output may take."""
        fixed_bytes = max(TOTAL_SHARE * self.value_limit_bytes, MEMORY_SHARE * self.memory_limit_bytes)
        return max(fixed_bytes, FREE_SHARE * self.free_bytes())

    def add(self, connection: Connection, size_bytes: int) -> None:
        """Count messages that a socket has not taken in full. That may close this or other connections."""
        self.behind[connection.number] = connection
        self._unchecked_bytes += size_bytes
        if self._unchecked_bytes >= _CHECK_BYTES:
            self._unchecked_bytes = 0
            self.trim()

    def trim(self) -> None:
        """Disconnect those that have been behind for longest, until the output of the others fits.

        Call it regularly, because the limit can fall while no message arrives.
        """
        self.behind = {number: each for number, each in self.behind.items() if each.output_bytes}
        held_bytes = sum(each.held_bytes() for each in self.behind.values())
        limit_bytes = self.limit_bytes
        lost_count = 0
        for connection in list(self.behind.values()):
            if held_bytes <= limit_bytes:
                break
            held_bytes -= connection.held_bytes()
            self.transport.lose(connection)
            lost_count += 1
        if held_bytes > self.free_bytes():
            self.reserve(held_bytes)
        if lost_count:
            fields = {"clients": lost_count, "reason": "subscribers did not keep up with their messages"}
            self.transport.note(Note("client.disconnected", fields, "warning"))
