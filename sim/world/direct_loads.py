"""Lets simulated loaders use the direct read, as real ones do.

They ask for a receipt, because I13 must know which node granted a lease, and the direct read gives none.
"""

from dynacache.common.wire.messages import FLAG_RECEIPT, GET
from dynacache.common.wire.metadata import META_RECEIPT
from dynacache.common.wire.requests import FLAGS_AT, field_of
from dynacache.core.events import Message
from dynacache.core.node.direct.reads import DirectReads
from dynacache.types import Instant


def read_with_receipts(direct: DirectReads, now: Instant, connection: int, messages: list[Message]) -> list[Message]:
    """Like `DirectReads.read_leading`, but also answer a loader that asks for a receipt."""
    offered = list(map(_without_receipt, messages))
    replies = direct.read_leading(now, connection, offered)
    for reply, message, original in zip(replies, offered, messages, strict=False):
        if message is not original:
            reply[-1][META_RECEIPT] = {"coordinator": direct.local.cluster.node_id}
    return replies


def _without_receipt(message: Message) -> Message:
    if message[0] != GET or field_of(message, "lease") is None or not message[FLAGS_AT[GET]] & FLAG_RECEIPT:
        return message
    plain = list(message)
    plain[FLAGS_AT[GET]] ^= FLAG_RECEIPT
    return plain
