"""Glob patterns over keys, as scans and invalidations take them.

``*`` matches any bytes, ``?`` one byte, ``[abc]`` ``[a-z]`` ``[^x]`` one byte of a set, and ``\\`` escapes the next
byte. A pattern matches the whole key, as in Redis. An unclosed ``[`` ends with the pattern, and a reversed range is
read forwards.

Matching is linear in the length of the key. A segment (the part between two stars) has a fixed length, so its first
occurrence is as good as any later one, and atomic groups stop the regular expression from backtracking. Searching for
a segment still costs its length at each position, so patterns with a long one use the Shift-And algorithm instead.
"""

import re
from collections.abc import Callable
from functools import lru_cache
from itertools import chain
from typing import Final, NamedTuple

from dynacache.common.wire.fields import checked_bytes

PATTERN_LIMIT_BYTES: Final = 1_024

_STAR, _ANY, _OPEN, _CLOSE, _ESCAPE, _NOT, _RANGE = b"*?[]\\^-"
_SPECIAL: Final = frozenset((_STAR, _ANY, _OPEN, _ESCAPE))
_ALL_BYTES: Final = (1 << 256) - 1
_SEARCH_LIMIT: Final = 32
"""Longest segment for which a regular expression's worst case is no slower than Shift-And."""
_STEPS_PER_MICROSECOND: Final = 200

_Segment = list[int]
"""The bytes accepted at each position, as a bit set."""


class Literals(NamedTuple):
    """Bytes that every key which matches a pattern begins with, ends with, and contains. Each may be empty."""

    prefix: bytes
    suffix: bytes
    longest: bytes


def compile_pattern(pattern: object) -> Callable[[bytes], object]:
    """Return a function that tests a key. Raises InvalidRequest if the pattern is too long or not bytes."""
    return _compiled(checked_bytes("pattern", pattern, 1, PATTERN_LIMIT_BYTES))[0]


def match_cost(pattern: bytes) -> float:
    """Return the worst-case cost of a valid pattern per byte of key, in rough microseconds.

    Callers that match many keys charge ``match_cost(pattern) * len(key)`` to their budget for one turn.
    """
    return _compiled(pattern)[1]


def literal_prefix(pattern: bytes) -> bytes:
    """Return the bytes with which every key that matches begins."""
    prefix = bytearray()
    place = 0
    while place < len(pattern) and pattern[place] not in (_STAR, _ANY, _OPEN):
        if pattern[place] == _ESCAPE and place + 1 < len(pattern):
            place += 1
        prefix.append(pattern[place])
        place += 1
    return bytes(prefix)


def literals_of(pattern: bytes) -> Literals:
    """Return the literal parts of a valid pattern."""
    runs = [bytearray()]
    first, *others = _segments(pattern)
    for accepted in chain(first, *([_ALL_BYTES, *segment] for segment in others)):
        if accepted.bit_count() == 1:
            runs[-1].append(accepted.bit_length() - 1)
        else:
            runs.append(bytearray())
    return Literals(bytes(runs[0]), bytes(runs[-1]), bytes(max(reversed(runs), key=len)))


def whole_prefix(pattern: bytes) -> bytes | None:
    """Return the prefix of a pattern of the form ``prefix*``, otherwise None."""
    prefix = pattern[:-1]
    return prefix if pattern[-1:] == b"*" and prefix and not _SPECIAL.intersection(prefix) else None


@lru_cache(maxsize=32)
def _compiled(pattern: bytes) -> tuple[Callable[[bytes], object], float]:
    segments = _segments(pattern)
    longest = max(map(len, segments[1:-1]), default=0)
    cost = (1 + min(longest, _SEARCH_LIMIT)) / _STEPS_PER_MICROSECOND
    if longest > _SEARCH_LIMIT:
        return _shift_and(segments), cost
    expression, *others = [b"".join(map(_character_class, segment)) for segment in segments]
    if others:
        expression += b"".join(b"(?>.*?%s)" % each for each in others[:-1] if each)
        expression += b".{%d,}+(?<=%s)" % (len(segments[-1]), others[-1])
    return re.compile(expression, re.DOTALL).fullmatch, cost


def _shift_and(segments: list[_Segment]) -> Callable[[bytes], bool]:
    """Return a matcher whose state has bit n set while the first n positions of the pattern can have matched."""
    advances = [0] * 256
    stars = 0
    final = 1
    for number, segment in enumerate(segments):
        if number:
            stars |= final
        for accepted in segment:
            final <<= 1
            for low, high in _ranges(accepted):
                advances[low : high + 1] = [each | final for each in advances[low : high + 1]]

    def matches(key: bytes) -> bool:
        state = 1
        for byte in key:
            state = (state << 1) & advances[byte] | state & stars
        return state >= final

    return matches


def _ranges(accepted: int) -> list[tuple[int, int]]:
    return [(run.start(), run.end() - 1) for run in re.finditer("1+", f"{accepted:b}"[::-1])]


def _character_class(accepted: int) -> bytes:
    if accepted == _ALL_BYTES:
        return b"."
    if accepted.bit_count() == 1:
        return b"\\x%02x" % (accepted.bit_length() - 1)
    return b"[%s]" % (b"".join(b"\\x%02x-\\x%02x" % each for each in _ranges(accepted)) or b"^\\x00-\\xff")


def _segments(pattern: bytes) -> list[_Segment]:
    """Split a pattern at its stars."""
    segments: list[_Segment] = [[]]
    place = 0
    while place < len(pattern):
        byte = pattern[place]
        place += 1
        if byte == _STAR:
            segments.append([])
        elif byte == _ANY:
            segments[-1].append(_ALL_BYTES)
        elif byte == _OPEN:
            one, place = _set(pattern, place)
            segments[-1].append(one)
        else:
            if byte == _ESCAPE and place < len(pattern):
                byte = pattern[place]
                place += 1
            segments[-1].append(1 << byte)
    return segments


def _set(pattern: bytes, place: int) -> tuple[int, int]:
    """Return the set that begins after a ``[`` as a bit set, and the position after it."""
    inverted = place < len(pattern) and pattern[place] == _NOT
    place += inverted
    wanted = 0
    while place < len(pattern) and pattern[place] != _CLOSE:
        if pattern[place] == _ESCAPE and place + 1 < len(pattern):
            place += 1
        low = high = pattern[place]
        if place + 2 < len(pattern) and pattern[place + 1] == _RANGE:
            high = pattern[place + 2]
            place += 2
        wanted |= (2 << max(low, high)) - (1 << min(low, high))
        place += 1
    return (wanted ^ _ALL_BYTES if inverted else wanted), place + 1
