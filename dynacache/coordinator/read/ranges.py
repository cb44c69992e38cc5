"""Reads that want less than the value: how long it is, or a part of it.

What: ``Part`` takes the outcome of a read in place of the client, and sends on what was asked for.

Invariant: it answers as the whole read would: with the same miss, or the same error. A value that is stored compressed
is sent whole, and its flags say so: clients that compress can look into it themselves.

Why a waiter of the read: how a read comes to its end is the same whatever becomes of it.
"""

import attrs

from dynacache.coordinator.dispatch.requests import Request
from dynacache.coordinator.read.operation import ReadOperation
from dynacache.coordinator.read.reply import Concluded, reply_to_read
from dynacache.coordinator.read.sessions import FLAG_MARK, mark_of
from dynacache.coordinator.shared import Shared
from dynacache.datatypes.reading import read
from dynacache.datatypes.text import cut, length_of
from dynacache.errors import DynacacheError
from dynacache.events import ConnectionId, Message
from dynacache.wire.messages import FLAG_LENGTH, NUMBER, PAYLOAD_COMPRESSED, PAYLOAD_FLAGS, VALUE

__all__ = ["Part"]


@attrs.define(eq=False)
class Part:
    """One request for a length or a part."""

    shared: Shared
    connection: ConnectionId
    request: Request

    def prepared(self, operation: ReadOperation, outcome: Concluded) -> None:
        """Answer the client."""
        shared, request = self.shared, self.request
        if outcome.error is not None:
            shared.fail(self.connection, request.rid, outcome.error)
            return
        view = None if outcome.record is None else read(outcome.record, shared.now_ms)
        if view is None or not view.found or view.collection or view.flags & PAYLOAD_COMPRESSED:
            reply_to_read(operation, outcome)
            return
        shared.counters.hits += 1
        message: Message
        try:
            if request.flags & FLAG_LENGTH:
                message = (NUMBER, request.rid, length_of(view.flags, view.payload))
            else:
                payload = cut(view.flags, view.payload, *request.part)
                message = (VALUE, request.rid, view.flags & PAYLOAD_FLAGS, payload)
                shared.turn_reply_bytes += len(payload)
        except DynacacheError as error:
            shared.fail(self.connection, request.rid, error)
            return
        if operation.flags & FLAG_MARK:
            message = (*message, {"v": mark_of(shared, outcome.record)})
        shared.effects.send(self.connection, message)
