"""Keeps a set or delete at ``quorum`` from losing to a version that its coordinator missed.

Such a write does not read first, so its vector clock covers only the versions that the coordinator holds. Suppose that
node A misses ``set(k, 1)``, which a node with a fast clock has dated. A then coordinates ``set(k, 2)``. The two
versions are concurrent and the first has the later timestamp, so readers would still see 1.

A replica detects this with `find_conflict`, and returns its own vector clock with the acknowledgement. The coordinator
repeats the write with that clock (`supersede`) before it answers the client.

A missed version *conflicts* in these cases:

- It is the later one, as above. Of equal timestamps, the higher dot is later.
- It would reappear when the write expires, or when one of the write's tags is invalidated.
- It is a counter or collection, which would merge with the write.
- It is a value, and the write is a delete. If the coordinator had no record of the key, its tombstone does not
  supersede a replica's value. That value would return after the next write, so the replica reports a conflict.

If the write is older than what the key's first owner holds, that owner may be changing the key faster than a round
trip, and a second attempt would lose too. The first owner therefore asks for the original request (`request_for`), and
applies it between its own writes.
"""

from dynacache.common.namespaces.settings import NEVER_MS
from dynacache.common.placement.partitions import fingerprint
from dynacache.common.versioning import kernel
from dynacache.common.versioning.attachments import sliding_ms_of, tags_of, value_start
from dynacache.common.versioning.hybrid_clock import COUNTER_BITS
from dynacache.common.versioning.layout import KIND_AT, decode
from dynacache.common.wire.dates import as_date
from dynacache.common.wire.messages import DELETE, PAYLOAD_FLAGS, SET
from dynacache.common.wire.requests import build
from dynacache.core.coordinator.local.store import LocalStore
from dynacache.core.events import Message
from dynacache.core.versioning.records import packed
from dynacache.core.versioning.records.context import Context, make_context, parse_context
from dynacache.core.versioning.records.horizons import is_horizon, replaces


def find_conflict(local: LocalStore, partition: int, key: bytes, record: bytes, stored: bytes | None) -> bytes | None:
    """Return the context that an arriving write must cover to win against ``stored``, or None if it wins already."""
    if record[KIND_AT] == packed.MANY:
        return None
    store = local.store
    time = packed.time_of(record)
    # Clock skew cannot explain a timestamp above this. Such a version was written afterwards, and wins rightly.
    latest = time + (local.turn.clock.max_skew_ms << COUNTER_BITS)
    if stored is None:  # this replica may remember that it has evicted a newer version
        superseded_before = store.absence.superseded_before(partition, key) or 0
        loses = time < superseded_before <= latest
    elif (stored[KIND_AT] != packed.MANY and _has_seen(record, stored)) or replaces(record, stored):
        loses = False
    else:
        ours = decode(packed.without_value(stored))
        theirs = decode(packed.without_value(record))
        ((dot, write),) = theirs.dots.items()
        missed = {each: version for each, version in ours.dots.items() if not kernel.covers(theirs, each)}
        if kernel.covers(ours, dot) or any(version.time > latest for version in missed.values()):
            return None
        is_older = any((version.time, each) > (time, dot) for each, version in missed.items())
        loses = is_older or any(_outlives(version, write) for version in missed.values())
        if not loses and write.kind == kernel.TOMBSTONE:
            loses = _is_first_version(theirs) and any(version.kind != kernel.TOMBSTONE for version in missed.values())
    # An earlier invalidation that a fast clock has dated would hide the write too.
    is_invalidated = not loses and store.invalidation.without_invalidated(key, record) is not record
    loses_to_marker = is_invalidated and local.turn.clock.last <= latest
    if loses or loses_to_marker:
        return make_context(stored, fingerprint(key))
    return None


def supersede(
    local: LocalStore, key: bytes, stored: bytes, written: bytes, conflict: bytes, time: int
) -> tuple[bytes, bytes] | None:
    """Repeat a write so that it supersedes ``conflict``; return the records to keep and to replicate.

    ``written`` is the record of the previous attempt, ``stored`` is the coordinator's current record, and ``conflict``
    comes from `find_conflict`. Returns None if the write has expired, or a later one has replaced it.
    """
    version = decode(stored).dots.get(packed.live_dot(written))
    if version is None or version.flags & kernel.EXPIRED:
        return None
    conflict_clock = parse_context(conflict, fingerprint(key)).clock
    seen = Context(kernel.join_context(decode(written).context, conflict_clock), b"")
    if version.kind == kernel.TOMBSTONE:
        if conflict_clock and is_overwritten(stored, written):
            # Keep the first timestamp. A later one would also delete what was added after the first attempt.
            time = version.time
        return packed.delete(stored, local.issuer, time, local.turn.now_ms, seen, blind=True)
    return packed.write(
        stored,
        local.issuer,
        time=time,
        expire_ms=version.expire_ms,
        flags=version.flags & ~kernel.STAMPED,
        payload=version.payload,
        now_ms=local.turn.now_ms,
        context=seen,
        history_unknown=True,
    )


def is_overwritten(stored: bytes, written: bytes) -> bool:
    """Return whether the coordinator of a write has made a later one on its key."""
    actor, number = packed.live_dot(written)
    return kernel.covers(decode(stored), (actor, number + 1))


def request_for(rid: int, key: bytes, written: bytes, **fields: int) -> Message:
    """Return the set or delete that made a record."""
    version = decode(written).dots[packed.live_dot(written)]
    if version.kind == kernel.TOMBSTONE:
        return [DELETE, rid, *build(DELETE, key=key, **fields)[2:]]
    flags = version.flags
    payload = version.payload
    if flags & kernel.SLIDING:
        ttl_ms = sliding_ms_of(flags, payload)
    elif version.expire_ms:
        ttl_ms = as_date(version.expire_ms)
    else:
        ttl_ms = NEVER_MS
    value = {
        "payload_flags": flags & (PAYLOAD_FLAGS | kernel.SLIDING),
        "payload": payload[value_start(flags, payload, 0) :],
        "ttl_ms": ttl_ms,
        "tags": list(tags_of(flags, payload)),
    }
    return [SET, rid, *build(SET, key=key, **value, **fields)[2:]]


def _has_seen(record: bytes, stored: bytes) -> bool:
    """Return whether one actor wrote ``stored`` and then ``record``. This common case needs no decoding."""
    actor, number = packed.live_dot(record)
    stored_actor, stored_number = packed.live_dot(stored)
    return actor == stored_actor and number > stored_number


def _is_first_version(state: kernel.State) -> bool:
    """Return whether a write was made without any record of its key."""
    return [count for actor, count in state.context.items() if not is_horizon(actor, count)] == [1]


def _outlives(missed: kernel.Version, write: kernel.Version) -> bool:
    """Return whether readers would see an older version together with a write, or after the write expires."""
    if kernel.TOMBSTONE in (missed.kind, write.kind):
        return False
    leaves_no_trace = (write.expire_ms or write.flags & kernel.TAGGED) and not write.flags & kernel.MAY_BE_OUTLIVED
    return missed.kind != kernel.REGISTER or bool(leaves_no_trace)
