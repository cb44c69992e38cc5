"""What a ``Wiretap`` records."""

import math
from collections.abc import Hashable
from typing import NamedTuple

import attrs

from dynacache.common.wire.codec import Message


class Moment(NamedTuple):
    """A position in the order of all events, including simultaneous ones."""

    at_s: float
    sequence: float = math.inf
    """The recorder's sequence number. Without one, it is the end of that instant."""
    number: int = 0
    """Orders what the tap has seen between two sequence numbers."""


@attrs.define(eq=False)
class Frame:
    """Messages that were sent together."""

    source: str
    target: str
    stream: Hashable
    """Equal for both directions of a connection."""
    sent: Moment
    messages: list[Message]
    size_bytes: int
    origin: object
    """The call that sent it, if that is known."""
    arrived: Moment | None = None
    was_blocked: bool = False
    """A network partition held it back, for a while or for good."""
    due_s: float = -math.inf
    """When the network was to deliver it."""


@attrs.define(eq=False)
class Dial:
    """A host tried to connect to a node."""

    source: str
    target: str
    at_s: float
    has_connected: bool = False


class Cut(NamedTuple):
    """Traffic from one host to another stopped, or resumed."""

    source: str
    target: str
    at_s: float
    is_cut: bool
