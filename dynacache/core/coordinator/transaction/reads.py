"""Answers a read inside a transaction from its key's working copy."""

from dynacache.common.datatypes.codes import no_value_text
from dynacache.common.datatypes.listings import Listing
from dynacache.common.datatypes.operations import OPERATIONS
from dynacache.common.versioning.kernel import SLIDING
from dynacache.common.wire.messages import (
    CALL,
    FLAG_METADATA,
    FLAG_NO_PAYLOAD,
    FLAG_SIBLINGS,
    GET,
    MISS,
    PAYLOAD_FLAGS,
    RESULT,
    VALUE,
)
from dynacache.core.coordinator.read.ranges import part_reply
from dynacache.core.coordinator.read.reply import metadata_of, siblings_metadata, tombstone_reason
from dynacache.core.coordinator.request.parse import Request
from dynacache.core.coordinator.transaction.operations import Operations
from dynacache.core.coordinator.voting.update import Update
from dynacache.core.datatypes.collections import inspect
from dynacache.core.datatypes.implementations import IMPLEMENTATIONS
from dynacache.core.datatypes.members import Call
from dynacache.core.datatypes.reading import View
from dynacache.core.events import Message
from dynacache.core.versioning.records.packed import is_partial
from dynacache.errors import NotEnoughReplicas, WrongType
from dynacache.types import MissReason


def is_read(request: Request) -> bool:
    """Return whether a request changes nothing."""
    return request.operation == GET or (request.operation == CALL and not OPERATIONS[request.call].writes)


def reply_to(update: Update, operations: Operations, packs: bool) -> Message:
    """Return the reply to a get, or to a collection operation that reads. Raises ``DynacacheError``."""
    request = update.request
    turn = operations.turn
    view = operations.decode_current(update)
    record = update.record
    if record is not None and is_partial(record):
        raise NotEnoughReplicas("no replica that holds the whole collection has answered")
    renews_ttl = view is not None and view.flags & SLIDING and not request.flags & FLAG_NO_PAYLOAD
    if renews_ttl and record is not None:
        turn.sliding[request.key] = record
    if request.operation == CALL:
        result = _inspect(request, record, operations)
        while packs and type(result) is Listing and not result.pack():
            pass
        return RESULT, request.rid, result
    if record is None or view is None:
        return MISS, request.rid, miss_reason(update, operations)
    if view.siblings:
        turn.counters.conflicts_seen += 1
    metadata = {}
    if request.flags & FLAG_METADATA:
        metadata = metadata_of(record, view, request.key, turn.now_ms, operations.local.sorted_views)
    if request.flags & FLAG_SIBLINGS:
        metadata |= siblings_metadata(view)
    reply = _value(request, view) if view.found else (MISS, request.rid, miss_reason(update, operations))
    return (*reply, metadata) if metadata else reply


def miss_reason(update: Update, operations: Operations) -> MissReason:
    """Return why a read has found nothing in its working copy."""
    key = update.request.key
    if update.record is None or update.view is None:
        return operations.local.gone_reason(update.partition, key, update.evicted)
    if update.view.tombstone:
        return tombstone_reason(operations.local.store, update.partition, key, update.view)
    return MissReason.EXPIRED


def _inspect(request: Request, record: bytes | None, operations: Operations) -> object:
    """Return the result of a collection operation that reads."""
    turn = operations.turn
    local = operations.local
    operation = OPERATIONS[request.call]
    call = Call(turn.clock.last, turn.now_ms, local.issuer.incarnation, actor=None, random=operations.random)
    return inspect(
        record,
        request.key,
        operation.type_code,
        IMPLEMENTATIONS[operation.number],
        request.arguments,
        call,
        local.sorted_views,
    )


def _value(request: Request, view: View) -> Message:
    if view.collection and not request.flags & (FLAG_NO_PAYLOAD | FLAG_METADATA):
        raise WrongType(no_value_text(view.collection))
    if request.wants_part and not view.collection:
        return part_reply(request, view.flags & PAYLOAD_FLAGS, view.content)
    payload = b"" if request.flags & FLAG_NO_PAYLOAD else view.payload
    return VALUE, request.rid, view.flags & PAYLOAD_FLAGS, payload
