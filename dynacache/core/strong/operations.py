"""What clients can do with a register: the operations on a key, and those on a lock."""

import struct
from collections.abc import Callable
from hashlib import blake2b
from typing import Any, Final

import attrs
import msgpack

from dynacache.common.datatypes.register import number_of
from dynacache.common.namespaces.settings import NamespaceSettings
from dynacache.common.placement.partitions import fingerprint
from dynacache.common.versioning.marks import make_mark
from dynacache.common.wire.dates import as_duration
from dynacache.common.wire.limits import STRONG_VALUE_LIMIT_BYTES, strong_value_too_large
from dynacache.common.wire.messages import (
    DELETE,
    DONE,
    FLAG_APPEND,
    FLAG_KEEP_TTL,
    FLAG_METADATA,
    FLAG_NO_PAYLOAD,
    FLAG_PREVIOUS,
    FLAG_RECEIPT,
    FLAG_RETRY,
    FLAG_UNCOUNTED,
    GET,
    INCREMENT,
    MISS,
    NUMBER,
    PAYLOAD_MSGPACK,
    PAYLOAD_RAW,
    SET,
    TOUCH,
    VALUE,
)
from dynacache.common.wire.metadata import (
    META_CONTEXT,
    META_CREATED_MS,
    META_EXPIRE_MS,
    META_NODE_TIME_MS,
    META_PREVIOUS,
    META_RECEIPT,
    META_SESSION_MARK,
    META_SIZE_BYTES,
    META_UPDATED_MS,
)
from dynacache.common.wire.positions import MISS_REASON_AT
from dynacache.common.wire.requests import ACCUMULATING, STRONG_WRITES
from dynacache.core.coordinator.read.ranges import part_reply
from dynacache.core.coordinator.request.parse import Request
from dynacache.core.datatypes.sums import bounded, check_increment
from dynacache.core.datatypes.text import joined
from dynacache.core.events import ConnectionId, Message
from dynacache.core.runtime.misses import MISSED_IN_TRANSACTION
from dynacache.core.strong.group import Group
from dynacache.core.strong.proposer import Operation
from dynacache.core.strong.state import State
from dynacache.errors import DynacacheError, InvalidContext, OutOfMemory, Unconfirmed, WrongType
from dynacache.types import Level, MissReason, WriteCondition

_VALUES_SHARE: Final = 0.9
"""Values may fill this much of the memory limit. The rest is kept for locks."""
_VERSION: Final = struct.Struct(">cQQ")
_VERSION_FORM: Final = b"S"
_OUTCOME: Final = struct.Struct(">?Q")
"""Whether a write was applied, and the version after it."""


def check_request(request: Request) -> None:
    """Raise ``RequestError`` for what no state of the key could make valid."""
    _check_size(request.key, len(request.payload))
    if request.delta:
        check_increment(request.delta)
    context = request.context
    if context is not None and (len(context) != _VERSION.size or context[:-8] != _version(request.key, 0)[:-8]):
        raise InvalidContext("the version is malformed or belongs to another key")


def _check_size(key: bytes, size_bytes: int) -> None:
    if size_bytes > STRONG_VALUE_LIMIT_BYTES:
        raise strong_value_too_large(size_bytes, key)


def _version(key: bytes, version: int) -> bytes:
    return _VERSION.pack(_VERSION_FORM, fingerprint(key), version)


@attrs.define(eq=False)
class _Answered(Operation):
    """An operation whose result is the reply to a client."""

    group: Group
    connection: ConnectionId
    rid: int

    def finish(self, result: Message | DynacacheError) -> None:
        if isinstance(result, DynacacheError):
            self.group.turn.fail(self.connection, self.rid, result)
            return
        self.group.turn.effects.send(self.connection, result)
        if self.is_read:
            self.count(result)

    def count(self, reply: Message) -> None:
        """Record a read's hit or miss."""

    def _require_room(self, share: float) -> None:
        if self.group.usage >= share:
            raise OutOfMemory(
                "strong namespaces are full, and nothing in them is evicted; delete keys, or raise --memory or"
                " memory.strong_share"
            )


@attrs.define(eq=False)
class KeyOperation(_Answered):
    """A get, set, delete, touch or increment."""

    request: Request
    namespace: NamespaceSettings
    repeated_version: int = 0
    """The version that an earlier attempt left, which the reply names instead of the current one."""
    is_in_transaction: bool = False

    def apply(self, state: State) -> Message:
        """Apply the request, unless its operation id shows that it has been."""
        request = self.request
        if request.operation == GET:
            return self._get(state)
        previous = [state.flags, state.payload] if request.flags & FLAG_PREVIOUS and state.found else None
        result = self._write(state) if request.operation_id is None else self._write_once(state, request.operation_id)
        reply = (DONE if type(result) is bool else NUMBER, self.rid, result)
        if not request.flags and request.seen is None:
            return reply
        metadata = self._metadata(state)
        if request.flags & FLAG_PREVIOUS:
            metadata[META_PREVIOUS] = previous
        return (*reply, metadata)

    def count(self, reply: Message) -> None:
        """Record a read's hit or miss."""
        if self.request.flags & FLAG_UNCOUNTED:
            return
        turn = self.group.turn
        if reply[0] == MISS:
            answers = {turn.node_id: MISSED_IN_TRANSACTION} if self.is_in_transaction else {}
            turn.count_miss(self.request.key, Level.STRONG, reply[MISS_REASON_AT], answers)
        else:
            turn.count_hit(self.request.key)

    def _get(self, state: State) -> Message:
        request = self.request
        flags = state.flags
        payload = state.payload
        reply: Message
        if not state.found:
            gone = MissReason.EXPIRED if state.expire_ms else MissReason.DELETED
            reply = (MISS, self.rid, gone if state.version else MissReason.NEVER_OR_LONG_AGO)
        elif request.wants_part:
            reply = part_reply(request, flags, payload)
        else:
            reply = (VALUE, self.rid, flags, b"" if request.flags & FLAG_NO_PAYLOAD else payload)
        return (*reply, self._metadata(state)) if request.flags or request.seen is not None else reply

    def _write_once(self, state: State, operation_id: bytes) -> bool | int | float:
        request = self.request
        now_ms = self.group.turn.now_ms
        digest = blake2b(operation_id, digest_size=10).digest()
        horizon_ms = now_ms - self.group.lifetime_ms
        outcome = state.recall(digest)
        if outcome is not None:
            return self._repeat(state, outcome)
        is_retry = bool(request.flags & FLAG_RETRY)
        if is_retry and not state.may_retry(horizon_ms):
            raise Unconfirmed("the first attempt may have been applied; the key has changed too often since to tell")
        result = self._write(state)
        outcome = _OUTCOME.pack(result, state.version) if type(result) is bool else msgpack.packb(result)
        state.remember(digest, outcome, is_retry, now_ms, horizon_ms)
        return result

    def _repeat(self, state: State, outcome: bytes) -> bool | int | float:
        """Return the result of a write that has been applied."""
        request = self.request
        if request.flags & FLAG_PREVIOUS:
            raise Unconfirmed("the first attempt was applied, but the value that it replaced is no longer known")
        if request.operation not in ACCUMULATING and not request.flags & FLAG_APPEND:
            is_applied, version = _OUTCOME.unpack(outcome)
            self.repeated_version = version
            return bool(is_applied)
        unpacker = msgpack.Unpacker()
        unpacker.feed(outcome)
        number: int | float = unpacker.unpack()
        return number

    def _write(self, state: State) -> bool | int | float:
        request = self.request
        now_ms = self.group.turn.now_ms
        self.repeated_version = 0
        if (request.condition or request.context is not None) and not self._holds(state):
            return False
        ttl_ms = self.namespace.lifetime_ms(as_duration(request.ttl_ms, now_ms))
        expire_ms = now_ms + ttl_ms if ttl_ms else 0
        return _WRITES[request.operation](self, state, expire_ms)

    def _set(self, state: State, expire_ms: int) -> bool | int:
        if self.request.flags & FLAG_APPEND:
            return self._append(state, expire_ms)
        if self.request.flags & FLAG_KEEP_TTL and state.found:
            expire_ms = self.namespace.kept_expiry_ms(state.expire_ms, self.group.turn.now_ms)
        self._store(state, self.request.payload_flags, self.request.payload, expire_ms)
        return True

    def _delete(self, state: State, expire_ms: int) -> bool:
        if found := state.found:
            state.delete()
        return found

    def _touch(self, state: State, expire_ms: int) -> bool:
        if found := state.found:
            state.touch(expire_ms)
        return found

    def _holds(self, state: State) -> bool:
        request = self.request
        if request.context is not None:
            return state.found and request.context == _version(request.key, state.version)
        return state.found == (request.condition == WriteCondition.IF_PRESENT)

    def _append(self, state: State, expire_ms: int) -> int:
        request = self.request
        found = state.found
        length, payload = joined(state.flags, state.payload, request.payload_flags, request.payload, is_first=not found)
        _check_size(request.key, len(payload))
        flags, expire_ms = (state.flags, state.expire_ms) if found else (request.payload_flags, expire_ms)
        self._store(state, flags, payload, expire_ms)
        return length

    def _increment(self, state: State, expire_ms: int) -> int | float:
        request = self.request
        namespace = self.namespace
        number = number_of(state.flags, state.payload) if state.found else 0
        if number is None:
            raise WrongType("cannot increment: the value is not a number")
        total = bounded(number + request.delta)
        if state.found and (request.ttl_on_create or not (request.ttl_ms or namespace.default_ttl_ms)):
            expire_ms = namespace.kept_expiry_ms(state.expire_ms, self.group.turn.now_ms)
        self._store(state, PAYLOAD_MSGPACK, msgpack.packb(total), expire_ms)
        return total

    def _store(self, state: State, flags: int, payload: bytes, expire_ms: int) -> None:
        """When memory is full, a value can still be replaced by one no larger, and a counter can still count."""
        if not state.found or (len(payload) > len(state.payload) and self.request.operation == SET):
            self._require_room(_VALUES_SHARE)
        state.write(flags, payload, expire_ms, self.group.turn.now_ms)

    def _metadata(self, state: State) -> dict[str, Any]:
        request = self.request
        group = self.group
        metadata: dict[str, Any] = {}
        if request.flags & FLAG_METADATA and self.repeated_version:
            metadata[META_CONTEXT] = _version(request.key, self.repeated_version)
        elif request.flags & FLAG_METADATA and state.found:
            metadata = {
                META_CONTEXT: _version(request.key, state.version),
                META_UPDATED_MS: state.version // 1000,
                META_CREATED_MS: state.created_ms,
                META_EXPIRE_MS: state.expire_ms,
                META_NODE_TIME_MS: group.turn.now_ms,
                META_SIZE_BYTES: len(request.key) + len(state.payload),
            }
        if request.flags & FLAG_RECEIPT and group.configuration is not None:
            asked = [each.node_id for each in group.connections(group.configuration).values()]
            metadata[META_RECEIPT] = {"coordinator": group.cluster.node_id, "level": Level.STRONG, "asked": asked}
            if self.is_read:
                metadata[META_RECEIPT]["answered"] = [each.node_id for each in group.quorum]
        if request.seen is not None:
            metadata[META_SESSION_MARK] = make_mark(group.turn.clock.last)
        return metadata


_WRITES: Final[dict[int, Callable[[KeyOperation, State, int], bool | int | float]]] = {
    SET: KeyOperation._set,
    DELETE: KeyOperation._delete,
    TOUCH: KeyOperation._touch,
    INCREMENT: KeyOperation._increment,
}
assert _WRITES.keys() == STRONG_WRITES


@attrs.define(eq=False)
class LockOperation(_Answered):
    """Acquires, renews or releases a lock. The register holds the owner, and its version is the fencing token."""

    owner: bytes
    lease_ms: int
    """0 releases the lock."""
    is_renewal: bool
    only_asks: bool = False
    """It changes nothing, and is answered with the fencing token of any holder."""

    def apply(self, state: State) -> Message:
        """Answer with the fencing token, or with 0 if the caller does not hold the lock."""
        now_ms = self.group.turn.now_ms
        if self.only_asks:
            return NUMBER, self.rid, state.version if state.found else 0
        if state.found and state.payload == self.owner:
            if self.lease_ms:
                state.touch(max(state.expire_ms, now_ms + self.lease_ms))
            else:
                state.delete()
        elif state.found or self.is_renewal or not self.lease_ms:
            return NUMBER, self.rid, 0
        else:
            self._require_room(1.0)
            state.write(PAYLOAD_RAW, self.owner, now_ms + self.lease_ms, now_ms)
        return NUMBER, self.rid, state.version
