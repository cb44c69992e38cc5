"""Lets a turn's increments and collection calls on one key follow the first that was forwarded.

Those that differ from it only in their operand are not parsed or routed here. The key's coordinator checks them.
"""

from typing import Final

import attrs

from dynacache.common import fast_paths
from dynacache.common.wire.requests import ACCUMULATING, KEY_AT, RID_AT
from dynacache.core.coordinator.request.forward import Forwarded, Forwarder
from dynacache.core.coordinator.request.key_order import FORWARDED
from dynacache.core.coordinator.request.origin import Origin
from dynacache.core.coordinator.transaction.combined_writes import can_combine
from dynacache.core.events import ConnectionId, Message


@attrs.define(eq=False)
class ForwardedUpdates:
    """The updates that one node has forwarded in this turn."""

    forwarder: Forwarder
    first: Final[dict[bytes, Forwarded]] = attrs.field(factory=dict)
    """By the key as it was sent."""

    def note(self, sent_key: bytes, forwarded: Forwarded) -> None:
        """Let similar updates follow this one until the end of the turn."""
        if fast_paths.enabled:
            self.forwarder.turn.at_end(self.first.clear)
            self.first.setdefault(sent_key, forwarded)

    def follow(self, connection: ConnectionId, message: Message, hops: int, origin: Origin | None) -> bool:
        """Forward an unchecked request along with an earlier one, if they are similar. Return whether they were.

        The caller has checked its length and its request id.
        """
        key = message[KEY_AT]
        first = self.first.get(key) if message[0] in ACCUMULATING and type(key) is bytes else None
        if first is None or hops != first.hops:
            return False
        order = self.forwarder.key_order
        lanes = order.lanes.get(connection)
        lane = lanes.get(key) if lanes else None
        if lane is not None:
            was_just_forwarded = lane.mode == FORWARDED and lane.turn == order.turn and not lane.queue
            if hops or not was_just_forwarded:
                return False
        fields = list(message)
        if not can_combine(fields, first.message):
            return False
        fields[KEY_AT] = first.message[KEY_AT]  # with the namespace's layout
        self.forwarder.send_after(first, connection, fields, origin)
        order.begin(connection, message[RID_AT], (key,), FORWARDED, first.is_read)
        return True
