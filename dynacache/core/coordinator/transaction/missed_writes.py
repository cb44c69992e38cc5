"""Works out what became of additions whose coordinator had missed a write (``checked_writes``).

The requests are tried on the record that a quorum read would have returned, and nothing is stored. That trial gives
their right replies and the right content. The content that the real write has left after its merge is compared with it,
so no rule depends on the key's type.
"""

import enum
from collections.abc import Sequence

import attrs

from dynacache.common.versioning import kernel
from dynacache.common.versioning.kernel import State
from dynacache.common.versioning.layout import decode, encode
from dynacache.common.wire.messages import ERROR
from dynacache.common.wire.requests import CHANGING_ONLY_TTL
from dynacache.core.backup.records import entry_of
from dynacache.core.coordinator.request.parse import Request
from dynacache.core.coordinator.transaction.operations import Operations, failure_reply
from dynacache.core.coordinator.transaction.read_policy import carries_ttl
from dynacache.core.coordinator.write.addition_checks import newest_dot, writer_of
from dynacache.core.events import Message
from dynacache.core.runtime.routes import Route
from dynacache.core.versioning.records import packed
from dynacache.errors import RequestError


class Fate(enum.Enum):
    """What a merge with the missed write has made of the additions."""

    KEPT = enum.auto()
    """The key has the right content."""
    LOST = enum.auto()
    """They have left no trace, and must be applied again."""
    INVALID = enum.auto()
    """They should have failed, and hide a value of another type."""
    UNKNOWN = enum.auto()
    """They were kept in part, or a later write may include them."""


@attrs.frozen
class Trial:
    """The outcome of requests on a record that is not stored."""

    record: bytes
    replies: list[Message]


def try_requests(
    operations: Operations, route: Route, partition: int, record: bytes, requests: Sequence[Request]
) -> Trial:
    """Apply requests to a record. The replies have no metadata, which would describe versions that do not exist."""
    replies = []
    for request in requests:
        update = operations.prepare(attrs.evolve(request, flags=0, seen=None), partition)
        update.held = record
        update.is_read = True
        try:
            if operations.condition_holds(update):
                change = operations.apply(update, route)
                record = change.stored or record
                replies.append(change.reply)
            else:
                replies.append(operations.refusal(update, route))
        except RequestError as error:
            operations.decode_current(update)
            replies.append(failure_reply(request, error, is_found=update.found))
    return Trial(record, replies)


def sets_ttl(request: Request, reply: Message) -> bool:
    """Return whether a request with this reply changes the TTL of an existing key."""
    return reply[0] != ERROR and (request.operation in CHANGING_ONLY_TTL or carries_ttl(request))


def fate_of(unchanged: bytes, tried: bytes, merged: bytes, written_ms: int) -> Fate:
    """Compare the key without the additions, after their trial, and after the merge of their real write."""
    before, right, actual = (content_of(record, written_ms) for record in (unchanged, tried, merged))
    if actual == right:
        return Fate.KEPT
    if actual == before:
        return Fate.LOST
    return Fate.INVALID if right == before else Fate.UNKNOWN


def content_of(record: bytes, now_ms: int) -> object:
    """Return something that is equal for two records if readers see the same value or members in them."""
    entry = entry_of(record, now_ms)
    if entry is None or entry.values[0].has_expired(now_ms):
        return None
    return entry.type_code, entry.values[0].payload, [(name, value) for name, value, *_ in entry.members]


def may_include(reported: State, written: State) -> bool:
    """Return whether a replica's content may have the effect of a write already, through an overtaking message."""
    dot = newest_dot(written)
    actor, _ = dot
    time = written.dots[dot].time
    later = [each for each, version in reported.dots.items() if version.time >= time]
    has_arrived = kernel.covers(reported, (actor, written.context[actor])) or writer_of(dot) in map(writer_of, later)
    has_additions = any(version.kind >= kernel.COUNTER for version in reported.dots.values())
    return has_arrived and (has_additions or bool(later))


def withdrawn(current: bytes, unchanged: bytes, now_ms: int) -> bytes | None:
    """Return a record without the versions that hide the plain value of ``unchanged``, or None if there is none."""
    state = decode(current)
    earlier = decode(unchanged).dots
    dots = {dot: each for dot, each in state.dots.items() if dot in earlier and each.kind != kernel.COLLECTION}
    if not dots or state.cloud:
        return None
    record = packed.merge(current, encode(attrs.evolve(state, dots=dots), 0))
    return record if content_of(record, now_ms) == content_of(unchanged, now_ms) else None
