"""Reads that want less than the value: how long it is, or a part of it.

What: ``Part`` takes the outcome of a read in place of the client, and sends on what was asked for.

Invariant: it answers as the whole read would: with the same miss, or the same error. A value that is stored compressed
is sent whole, and its flags say so: clients that compress can look into it themselves.

Why a waiter of the read: how a read comes to its end is the same whatever becomes of it.
"""

from dynacache.coordinator.dispatch.requests import Request
from dynacache.coordinator.read.operation import Concluded, ReadOperation
from dynacache.coordinator.read.reply import reply_to_read
from dynacache.coordinator.read.sessions import FLAG_MARK, mark_of
from dynacache.datatypes.reading import read
from dynacache.datatypes.text import cut, length_of
from dynacache.errors import DynacacheError
from dynacache.events import Message
from dynacache.wire.messages import FLAG_LENGTH, NUMBER, PAYLOAD_COMPRESSED, PAYLOAD_FLAGS, VALUE

__all__ = ["reply_with_part"]


def reply_with_part(request: Request, operation: ReadOperation, outcome: Concluded) -> None:
    """Answer a read with the value's length or a range of it."""
    turn = operation.turn
    view = None if outcome.record is None else read(outcome.record, turn.now_ms)
    if view is None or not view.found or view.collection or view.flags & PAYLOAD_COMPRESSED:
        reply_to_read(operation, outcome)
        return
    turn.counters.hits += 1
    message: Message
    try:
        if request.flags & FLAG_LENGTH:
            message = (NUMBER, request.rid, length_of(view.flags, view.payload))
        else:
            payload = cut(view.flags, view.payload, *request.part)
            message = (VALUE, request.rid, view.flags & PAYLOAD_FLAGS, payload)
            turn.reply_bytes += len(payload)
    except DynacacheError as error:
        turn.fail(operation.connection, request.rid, error)
        return
    if operation.flags & FLAG_MARK:
        message = (*message, {"v": mark_of(turn, outcome.record)})
    turn.effects.send(operation.connection, message)
