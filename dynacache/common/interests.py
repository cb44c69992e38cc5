"""What a subscription asks of the nodes. ``client.watching`` runs it, for a client or for a node's Redis listener."""

from collections.abc import Hashable, Sequence
from typing import Any, Final, Generic, TypeVar

import attrs

from dynacache.common.rounds import Pace

ItemT = TypeVar("ItemT")

_AT_ONCE: Final = Pace()


@attrs.frozen
class EventsLost:
    """Events from ``node`` were lost, because the subscriber was too slow or the node was unreachable or restarted.

    ``count`` is None if the number is unknown.
    """

    node: str
    count: int | None


class Interest(Generic[ItemT]):
    """What a subscription asks for, and how its events are decoded."""

    __slots__ = ()

    def pace(self, node_count: int) -> Pace:
        """Return how to poll a cluster of this size."""
        return _AT_ONCE

    def request(self, number: int) -> list[Any]:
        """Return the message that opens the subscription."""
        raise NotImplementedError

    def names(self) -> Sequence[Hashable]:
        """Return the channels and patterns, in the order of the request."""
        return ()

    def items(self, node: str, fields: list[Any], asked_s: float) -> Sequence[ItemT | EventsLost]:
        """Decode the answer to a poll that was sent at ``asked_s``. Raises ValueError or TypeError if malformed."""
        raise NotImplementedError

    def losses(self, node: str, *, has_gap: bool) -> list[EventsLost]:
        """Return the items for a node that was reached late, or has died.

        With ``has_gap``, it is known to have run without the subscription. Otherwise it may only have restarted.
        """
        return [EventsLost(node, None)]
