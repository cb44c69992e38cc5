"""What a read tells the client: value or miss with its reason, metadata, siblings, receipt.

What: ``reply_to_read`` turns an operation's outcome into one message; ``note_miss`` finds the reason of a miss and has
it counted, for reads of collections as well.

Invariant: a miss always has a reason; a receipt says who was asked, who answered, and what is weaker than the level's
full promise (a fallback stood in, repair not confirmed, fewer complete replicas than asked for).

Why apart: the operation decides, this module only words it (promise P9).
"""

from typing import TYPE_CHECKING, Any

import attrs

from dynacache.cluster.placement.partitions import fingerprint
from dynacache.coordinator.read.sessions import FLAG_MARK, mark_of
from dynacache.coordinator.shared import Shared
from dynacache.coordinator.update.fills import fill_token
from dynacache.datatypes.operations import TYPE_NAMES
from dynacache.datatypes.reading import View, read
from dynacache.errors import DynacacheError, WrongType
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

if TYPE_CHECKING:
    from dynacache.coordinator.read.operation import ReadOperation

__all__ = [
    "Concluded",
    "absence_reason",
    "answers_of",
    "gone_reason",
    "metadata_of",
    "miss_reason",
    "note_miss",
    "reply_to_read",
]


@attrs.frozen
class Concluded:
    """What a read found: the merged record (None for none), the reason if it is a miss, and the promise kept."""

    record: bytes | None
    reason: MissReason
    unrepaired: bool = False
    degraded: bool = False
    error: DynacacheError | None = None


def reply_to_read(operation: "ReadOperation", outcome: Concluded) -> None:
    """Send the client its value or miss."""
    shared = operation.shared
    view = read(outcome.record, shared.now_ms) if outcome.record is not None else None
    metadata = _metadata(operation, outcome, view)
    message: Message
    if view is not None and view.collection and not operation.flags & (FLAG_NO_PAYLOAD | FLAG_METADATA):
        kind = TYPE_NAMES[view.collection].replace("_", " ")
        error = WrongType(f"the key holds a {kind}; read it by the operations of that type")
        shared.fail(operation.connection, operation.rid, error)
        return
    if view is not None and view.found:
        shared.counters.hits += 1
        shared.counters.conflicts_seen += bool(view.siblings)
        payload = b"" if operation.flags & FLAG_NO_PAYLOAD else view.payload
        if view.flags & SLIDING and not operation.flags & FLAG_NO_PAYLOAD and outcome.record is not None:
            shared.sliding[operation.key] = outcome.record
        shared.turn_reply_bytes += len(payload)
        message = (VALUE, operation.rid, view.flags & PAYLOAD_FLAGS, payload)
    else:
        message = (MISS, operation.rid, note_miss(operation, outcome, view))
    shared.effects.send(operation.connection, message if metadata is None else (*message, metadata))


def note_miss(operation: "ReadOperation", outcome: Concluded, view: View | None) -> MissReason:
    """Count a read that found nothing; return why."""
    shared, reason = operation.shared, miss_reason(outcome, view)
    if reason == MissReason.EXPIRED and view is not None and view.tombstone:
        gone = shared.store.why_gone(operation.partition, operation.key)
        if gone == MissReason.INVALIDATED or _has_ended(shared, operation.key, view.time):
            reason = MissReason.INVALIDATED  # what it leaves looks like an expiry
    shared.counters.misses += 1
    answers = answers_of(operation)
    shared.misses.fresh.append((operation.key, shared.now_ms, operation.level, reason, shared.node_id, answers))
    return reason


def absence_reason(operation: "ReadOperation", degraded: bool) -> MissReason:
    """Return why there is nothing, if there is nothing, as far as the answers tell; a record tells it better."""
    if operation.ended is not None:
        return MissReason.INVALIDATED
    if operation.merged is not None:
        return MissReason.NEVER_WRITTEN
    evicted = max(operation.evicted.values(), default=0)
    if operation.rejected and not evicted:
        return MissReason.EVICTED
    if degraded and not evicted:
        is_filling = any(node_id in operation.route.readers for node_id in operation.unknown)
        return MissReason.UNREPAIRED if is_filling else MissReason.UNKNOWN
    return gone_reason(operation.shared, operation.partition, operation.key, evicted)


def gone_reason(shared: Shared, partition: int, key: bytes, evicted: int) -> MissReason:
    """Return why a key is held nowhere; ``evicted`` is the hybrid time of the newest version that was evicted, 0 for
    none that is remembered."""
    if not evicted:
        return shared.store.why_gone(partition, key)
    return MissReason.INVALIDATED if _has_ended(shared, key, evicted) else MissReason.EVICTED


def _has_ended(shared: Shared, key: bytes, time: int) -> bool:
    """Tell whether its whole namespace, or a pattern, was invalidated after a version of a key."""
    return time <= shared.store.ended_until(key, ())


def miss_reason(outcome: Concluded, view: View | None) -> MissReason:
    """Return why there is no value to show."""
    if outcome.unrepaired:
        return MissReason.UNREPAIRED
    if view is None or outcome.reason == MissReason.INVALIDATED:
        return outcome.reason
    return MissReason.DELETED if view.tombstone and not view.flags & EXPIRED else MissReason.EXPIRED


def answers_of(operation: "ReadOperation") -> dict[NodeId, str]:
    """Return in a word what each machine asked has answered."""
    now_ms = operation.shared.now_ms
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


def _metadata(operation: "ReadOperation", outcome: Concluded, view: View | None) -> dict[str, Any] | None:
    flags = operation.flags
    if not flags & (FLAG_METADATA | FLAG_RECEIPT | FLAG_SIBLINGS | FLAG_MARK):
        return None
    metadata: dict[str, Any] = {}
    if outcome.record is not None and view is not None and flags & FLAG_METADATA:
        metadata = metadata_of(outcome.record, view, operation.key)
    if flags & FLAG_METADATA and not flags & FLAG_NO_PAYLOAD and not (view is not None and view.found):
        metadata["f"] = fill_token(operation.shared, operation.key, operation.ended or outcome.record)
    if view is not None and flags & FLAG_SIBLINGS:
        metadata["s"] = [[each.flags & PAYLOAD_FLAGS, each.payload, milliseconds(each.time)] for each in view.siblings]
    if flags & FLAG_RECEIPT:
        metadata["r"] = _receipt(operation, outcome)
    if flags & FLAG_MARK:
        metadata["v"] = mark_of(operation.shared, outcome.record)
    return metadata


def _receipt(operation: "ReadOperation", outcome: Concluded) -> dict[str, Any]:
    own = operation.shared.node_id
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
