"""A request that has left the fast paths, with what the node knows about it besides its message.

The dispatcher makes the ticket. It waits in a lane or a slot's queue, and then goes to whatever serves the request.
"""

from collections.abc import Sequence
from typing import Any

import attrs

from dynacache.core.coordinator.request.origin import Origin
from dynacache.core.events import ConnectionId, Message


@attrs.define(eq=False)
class SharedRead:
    """The last read of other replicas in a run of consecutive reads. The ``Reader`` fills it in."""

    turn: int = 0
    """When it began."""
    options: object = None
    """Its ``ReadOptions``. A read can reuse this result if its options are equal."""
    result: Any = None
    is_current: bool = False
    """The latest read of the run used it. Any other may have seen something newer."""


@attrs.define(eq=False)
class Ticket:
    """One request. The fields after ``origin`` are filled in when it leaves a queue."""

    connection: ConnectionId
    message: Message
    hops: int = 0
    """How often it has been forwarded."""
    origin: Origin | None = None
    """None if it counts as sent just now."""
    has_waited: bool = False
    """It has had its turn in the lanes of its keys."""
    follows_forwarded: bool = False
    """The request before it was forwarded in this turn, so it must be too."""
    predecessors: Sequence[Any] = ()
    """The transactions before it that wait for votes."""
    read_level: int = 0
    """The level at which a write before it has read its key since it arrived, or 0."""
    shared_read: SharedRead | None = None
    """Set while a read starts that has other reads next to it in its lane."""
