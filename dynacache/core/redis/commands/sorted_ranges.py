"""The ranges of sorted sets: by rank, by score and by member."""

from collections.abc import Iterable, Sequence
from typing import Any, Final

from dynacache.common.datatypes.listings import Listing
from dynacache.core.datatypes.sorted_sets import ABOVE_MINIMUM, BELOW_MAXIMUM
from dynacache.core.redis import native
from dynacache.core.redis.arguments import double, integer, options, slice_of, syntax_error
from dynacache.core.redis.mapping import NAME_TYPES, member_bytes
from dynacache.core.redis.plans import Ask, gather
from dynacache.core.redis.replies import CommandError, Pairs

Scored = list[tuple[bytes, float]]
"""Stored members with their scores."""

_LOWEST: Final = b"-"
_HIGHEST: Final = b"+"
_COUNT_LIMIT: Final = 2**62


def scored(flat: Iterable[Any]) -> Scored:
    """Group the result of a native range, ``[member, score, ...]``, into pairs."""
    items = iter(flat)
    return list(zip(items, items, strict=True))


def scored_reply(entries: Scored) -> Pairs:
    """Return a range as a reply with scores."""
    return Pairs((member_bytes(member), score) for member, score in entries)


def range_reply(entries: Scored, *, with_scores: bool) -> Pairs | list[bytes]:
    """Return a range as a reply."""
    if with_scores:
        return scored_reply(entries)
    return [member_bytes(member) for member, _ in entries]


def _exclusive_flags(minimum: bytes, maximum: bytes) -> int:
    flags = 0
    if minimum.startswith(b"("):
        flags |= ABOVE_MINIMUM
    if maximum.startswith(b"("):
        flags |= BELOW_MAXIMUM
    return flags


def score_bounds(minimum: bytes, maximum: bytes) -> tuple[float, float, int]:
    """Parse bounds such as ``(1`` and ``+inf`` into the minimum, maximum and flags of a native operation."""
    return _score_bound(minimum), _score_bound(maximum), _exclusive_flags(minimum, maximum)


def _score_bound(bound: bytes) -> float:
    return double(bound.removeprefix(b"("), "ERR min or max is not a float")


def _member_ranges(minimum: bytes, maximum: bytes) -> list[tuple[bytes, bytes, int]]:
    """Parse bounds such as ``[a`` and ``+`` into the minimum, maximum and flags of two native operations.

    A stored member begins with its type, so text and binary members are separate ranges.
    """
    for bound in (minimum, maximum):
        if bound not in (_LOWEST, _HIGHEST) and not bound.startswith((b"(", b"[")):
            raise CommandError("ERR min or max not valid string range item")
    flags = _exclusive_flags(minimum, maximum)
    if minimum == _HIGHEST or maximum == _LOWEST:  # nothing is between them
        return [(type_byte, type_byte, BELOW_MAXIMUM) for type_byte in NAME_TYPES]
    if maximum == _HIGHEST:  # up to the first member of the next type
        return [(each + minimum[1:], bytes([ord(each) + 1]), flags | BELOW_MAXIMUM) for each in NAME_TYPES]
    return [(type_byte + minimum[1:], type_byte + maximum[1:], flags) for type_byte in NAME_TYPES]


def count_by_member(key: bytes, minimum: bytes, maximum: bytes) -> Ask:
    """Count the members between bounds such as ``[a`` and ``+``."""
    ranges = _member_ranges(minimum, maximum)
    return gather([native.call(key, "sorted_set.count_by_member", *bounds) for bounds in ranges]).then(sum)


def by_member(
    key: bytes, minimum: bytes, maximum: bytes, *, reverse: bool = False, offset: int = 0, count: int | None = None
) -> Ask:
    """Read the members between bounds such as ``[a`` and ``+``."""
    stop = None if count is None else min(offset + count, _COUNT_LIMIT)

    def read(bounds: tuple[bytes, bytes, int]) -> Ask:
        return native.listing(key, "sorted_set.range_by_member", *bounds, reverse, 0, stop)

    def merge(ranges: list[list[object] | Listing]) -> Sequence[object] | Listing:
        text_range, binary_range = ranges
        has_both_types = bool(text_range and binary_range)
        if not offset and not has_both_types:
            return text_range or binary_range
        entries = scored(native.joined(ranges))
        entries.sort(key=_member_without_type, reverse=reverse)
        return native.joined(entries[offset:stop])

    return gather([read(bounds) for bounds in _member_ranges(minimum, maximum)]).then(merge)


def _member_without_type(entry: tuple[bytes, float]) -> bytes:
    member, _score = entry
    return member[1:]


def range_options(
    arguments: Sequence[bytes], *, implied: Sequence[bytes] = (), allows_scores: bool = True
) -> dict[bytes, Sequence[bytes]]:
    """Parse the options of ``ZRANGE``.

    ``implied`` are the options that an older command, such as ``ZREVRANGEBYSCORE``, has in its name.
    """
    known = {b"LIMIT": 2}
    if allows_scores:
        known[b"WITHSCORES"] = 0
    if not implied:
        known |= {b"BYSCORE": 0, b"BYLEX": 0, b"REV": 0}
    return options(arguments, known) | dict.fromkeys(implied, ())


def read_range(key: bytes, start: bytes, stop: bytes, given: dict[bytes, Sequence[bytes]]) -> Ask:
    """Read a range as ``[member, score, ...]``. ``given`` are its `range_options`."""
    offset, count = map(integer, given.get(b"LIMIT", (b"0", b"-1")))
    reverse = b"REV" in given
    is_by_score = b"BYSCORE" in given
    is_by_member = b"BYLEX" in given
    if is_by_score and is_by_member:
        raise syntax_error()
    if not is_by_score and not is_by_member:
        if count != -1:
            raise CommandError("ERR syntax error, LIMIT is only supported in combination with either BYSCORE or BYLEX")
        return native.listing(key, "sorted_set.range", *slice_of(start, stop), reverse)
    minimum, maximum = (stop, start) if reverse else (start, stop)
    limit = None if count < 0 else count
    if offset < 0:  # as in Redis, the range is empty
        offset = 0
        limit = 0
    if is_by_score:
        bounds = score_bounds(minimum, maximum)
        return native.listing(key, "sorted_set.range_by_score", *bounds, reverse, offset, limit)
    if b"WITHSCORES" in given:
        raise CommandError("ERR syntax error, WITHSCORES not supported in combination with BYLEX")
    return by_member(key, minimum, maximum, reverse=reverse, offset=offset, count=limit)
