"""Reads of a value's length or of a range of it.

Misses and errors are those of a whole read. A compressed value is sent whole, for the client to decompress.
"""

from dynacache.coordinator.read.flags import FLAG_MARK
from dynacache.coordinator.read.operation import ReadOperation, ReadResult
from dynacache.coordinator.read.reply import reply_to_read
from dynacache.coordinator.read.sessions import mark_of
from dynacache.coordinator.request.parse import Request
from dynacache.datatypes.reading import read
from dynacache.datatypes.text import cut, length_of
from dynacache.errors import DynacacheError
from dynacache.events import Message
from dynacache.wire.messages import FLAG_LENGTH, FLAG_UNCOUNTED, NUMBER, PAYLOAD_COMPRESSED, PAYLOAD_FLAGS, VALUE
from dynacache.wire.metadata import META_SESSION_MARK


def reply_with_part(request: Request, operation: ReadOperation, outcome: ReadResult) -> None:
    """Answer a read with the value's length or a range of it."""
    turn = operation.turn
    view = None if outcome.record is None else read(outcome.record, turn.now_ms)
    is_sliceable = view is not None and view.found and not view.collection and not view.flags & PAYLOAD_COMPRESSED
    if view is None or not is_sliceable:
        reply_to_read(operation, outcome)
        return
    turn.counters.hits += not request.flags & FLAG_UNCOUNTED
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
        message = (*message, {META_SESSION_MARK: mark_of(turn, outcome.record)})
    turn.effects.send(operation.connection, message)
