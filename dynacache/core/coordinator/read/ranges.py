"""Reads of a value's length or of a range of it.

Misses and errors are those of a whole read. A compressed value is sent whole, for the client to decompress.
"""

from dynacache.common.wire.messages import FLAG_LENGTH, FLAG_RAW_PART, NUMBER, PAYLOAD_COMPRESSED, PAYLOAD_RAW, VALUE
from dynacache.core.coordinator.request.parse import Request
from dynacache.core.datatypes.text import Payload, cut, length_of
from dynacache.core.events import Message


def part_reply(request: Request, payload_flags: int, payload: Payload) -> Message:
    """Return the reply, without metadata, to a request that `wants_part` of a value. Raises ``WrongType``."""
    wants_whole = request.flags & FLAG_RAW_PART and not payload_flags & PAYLOAD_RAW
    if wants_whole or payload_flags & PAYLOAD_COMPRESSED:
        return VALUE, request.rid, payload_flags, bytes(payload)
    if request.flags & FLAG_LENGTH:
        return NUMBER, request.rid, length_of(payload_flags, payload)
    return VALUE, request.rid, payload_flags, cut(payload_flags, payload, *request.part)
