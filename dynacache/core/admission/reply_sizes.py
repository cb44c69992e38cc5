"""Estimates the buffer memory that client requests need, before they are served.

A read is as large as the local record, or as the part of it that a call returns (``member_sizes``). Where that says
little (the key is on other nodes, or members are chosen by score) the caller's guess is used. Nothing is changed or
validated here: a malformed request costs an error message.
"""

from collections.abc import Callable
from typing import Any, Final

import attrs

from dynacache.common.datatypes.arguments import ITEMS_LIMIT
from dynacache.common.datatypes.operations import BITMAP, OPERATIONS, Reply
from dynacache.common.placement.partitions import key_hash, partition_of_key
from dynacache.common.wire.messages import (
    BATCH,
    BATCH_LIMIT_BYTES,
    CALL,
    FLAG_APPEND,
    FLAG_LENGTH,
    FLAG_METADATA,
    FLAG_NO_PAYLOAD,
    FLAG_PREVIOUS,
    GET,
    HIT_LIMIT_BYTES,
    REPORT,
    SET,
    TRANSACT,
    VALUE_LIMIT_BYTES,
)
from dynacache.common.wire.requests import (
    CHANGING_ONLY_TTL,
    FLAGS_AT,
    IN_BATCH,
    KEY_AT,
    REQUESTS,
    ReplySize,
    only_reads,
    position,
)
from dynacache.core.admission.member_sizes import FRAMING_BYTES, reply_bytes
from dynacache.core.coordinator.request.locality import is_elsewhere
from dynacache.core.events import Message
from dynacache.core.metadata.namespaces import Namespaces
from dynacache.core.runtime.cluster_view import ClusterView
from dynacache.core.runtime.costs import CALL_MEMBER_WRITE_BYTES, NEW_VALUE_COPIES, REPLACED_VALUE_COPIES, VALUE_COPIES
from dynacache.core.storage.engine import Engine
from dynacache.errors import DynacacheError
from dynacache.types import Level

MESSAGE_BYTES: Final = 160
"""Memory of a decoded message without its payload."""

Estimate = tuple[list[int], list[int], int]
"""The bytes of each request, the positions of those that were guessed, and the bytes that are writes."""

_LISTED: Final = frozenset(
    number
    for number, each in OPERATIONS.items()
    if each.reply in (Reply.WHOLE, Reply.RANGE) and each.type_code != BITMAP
)
_RETURN_MEMBERS: Final = frozenset(number for number, each in OPERATIONS.items() if each.reply is not Reply.SMALL)
_PROGRAM_KEYS: Final = 4
_PLAIN_BYTES: Final = 4 * 1024
_REPORT_BYTES: Final = 16 * 1024
"""Small enough that a probe never waits behind large reads."""
_CARRYING: Final = frozenset(kind for kind, row in REQUESTS.items() if row.carries_data)
_GET_FLAGS: Final = FLAGS_AT[GET]
_PLAIN_FLAGS: Final = (0, FLAG_METADATA)
_SET_FLAGS: Final = FLAGS_AT[SET]
_SET_PAYLOAD: Final = position(SET, "payload")
_SET_CONDITION: Final = position(SET, "condition")
_SET_LEVEL: Final = position(SET, "level")
_PLAIN_LEVELS: Final = (Level.ONE, Level.QUORUM)
_SET_OPTIONS: Final = [position(SET, name) for name in ("flags", "context", "tags", "fill", "lease")]
_MALFORMED: Final = (DynacacheError, LookupError, TypeError, ValueError, AttributeError)
_CALL_AT: Final = position(CALL, "call")
_REQUESTS_AT: Final = position(BATCH, "requests")
_KEYS_AT: Final = position(TRANSACT, "keys")
"""GET_HITS has its keys at the same position."""


@attrs.define(eq=False)
class ReplySizes:
    """Estimates from one node's store."""

    cluster: ClusterView
    store: Engine
    namespaces: Namespaces
    value_limit_bytes: int = VALUE_LIMIT_BYTES
    has_further_copies: bool = False
    """Whether TLS or a snapshot may hold copies of large values beside those of a write."""
    default_write_level: int = Level.QUORUM

    def estimate(self, messages: list[Message], room_bytes: int, guess_bytes: int, request_bytes: int) -> Estimate:
        """Estimate the leading messages that fit ``room_bytes``, at least one. ``request_bytes`` is their mean size."""
        peek = self.store.peek
        shift = self.cluster.partition_shift
        sizes: list[int] = []
        guessed: list[int] = []
        written = largest = 0  # a later read may return the largest value that these messages write
        for message in messages:
            kind = message[0]
            size = 0
            try:
                is_plain_get = kind == GET and (len(message) <= _GET_FLAGS or message[_GET_FLAGS] in _PLAIN_FLAGS)
                if is_plain_get and is_elsewhere(self.cluster, self.namespaces, message):
                    guessed.append(len(sizes))
                    size = guess_bytes
                elif is_plain_get and (key := message[KEY_AT])[0] and (record := peek(key_hash(key) >> shift, key)):
                    size = len(record)
                elif kind == SET and (
                    len(message) <= _SET_FLAGS or not message[_SET_FLAGS] or message[_SET_FLAGS] == FLAG_METADATA
                ):
                    size = len(message[_SET_PAYLOAD])
                    written += size
                    largest = size if size > largest else largest  # noqa: FURB136 - hot path
                    if len(message) > _SET_CONDITION and message[_SET_CONDITION]:  # it keeps a copy while it reads
                        size += self._rewritten_bytes(message[KEY_AT])
                elif kind in _SIZERS:
                    reply = _SIZERS[kind](self, message, guess_bytes)
                    if reply is None:
                        guessed.append(len(sizes))
                    size = guess_bytes if reply is None else reply
                    if kind in _CARRYING:
                        size += request_bytes
                        written += request_bytes
                    if kind in CHANGING_ONLY_TTL or (kind == SET and message[_SET_FLAGS] & FLAG_APPEND):
                        rewritten = self._rewritten_bytes(message[KEY_AT])
                        size += rewritten
                        written += rewritten
            except _MALFORMED:
                pass
            size = (largest if largest > size and kind == GET else size) + MESSAGE_BYTES
            room_bytes -= size
            if room_bytes < 0 and sizes:
                break
            sizes.append(size)
        return sizes, guessed, written

    def is_elsewhere(self, message: Message) -> bool:
        """Return whether an unchecked request will be forwarded, so that its size can only be guessed."""
        return is_elsewhere(self.cluster, self.namespaces, message)

    def stored_bytes(self, key: Any) -> int:
        """Return the size of the local record of an unchecked key from a peer, or 0."""
        try:
            return len(self.store.peek(partition_of_key(key, self.cluster.partition_shift), key) or b"")
        except _MALFORMED:
            return 0

    def called_bytes(self, message: Message, least_bytes: int) -> int:
        """Return the size of the reply to an unchecked CALL from a peer if it is known to be large, or else 0."""
        try:
            size_bytes = self._members_bytes(message, least_bytes) or 0
        except _MALFORMED:
            return 0
        return size_bytes if size_bytes > least_bytes else 0

    def working_bytes(self, messages: list[Message], sizes: list[int]) -> int:
        """Return the most memory that these requests take while they are served, given their `estimate`."""
        kept_bytes = most_bytes = 0
        for message, size in zip(messages, sizes, strict=False):
            if size > _PLAIN_BYTES and _is_listing(message):
                continue  # a listing reserves memory as it grows
            if size > self.value_limit_bytes and self._is_too_large(message):
                continue
            kept_bytes += size
            if size > _PLAIN_BYTES:
                most_bytes = max(most_bytes, self._copies_bytes(message, size) - size + _changes_bytes(message, size))
        return kept_bytes + most_bytes

    def _copies_bytes(self, message: Message, size: int) -> int:
        """Return the room for all copies of the value of an unchecked request."""
        if message[0] != SET or _field(message, _SET_CONDITION):  # a condition's size includes the old value
            return VALUE_COPIES * size
        try:
            old = self._record(message[KEY_AT])
            level = _field(message, _SET_LEVEL) or self.namespaces.of(message[KEY_AT]).write_level
        except _MALFORMED:
            return VALUE_COPIES * size
        has_options = any(_field(message, at) for at in _SET_OPTIONS)
        if old == b"" and not has_options and not self.has_further_copies:
            return int(NEW_VALUE_COPIES * size)
        reads_first = has_options or (level or self.default_write_level) not in _PLAIN_LEVELS
        if reads_first and type(old) is bytes:
            return VALUE_COPIES * size + REPLACED_VALUE_COPIES * len(old)
        return VALUE_COPIES * size

    def _is_too_large(self, message: Message) -> bool:
        """Nothing is evicted for a value that will be refused."""
        payload = message[_SET_PAYLOAD] if message[0] == SET and len(message) > _SET_PAYLOAD else None
        return type(payload) is bytes and len(payload) > self.value_limit_bytes

    def _value_bytes(self, message: Message, guess_bytes: int) -> int | None:
        is_short = len(message) > _GET_FLAGS and (message[_GET_FLAGS] or 0) & (FLAG_NO_PAYLOAD | FLAG_LENGTH)
        return 0 if is_short else self._record_bytes(message[KEY_AT])

    def _previous_bytes(self, message: Message, guess_bytes: int) -> int | None:
        at = FLAGS_AT[message[0]]
        return self._record_bytes(message[KEY_AT]) if len(message) > at and message[at] & FLAG_PREVIOUS else 0

    def _members_bytes(self, message: Message, guess_bytes: int) -> int | None:
        if message[_CALL_AT] not in _RETURN_MEMBERS:
            return 0
        record = self._record(message[KEY_AT])
        if not record:
            return None if record is None else 0
        return reply_bytes(record, OPERATIONS[message[_CALL_AT]], message[_CALL_AT + 1], guess_bytes)

    def _batch_bytes(self, message: Message, guess_bytes: int) -> int | None:
        total = 0
        for item in message[_REQUESTS_AT]:
            if item[0] in _SIZERS and item[0] in IN_BATCH:
                size = _SIZERS[item[0]](self, (item[0], 0, *item[1:]), guess_bytes)
                if size is None:
                    return None
                total += size
        return min(total, BATCH_LIMIT_BYTES)

    def _program_bytes(self, message: Message, guess_bytes: int) -> int | None:
        """What a program returns is unknown, but it copies the large values of its first keys."""
        size = max(map(self._rewritten_bytes, message[_KEYS_AT][:_PROGRAM_KEYS]))
        return size if size > guess_bytes else None

    def _rewritten_bytes(self, key: bytes) -> int:
        """A write that keeps a plain value copies it more often than a set. Collections share their pages."""
        record = self._record(key)
        return 7 * len(record) // 4 if type(record) is bytes and len(record) > _PLAIN_BYTES else 0

    def _record_bytes(self, key: bytes) -> int | None:
        record = self._record(key)
        return None if record is None else len(record)

    def _record(self, key: bytes) -> bytes | None:
        """Return the local record, which is empty for a miss, or None if other nodes will be asked."""
        key = self.namespaces.placed(key)
        partition = partition_of_key(key, self.cluster.partition_shift)
        if not self.cluster.routes.placement.has(partition):
            return b""
        record = self.store.peek(partition, key)
        if record is not None:
            return record
        route = self.cluster.routes.route(partition)
        is_missing = route.complete and (route.is_alone or self.store.absence.missing(partition, key) is None)
        return b"" if is_missing else None


def _field(message: Message, at: int) -> object:
    return message[at] if at < len(message) else None


def _is_listing(message: Message) -> bool:
    return message[0] == CALL and only_reads(message) and message[_CALL_AT] in _LISTED


def _changes_bytes(message: Message, size_bytes: int) -> int:
    """Return the memory for the changes that an unchecked call makes to members."""
    try:
        if message[0] != CALL or not (operation := OPERATIONS[message[_CALL_AT]]).writes:
            return 0
        first = message[_CALL_AT + 1][0]
        if operation.reply is Reply.COUNTED:  # what is popped is also in the pages that it leaves
            return CALL_MEMBER_WRITE_BYTES * min(int(first), ITEMS_LIMIT, size_bytes // FRAMING_BYTES) + 2 * size_bytes
        return CALL_MEMBER_WRITE_BYTES * min(len(first), ITEMS_LIMIT) if type(first) is list else 0
    except (LookupError, TypeError, ValueError, ArithmeticError):
        return 0


_Sizer = Callable[[ReplySizes, Message, int], int | None]
"""Returns the size of the reply to a message, or None if it must be guessed."""
_BY_REPLY: Final[dict[ReplySize, _Sizer]] = {
    ReplySize.SMALL: lambda *_: 0,
    ReplySize.VALUE: ReplySizes._value_bytes,
    ReplySize.PREVIOUS: ReplySizes._previous_bytes,
    ReplySize.MEMBERS: ReplySizes._members_bytes,
    ReplySize.HITS: lambda _, message, __: HIT_LIMIT_BYTES * len(message[_KEYS_AT]),
    ReplySize.UNKNOWN: lambda *_: None,
}
_SIZERS: Final = {
    kind: _BY_REPLY[row.reply]
    for kind, row in REQUESTS.items()
    if row.carries_data or row.changes_only_ttl or row.reply is not ReplySize.SMALL
}
_SIZERS[REPORT] = lambda *_: _REPORT_BYTES
_SIZERS[TRANSACT] = ReplySizes._program_bytes
_SIZERS[BATCH] = ReplySizes._batch_bytes
