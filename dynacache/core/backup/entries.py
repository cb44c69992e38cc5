"""An entry: the content of one key as readers see it, with TTL and tags but without vector clocks.

Backups store entries and ``RESTORE`` carries them. Nothing in an entry belongs to a cluster, so it can be written to
any. Increments are summed up, so an entry that is restored twice does not count twice.
"""

from collections.abc import Callable, Sequence
from typing import Any, Final, NamedTuple

import msgpack

from dynacache.common.datatypes import arguments
from dynacache.common.datatypes.arguments import refusal
from dynacache.common.datatypes.bit_chunks import CHUNK_BITS, OFFSET_LIMIT, check_chunk
from dynacache.common.datatypes.hyperloglog_registers import BLOCK_REGISTERS, REGISTERS, check_block
from dynacache.common.datatypes.operations import BITMAP, HASH, HYPERLOGLOG, LIST, SET, SORTED_SET
from dynacache.common.versioning.attachments import ANY_TAG, SLIDING_BYTES, pack_tags
from dynacache.common.versioning.encoding import pack
from dynacache.common.versioning.kernel import COMPRESSED, RAW
from dynacache.core.versioning.collections.cells import CELL_BYTES, TIME_LIMIT
from dynacache.errors import InvalidRequest

PLAIN: Final = 0
"""The type of an entry that is not a collection."""
ENTRY_LIMIT_BYTES: Final = 32 * 1024 * 1024
"""Siblings and merged collections can exceed the limit of a value, 16 MiB."""
MEMBERS_LIMIT: Final = ENTRY_LIMIT_BYTES // CELL_BYTES
VALUES_LIMIT: Final = 64
"""Concurrent values of one key."""

Member = Sequence[Any]
"""Name and value, both bytes, followed by the member's tags if they differ from the collection's."""

_FLAGS = arguments.flags(RAW | COMPRESSED)
_TIMESTAMP = arguments.integer(0, TIME_LIMIT - 1)
_MILLISECONDS = arguments.integer(0, 256**SLIDING_BYTES - 1)
_UNREADABLE = (ValueError, TypeError, RecursionError, msgpack.UnpackException)


class Value(NamedTuple):
    """A plain value. A collection has one without a payload, for its TTL and tags."""

    flags: int = 0
    payload: bytes = b""
    expire_ms: int = 0
    """Unix time; 0 for never."""
    sliding_ms: int = 0
    tags: Sequence[bytes] = ()

    def has_expired(self, now_ms: int) -> bool:
        """Return whether its TTL has passed."""
        return 0 < self.expire_ms <= now_ms


class Entry(NamedTuple):
    """The content of one key."""

    type_code: int
    written: int
    """The hybrid timestamp of the last write."""
    values: Sequence[Value]
    """The value that a read returns unless it has expired, then its siblings."""
    members: Sequence[Member] = ()

    def packed(self) -> bytes:
        """Return the form that is stored and sent."""
        return pack(self)

    def tags(self) -> tuple[bytes, ...]:
        """Return the tags of all values and members."""
        lists = [value.tags for value in self.values] + [member[2] for member in self.members if len(member) > 2]
        return tuple(sorted({tag for tags in lists for tag in tags}))


def unpack_entry(packed: bytes) -> Entry:
    """Parse and validate an entry. Raises ``InvalidRequest``."""
    try:
        type_code, written, values, members = msgpack.unpackb(packed, use_list=False, max_array_len=MEMBERS_LIMIT)
        if type(type_code) is not int or (type_code != PLAIN and type_code not in _MEMBER_CHECKS):
            raise refusal("the type", type_code, "0 to 6")
        if type(values) is not tuple or not 0 < len(values) <= (1 if type_code else VALUES_LIMIT):
            raise refusal("the list of values", values, f"1 to {VALUES_LIMIT}, or one for a collection")
        if type(members) is not tuple or bool(members) != bool(type_code):
            raise refusal("the list of members", members, "some for a collection and none otherwise")
        if members:
            _check_members(type_code, members)
        return Entry(type_code, _TIMESTAMP("the timestamp", written), [_value(*each) for each in values], members)
    except (InvalidRequest, *_UNREADABLE) as error:
        raise InvalidRequest(f"malformed entry: {str(error)[:200] or type(error).__name__}") from error


def _value(flags: Any, payload: Any, expire_ms: Any, sliding_ms: Any, tags: Any) -> Value:
    if type(payload) is not bytes:
        raise refusal("the payload", payload, "bytes")
    _check_tags(tags)
    times = _MILLISECONDS("the expiry", expire_ms), _MILLISECONDS("the sliding TTL", sliding_ms)
    return Value(_FLAGS("flags", flags), payload, *times, tags)


def _check_tags(tags: Any) -> None:
    if tags not in ((), (ANY_TAG,)):
        pack_tags(tags)


def _check_members(type_code: int, members: tuple[Any, ...]) -> None:
    check = _MEMBER_CHECKS[type_code]
    for member in members:
        if type(member) is not tuple or not 2 <= len(member) <= 3 or type(member[1]) is not bytes:
            raise refusal("a member", member, "a name, a value and optional tags")
        if not check(arguments.member("a member", member[0]), member[1]):
            raise refusal("a member", member, "one that fits the type of its collection")
        if len(member) == 3:
            _check_tags(member[2])


def _is_field(name: bytes, value: bytes) -> bool:
    return bool(value) and not value[0] & ~(RAW | COMPRESSED)


def _is_scored(name: bytes, value: bytes) -> bool:
    arguments.score("a score", msgpack.unpackb(value))
    return True


def _is_chunk(name: bytes, value: bytes) -> bool:
    return len(name) == 8 and int.from_bytes(name) < OFFSET_LIMIT // CHUNK_BITS and bool(check_chunk("a member", value))


def _is_block(name: bytes, value: bytes) -> bool:
    return len(name) == 1 and name[0] < REGISTERS // BLOCK_REGISTERS and bool(check_block("a member", value))


_MEMBER_CHECKS: Final[dict[int, Callable[[bytes, bytes], bool]]] = {
    SET: lambda name, value: not value,
    HASH: _is_field,
    SORTED_SET: _is_scored,
    LIST: lambda name, value: not name,
    BITMAP: _is_chunk,
    HYPERLOGLOG: _is_block,
}
