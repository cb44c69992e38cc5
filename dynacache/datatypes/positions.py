"""Positions in a list: names that never change, need no neighbour, and whose bytes sort as the list does.

What: a position is a path in a tree, one component for each level and an end mark::

    component   [side and time, 8 B][incarnation, 8 B][place in the batch, 1 or 2 B]
    end mark    [0x80]

In order: what lies *before* a node, the node, what lies *after* it. The top bit of a component's time says on which
side of its parent it lies, so that the end mark sorts between the two sides. A push is a component below an invisible
root, an insert one below the element that it was told to stand beside.

Invariants: the order of two positions never changes, so neither does that of two elements, wherever and in whatever
order they meet. A batch shares all but its last component's place, so nothing but an insert beside one of its elements
comes between them. The newest push is outermost; the newest insert is next to its element.

Why times: a call's time exceeds all times that its node has seen, which puts a push at the end of a list of which the
node may hold nothing. Numbers from a first and a last index would need both. The tree is that of Fugue (Weidner and
Kleppmann, arXiv 2305.00583), with times in place of the origins of text.
"""

from typing import Final

from dynacache.errors import InvalidRequest

__all__ = ["DEEP", "DEPTH_LIMIT", "depth", "inserted", "pushed"]

DEPTH_LIMIT: Final = 16
"""Components of a position: inserts beside inserts beside inserts."""

DEEP: Final = 4
"""From this depth on a shallower neighbour is the better parent: names stay short."""

_SIDE = 1 << 63
_LATEST = _SIDE - 1
_END = b"\x80"
_SHORT_PLACES = 128


def pushed(time: int, incarnation: int, count: int, left: bool) -> list[bytes]:
    """Return positions for a batch at one end of the list, in the order of the list."""
    prefix = _unique(_LATEST - time if left else _SIDE | time, incarnation)
    return [prefix + _place(index) + _END for index in range(count)]


def inserted(beside: bytes, before: bool, time: int, incarnation: int) -> bytes:
    """Return the position directly before or after another; raise InvalidRequest if that one is as deep as may be."""
    if depth(beside) >= DEPTH_LIMIT:
        raise InvalidRequest(
            f"too many nested inserts at this list position, the limit is {DEPTH_LIMIT}; push, or rebuild the list"
        )
    return beside[:-1] + _unique(time if before else _SIDE | (_LATEST - time), incarnation) + _place(0) + _END


def depth(position: bytes) -> int:
    """Return how many components a position has."""
    start, components = 0, 0
    while start < len(position) - 1:
        start += 17 + (position[start + 16] >= _SHORT_PLACES)
        components += 1
    return components


def _unique(side_and_time: int, incarnation: int) -> bytes:
    assert 0 <= side_and_time < 2 * _SIDE, "a timestamp has 63 bits"
    return side_and_time.to_bytes(8, "big") + incarnation.to_bytes(8, "big")


def _place(index: int) -> bytes:
    """Return a number below 32,896 as one or two bytes that sort as the numbers do."""
    if index < _SHORT_PLACES:
        return bytes((index,))
    return (index - _SHORT_PLACES + 0x8000).to_bytes(2, "big")
