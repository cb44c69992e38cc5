"""What a read tells the client: value or miss with its reason, metadata, siblings, receipt.

What: ``reply_to_read`` turns an operation's outcome into one message; ``note_miss`` finds the reason of a miss and has
it counted, for reads of collections as well.

Invariant: a miss always has a reason; a receipt says who was asked, who answered, and what is weaker than the level's
full promise (a fallback stood in, repair not confirmed, fewer complete replicas than asked for).

Why apart: the operation decides, this module only words it.
"""

from typing import Any

from dynacache.cluster.placement.partitions import fingerprint
from dynacache.coordinator.read.operation import Concluded, ReadOperation
from dynacache.coordinator.read.sessions import FLAG_MARK, mark_of
from dynacache.coordinator.update.fills import fill_token
from dynacache.datatypes.operations import TYPE_NAMES
from dynacache.datatypes.reading import View, read
from dynacache.errors import WrongType
from dynacache.events import Message
from dynacache.types import MissReason, NodeId
from dynacache.versioning.collected import member_count
from dynacache.versioning.context import make_context
from dynacache.versioning.hybrid_clock import milliseconds
from dynacache.versioning.kernel import EXPIRED, SLIDING
from dynacache.wire.messages import (
    FLAG_METADATA,
    FLAG_NO_PAYLOAD,
    FLAG_RECEIPT,
    FLAG_SIBLINGS,
    MISS,
    PAYLOAD_FLAGS,
    VALUE,
)

__all__ = ["metadata_of", "note_miss", "reply_to_read"]


def reply_to_read(operation: ReadOperation, outcome: Concluded) -> None:
    """Send the client its value or miss."""
    turn = operation.turn
    if outcome.error is not None:
        turn.fail(operation.connection, operation.rid, outcome.error)
        return
    view = read(outcome.record, turn.now_ms) if outcome.record is not None else None
    metadata = _metadata(operation, outcome, view)
    message: Message
    if view is not None and view.collection and not operation.flags & (FLAG_NO_PAYLOAD | FLAG_METADATA):
        kind = TYPE_NAMES[view.collection].replace("_", " ")
        error = WrongType(f"the key holds a {kind}; read it by the operations of that type")
        turn.fail(operation.connection, operation.rid, error)
        return
    if view is not None and view.found:
        turn.counters.hits += 1
        turn.counters.conflicts_seen += bool(view.siblings)
        payload = b"" if operation.flags & FLAG_NO_PAYLOAD else view.payload
        if view.flags & SLIDING and not operation.flags & FLAG_NO_PAYLOAD and outcome.record is not None:
            turn.sliding[operation.key] = outcome.record
        turn.reply_bytes += len(payload)
        message = (VALUE, operation.rid, view.flags & PAYLOAD_FLAGS, payload)
    else:
        message = (MISS, operation.rid, note_miss(operation, outcome, view))
    turn.effects.send(operation.connection, message if metadata is None else (*message, metadata))


def note_miss(operation: ReadOperation, outcome: Concluded, view: View | None) -> MissReason:
    """Count a read that found nothing; return why."""
    turn, store, reason = operation.turn, operation.local.store, _miss_reason(outcome, view)
    if reason == MissReason.EXPIRED and view is not None and view.tombstone:
        gone = store.why_gone(operation.partition, operation.key)
        if gone == MissReason.INVALIDATED or view.time <= store.ended_until(operation.key, ()):
            reason = MissReason.INVALIDATED  # what it leaves looks like an expiry
    turn.counters.misses += 1
    own, answers = operation.cluster.node_id, _answers(operation)
    turn.misses.fresh.append((operation.key, turn.now_ms, operation.level, reason, own, answers))
    return reason


def _miss_reason(outcome: Concluded, view: View | None) -> MissReason:
    """Return why there is no value to show."""
    if outcome.unrepaired:
        return MissReason.UNREPAIRED
    if view is None or outcome.reason == MissReason.INVALIDATED:
        return outcome.reason
    return MissReason.DELETED if view.tombstone and not view.flags & EXPIRED else MissReason.EXPIRED


def _answers(operation: ReadOperation) -> dict[NodeId, str]:
    """Return in a word what each machine asked has answered."""
    now_ms = operation.turn.now_ms
    told = dict.fromkeys(operation.asked, "silent") | dict.fromkeys(operation.unknown, "unknown")
    for node_id, record in operation.records.items():
        told[node_id] = "found" if read(record, now_ms).found else "deleted or expired"
    evicted = {node_id: "evicted" if time else "absent" for node_id, time in operation.evicted.items()}
    return told | dict.fromkeys(operation.absent, "absent") | evicted


def metadata_of(record: bytes, view: View, key: bytes) -> dict[str, Any]:
    """Return context, timestamps (ms), expiry (ms), size (bytes of key and record in one copy) and tags of a record."""
    metadata = {
        "c": make_context(record, fingerprint(key), view.found),
        "t": milliseconds(view.time),
        "b": min(view.created_ms, milliseconds(view.time)),  # a fill is dated by its miss
        "e": view.expire_ms,
        "n": len(key) + len(record),
    }
    if view.collection:
        metadata["m"] = [view.collection, member_count(record)]
    tags = view.tags
    if tags:
        metadata["g"] = list(tags)
    return metadata


def _metadata(operation: ReadOperation, outcome: Concluded, view: View | None) -> dict[str, Any] | None:
    flags = operation.flags
    if not flags & (FLAG_METADATA | FLAG_RECEIPT | FLAG_SIBLINGS | FLAG_MARK):
        return None
    metadata: dict[str, Any] = {}
    if outcome.record is not None and view is not None and flags & FLAG_METADATA:
        metadata = metadata_of(outcome.record, view, operation.key)
    if flags & FLAG_METADATA and not flags & FLAG_NO_PAYLOAD and not (view is not None and view.found):
        metadata["f"] = fill_token(operation.turn, operation.key, operation.ended or outcome.record)
    if view is not None and flags & FLAG_SIBLINGS:
        metadata["s"] = [[each.flags & PAYLOAD_FLAGS, each.payload, milliseconds(each.time)] for each in view.siblings]
    if flags & FLAG_RECEIPT:
        metadata["r"] = _receipt(operation, outcome)
    if flags & FLAG_MARK:
        metadata["v"] = mark_of(operation.turn, outcome.record)
    return metadata


def _receipt(operation: ReadOperation, outcome: Concluded) -> dict[str, Any]:
    own = operation.cluster.node_id
    complete = [*operation.records, *operation.absent, *operation.evicted]
    stood_in = [each.stands_for for each in operation.asked.values() if each.stands_for != each.node_id]
    if operation.route.self_stands_for not in ("", own):
        stood_in.insert(0, operation.route.self_stands_for)
    return {
        "asked": [own, *operation.asked],
        "answered": complete,
        "unknown": operation.unknown,
        "stood_in": stood_in,
        "level": operation.level,
        "coordinator": own,
        "unrepaired": outcome.unrepaired,
        "degraded": outcome.degraded,
    }
