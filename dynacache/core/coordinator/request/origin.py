"""When and by whom a request was sent. Its deadline follows from that (``lateness``)."""

import enum
from typing import NamedTuple


class Sender(enum.Enum):
    """Who waits for the reply."""

    CLIENT = enum.auto()
    PEER = enum.auto()
    """Another node has forwarded the request."""
    ITSELF = enum.auto()
    """This node has forwarded it to itself."""


class Origin(NamedTuple):
    """Dates requests, on this node's monotonic clock."""

    sender: Sender
    sent_s: float
    """An estimate, because the sender has another clock."""
    arrived_s: float
