"""Reads a whole string. A bitmap counts as one."""

from collections.abc import Sequence
from typing import Any, Final

from dynacache.common.datatypes.bit_chunks import CHUNK_BITS, plain_bits, unpack_bits
from dynacache.common.datatypes.codes import no_value_text
from dynacache.common.datatypes.operations import BITMAP
from dynacache.core.events import Message
from dynacache.core.redis import native
from dynacache.core.redis.client import Caller
from dynacache.core.redis.commands.common import string_cost, string_length
from dynacache.core.redis.native import Entry
from dynacache.core.redis.plans import Ask, Cost, Steps, each, or_none
from dynacache.core.redis.replies import CommandError, slices_of

REVERSED_BITS: Final = bytes(int(f"{byte:08b}"[::-1], 2) for byte in range(256))
"""A table that reverses the bits of each byte, because Redis counts them from the most significant."""

_HOLDS_BITMAP: Final = no_value_text(BITMAP)


def fetch_string(client: Caller, key: bytes) -> Steps[tuple[Entry, bytes | None]]:
    """Read a key's `Entry` and its value. The value of a bitmap is its bytes up to the last set bit."""
    entry: Entry = yield native.fetch(key, with_value=True)
    if entry.type_code == BITMAP:
        value = yield from _bitmap_as_string(client, key)
    else:
        value = entry.string()
        yield Cost(size_bytes=min(string_length(value), client.reply_limit_bytes))
    return entry, value


def _bitmap_as_string(client: Caller, key: bytes) -> Steps[bytes | None]:
    chunks = yield native.call(key, "bitmap.chunks")
    if not chunks:
        return None
    length = bitmap_length(chunks)
    yield string_cost(client, key, length, copies=4)
    pieces = []
    end = 0
    for part in slices_of(chunks, width=2):
        yield Cost(items=4 * len(part))
        for number, payload in zip(part[::2], part[1::2], strict=True):
            start = number * CHUNK_BITS // 8
            gap = bytes(start - end)
            chunk = plain_bits(payload).translate(REVERSED_BITS)
            pieces.append(gap)
            pieces.append(chunk[: length - start])
            end = start + CHUNK_BITS // 8
    return b"".join(pieces)


def bitmap_length(chunks: Sequence[Any]) -> int:
    """Return the length in bytes of a bitmap that is given as ``[chunk number, payload, ...]``."""
    if not chunks:
        return 0
    number, payload = chunks[-2:]
    last_set_bit = int(number * CHUNK_BITS + unpack_bits(payload).max())
    return last_set_bit // 8 + 1


def read(client: Caller, key: bytes) -> Ask:
    """Read a string, or a bitmap as a string."""

    def read_any_type() -> Steps[bytes | None]:
        _entry, value = yield from fetch_string(client, key)
        return value

    ask = native.get(key)
    ask.fallback = read_any_type
    return ask


def read_many(client: Caller, keys: Sequence[bytes]) -> Ask:
    """As `read` for each key, with None for one of another type. Only a bitmap takes a second round."""
    reads = each([native.get(key) for key in keys])

    def finish(*replies: Message) -> list[bytes | None]:
        outcomes = reads.finish(*replies)
        if CommandError not in map(type, outcomes):
            return list(outcomes)
        if bitmap := next(filter(_is_bitmap, outcomes), None):
            raise bitmap
        return list(map(or_none, outcomes))

    def with_bitmaps() -> Steps[list[bytes | None]]:
        outcomes = yield each([native.get(key) for key in keys])
        for position, outcome in enumerate(outcomes):
            if _is_bitmap(outcome):
                _entry, outcomes[position] = yield from fetch_string(client, keys[position])
        return list(map(or_none, outcomes))

    return Ask(reads.requests, finish, with_bitmaps, takes_errors=True, is_fallback_rare=True)


def _is_bitmap(outcome: object) -> bool:
    return type(outcome) is CommandError and str(outcome.cause) == _HOLDS_BITMAP
