"""Builds the native requests that Redis commands are made of, and reads their replies.

Keys here are qualified with their namespace. `dynacache.common.wire.requests` defines the fields of each request, and
`dynacache.common.wire.replies` those of each reply.
"""

from collections.abc import Callable, Iterable, Sequence
from itertools import chain
from typing import Any, Final, TypeVar

import attrs

from dynacache.common.datatypes.arguments import ITEMS_LIMIT
from dynacache.common.datatypes.listings import MEMBER_OVERHEAD_BYTES, Listing
from dynacache.common.datatypes.operations import OPERATIONS
from dynacache.common.namespaces.settings import NEVER_MS
from dynacache.common.wire.messages import (
    BATCH,
    CALL,
    DELETE,
    FLAG_METADATA,
    FLAG_NO_PAYLOAD,
    FLAG_SIBLINGS,
    GET,
    INCREMENT,
    PAYLOAD_RAW,
    PUBLISH,
    SET,
    TOUCH,
    VALUE,
)
from dynacache.common.wire.metadata import (
    META_COLLECTION,
    META_CONTEXT,
    META_EXPIRE_MS,
    META_PREVIOUS,
    META_SIBLINGS,
    META_SIZE_BYTES,
    META_SLIDING_MS,
    META_TAGS,
    META_VIEW_BYTES,
    attributes_of_siblings,
)
from dynacache.common.wire.replies import Batched
from dynacache.common.wire.rows import unpack
from dynacache.core.events import Message
from dynacache.core.redis.hit_counts import count_once
from dynacache.core.redis.mapping import value_bytes
from dynacache.core.redis.plans import Ask, Cost, Request, Steps, gather
from dynacache.core.redis.replies import SLICE_COUNT, WRONG_TYPE, CommandError
from dynacache.types import WriteCondition

T = TypeVar("T")

NUMBERS: Final = {operation.name: number for number, operation in OPERATIONS.items()}
"""The wire number of each collection operation, by name."""

_NO_RID: Final = 0
"""The session sets the request id when it sends the request."""
_NO_OPERATION_ID: Final = None
_DEFAULT_LEVEL: Final = 0
_DEFAULT_TIMEOUT: Final = 0

_POPPED_BYTES: Final = 112
"""The memory of the Python objects for one popped member and for its part of the reply."""
_POP_BYTES: Final = 3 * 1024 * 1024
"""The working memory of one call that removes members."""


@attrs.frozen
class Entry:
    """The result of reading a key of any type, with its metadata."""

    found: bool
    flags: int = 0
    """The payload flags, which say how the payload is encoded."""
    payload: bytes = b""
    type_code: int = 0
    """The type of a collection, or 0 for a string."""
    version: bytes | None = None
    expire_ms: int = 0
    """The time at which the key expires, or 0 if it has no TTL."""
    tags: list[bytes] | None = None
    size_bytes: int = 0
    """The size of the key and its record on one replica."""
    members: int = 0
    """The number of members of a collection."""
    view_bytes: int = 0
    """The memory of a collection's sorted views on the node that answered."""
    sliding_ms: int = 0
    """The TTL that each read renews, or 0 if the TTL is fixed."""
    siblings: Sequence["Entry"] = ()
    """The other concurrent values, newest first, if they were asked for."""

    def string(self) -> bytes | None:
        """Return the value, or None for a missing key. Raises CommandError for a collection."""
        if self.type_code:
            raise CommandError(WRONG_TYPE)
        return value_bytes(self.flags, self.payload) if self.found else None

    def memory_bytes(self, *, per_member: int, copies: int = 3) -> int:
        """Estimate the memory for ``per_member`` bytes of objects per member, and ``copies`` of their content."""
        content_bytes = max(self.size_bytes - MEMBER_OVERHEAD_BYTES * self.members, 0)
        return per_member * self.members + copies * content_bytes

    def part(self, members: int) -> "Entry":
        """Return the entry that a collection would have with at most so many of its members."""
        if members >= self.members:
            return self
        return attrs.evolve(self, members=members, size_bytes=self.size_bytes * members // self.members)

    def ttl_ms(self, ttl_until: Callable[[int], int]) -> int:
        """Return the ``ttl_ms`` with which a write keeps this entry's expiry, or renews it if it slides."""
        if not self.found:
            return 0
        if self.sliding_ms:
            return self.sliding_ms
        if not self.expire_ms:
            return NEVER_MS
        return ttl_until(self.expire_ms)

    def condition(self) -> tuple[int, bytes | None]:
        """Return the condition and version with which a write is applied only if the key has not changed."""
        if self.found:
            return WriteCondition.IF_VERSION.value, self.version
        return WriteCondition.IF_ABSENT.value, None


# Replies


def result(reply: Message) -> Any:
    """Return the result in a DONE, NUMBER or RESULT reply. A `Listing` becomes a list."""
    _kind, _rid, value = reply[:3]
    if type(value) is Listing:
        return list(chain.from_iterable(value.take_parts()))
    return value


def _packed_result(reply: Message) -> Any:
    _kind, _rid, value = reply[:3]
    return value


def previous_value(reply: Message) -> bytes | None:
    """Return the value that a write with ``FLAG_PREVIOUS`` replaced, or None if the key was missing."""
    previous = _metadata(reply).get(META_PREVIOUS)
    if previous is None:
        return None
    payload_flags, payload = previous
    return value_bytes(payload_flags, payload)


def written_version(reply: Message) -> bytes | None:
    """Return the version that a write with ``FLAG_METADATA`` created, or None if it was not applied."""
    is_applied = result(reply)
    return _metadata(reply)[META_CONTEXT] if is_applied else None


def _metadata(reply: Message) -> dict[str, Any]:
    """Return the optional metadata of a DONE or MISS reply."""
    if len(reply) < 4:
        return {}
    _kind, _rid, _outcome, metadata = reply[:4]
    return metadata or {}


def _value(reply: Message) -> bytes | None:
    kind = reply[0]
    if kind != VALUE:
        return None
    _kind, _rid, payload_flags, payload = reply[:4]
    return value_bytes(payload_flags, payload)


def _entry(reply: Message) -> Entry:
    kind = reply[0]
    if kind != VALUE:
        return Entry(found=False, version=_metadata(reply).get(META_CONTEXT))
    _kind, _rid, payload_flags, payload, metadata = reply[:5]
    type_code, members = metadata.get(META_COLLECTION) or (0, 0)
    return Entry(
        found=True,
        flags=payload_flags,
        payload=payload,
        type_code=type_code,
        version=metadata[META_CONTEXT],
        expire_ms=metadata[META_EXPIRE_MS],
        tags=metadata.get(META_TAGS),
        size_bytes=metadata[META_SIZE_BYTES],
        members=members,
        view_bytes=metadata.get(META_VIEW_BYTES, 0),
        sliding_ms=metadata.get(META_SLIDING_MS, 0),
        siblings=_siblings(metadata) if META_SIBLINGS in metadata else (),
    )


def _siblings(metadata: dict[str, Any]) -> list[Entry]:
    pairs = zip(metadata[META_SIBLINGS], attributes_of_siblings(metadata), strict=True)
    return [
        Entry(True, flags, payload, expire_ms=own.expire_ms, tags=list(own.tags) or None, sliding_ms=own.sliding_ms)
        for (flags, payload, _), own in pairs
    ]


def only(results: list[T]) -> T:
    """Return the result of a call that named one member."""
    return results[0]


def joined(results: Iterable[Iterable[T]]) -> list[T]:
    """Concatenate the results of the parts of a call."""
    return list(chain.from_iterable(results))


# Requests


def put(
    key: bytes,
    payload: bytes,
    *,
    ttl_ms: int = 0,
    condition: int = 0,
    version: bytes | None = None,
    flags: int = 0,
    payload_flags: int = PAYLOAD_RAW,
    tags: list[bytes] | None = None,
) -> Request:
    """Return a SET request. A ``ttl_ms`` of 0 means the namespace's default TTL."""
    return [
        SET,
        _NO_RID,
        key,
        payload_flags,
        payload,
        _DEFAULT_LEVEL,
        _DEFAULT_TIMEOUT,
        ttl_ms,
        flags,
        int(condition),
        version,
        _NO_OPERATION_ID,
        tags,
    ]


def delete(key: bytes, *, condition: int = 0, version: bytes | None = None, flags: int = 0) -> Request:
    """Return a DELETE request."""
    return [DELETE, _NO_RID, key, _DEFAULT_LEVEL, _DEFAULT_TIMEOUT, flags, int(condition), version, _NO_OPERATION_ID]


def touch(key: bytes, ttl_ms: int) -> Request:
    """Return a request that sets a key's TTL, or deletes the key if ``ttl_ms`` is 0."""
    if not ttl_ms:
        return delete(key)
    return [TOUCH, _NO_RID, key, ttl_ms, _DEFAULT_LEVEL, _DEFAULT_TIMEOUT]


def increment(key: bytes, delta: float) -> Request:
    """Return an INCREMENT request. Only a new key gets the namespace's default TTL."""
    default_ttl_ms = 0
    no_session_mark = None
    ttl_on_create = True
    options = [_DEFAULT_LEVEL, _DEFAULT_TIMEOUT, default_ttl_ms, _NO_OPERATION_ID, no_session_mark, ttl_on_create]
    return [INCREMENT, _NO_RID, key, delta, *options]


def publish(channel: bytes, message: bytes) -> Request:
    """Return a PUBLISH request."""
    return [PUBLISH, _NO_RID, channel, PAYLOAD_RAW, message]


def call_of(key: bytes, name: str, arguments: list[Any], ttl_ms: int = 0, tags: list[bytes] | None = None) -> Request:
    """Return a CALL request for an operation of `dynacache.common.datatypes.operations`."""
    return [CALL, _NO_RID, key, NUMBERS[name], arguments, _DEFAULT_LEVEL, _DEFAULT_TIMEOUT, ttl_ms, tags]


def check(name: str, arguments: list[Any]) -> None:
    """Raise InvalidRequest if an operation would be refused for its arguments."""
    OPERATIONS[NUMBERS[name]].check(arguments)


# Rounds of requests


def send(request: Request) -> Ask:
    """Send one request and return its `result`."""
    return Ask([request], result)


def atomic(asks: Sequence[Ask]) -> Ask:
    """Combine Asks on one partition into a batch. Return their results, or None if a condition does not hold."""
    together = gather(asks)
    count_once(together, counted=None)

    def finish(reply: Message) -> Any:
        batched = unpack(Batched, reply)
        if batched.refused is not None:
            return None
        return together.finish(*[(kind, _NO_RID, *fields) for kind, *fields in batched.answers])

    return Ask([[BATCH, _NO_RID, [[kind, *fields] for kind, _rid, *fields in together.requests]]], finish)


def barrier() -> Ask:
    """Send nothing. A handler yields this to become a generator, which starts after earlier commands are answered."""
    return Ask([], lambda: None)


def get(key: bytes) -> Ask:
    """Read a string, or None if the key is missing."""
    return Ask([[GET, _NO_RID, key]], _value)


def fetch(key: bytes, *, with_value: bool = False, level: int = _DEFAULT_LEVEL) -> Ask:
    """Read a key of any type as an `Entry`."""
    flags = FLAG_METADATA if with_value else FLAG_METADATA | FLAG_NO_PAYLOAD
    return Ask([[GET, _NO_RID, key, int(level), _DEFAULT_TIMEOUT, flags]], _entry)


def fetch_with_siblings(key: bytes) -> Ask:
    """Read a key of any type as an `Entry`, with all its concurrent values."""
    return Ask([[GET, _NO_RID, key, _DEFAULT_LEVEL, _DEFAULT_TIMEOUT, FLAG_METADATA | FLAG_SIBLINGS]], _entry)


def call(key: bytes, name: str, *arguments: object) -> Ask:
    """Run an operation of `dynacache.common.datatypes.operations`."""
    return Ask([[CALL, _NO_RID, key, NUMBERS[name], list(arguments), _DEFAULT_LEVEL, _DEFAULT_TIMEOUT]], result)


def listing(key: bytes, name: str, *arguments: object) -> Ask:
    """Run an operation that returns a list of any length. A long list stays packed, as a `Listing`."""
    return Ask([[CALL, _NO_RID, key, NUMBERS[name], list(arguments), _DEFAULT_LEVEL, _DEFAULT_TIMEOUT]], _packed_result)


def scored_members(key: bytes) -> Ask:
    """Read a sorted set's members with their scores in any order, as a `listing`."""
    return listing(key, "sorted_set.entries")


def pop(key: bytes, name: str, count: int) -> Ask | Steps[list[Any]]:
    """Pop any number of members. A count above the limit of one call takes several rounds."""
    if count <= ITEMS_LIMIT:
        return call(key, name, count)
    return _pop_many(key, name, count)


def _pop_many(key: bytes, name: str, count: int) -> Steps[list[Any]]:
    entry: Entry = yield fetch(key)
    yield _pop_cost(entry, count)
    popped: list[Any] = []
    for remaining in range(count, 0, -SLICE_COUNT):
        try:
            part = yield call(key, name, min(remaining, SLICE_COUNT))
        except CommandError:
            if not popped:
                raise
            break  # the members that have been removed must reach the client
        popped += part
        if len(part) < SLICE_COUNT:
            break
    return popped


def _pop_cost(entry: Entry, count: int) -> Cost:
    fraction = min(1, count / max(entry.members, 1))
    built_bytes = int(fraction * entry.memory_bytes(per_member=_POPPED_BYTES))
    if entry.members:
        built_bytes += _POP_BYTES
    return Cost(size_bytes=entry.size_bytes, built_bytes=built_bytes)
