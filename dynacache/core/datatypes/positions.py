"""List positions: immutable names whose bytes sort in list order.

A position is a path in a tree, with one component per level and an end mark::

    component   [side and time, 8 B][incarnation, 8 B][index in the batch, 1 or 2 B]
    end mark    [0x80]

The top bit of a component says on which side of its parent it lies, so the end mark sorts between the two sides. A push
is a child of an invisible root, and an insert is a child of its pivot. The newest push is outermost, the newest insert
is next to its pivot, and only an insert can separate the elements of a batch.

A call's timestamp exceeds all that its node has seen, so a node can push without holding the list. The tree is that of
Fugue (Weidner and Kleppmann, arXiv 2305.00583), with timestamps in place of origins.
"""

from typing import Final

from dynacache.errors import InvalidRequest

DEPTH_LIMIT: Final = 16
"""The maximum number of components, which limits nested inserts."""

DEEP: Final = 4
"""From this depth, an insert prefers a shallower neighbor as its parent, to keep names short."""

_SIDE: Final = 1 << 63
_LATEST: Final = _SIDE - 1
_END: Final = b"\x80"
_SHORT_PLACES: Final = 128


def pushed(time: int, incarnation: int, count: int, left: bool) -> list[bytes]:
    """Return the positions of a batch pushed at one end, in list order."""
    prefix = _unique(_LATEST - time if left else _SIDE | time, incarnation)
    return [prefix + _place(index) + _END for index in range(count)]


def inserted(beside: bytes, before: bool, time: int, incarnation: int) -> bytes:
    """Return the position directly before or after another. Raises InvalidRequest at the depth limit."""
    if depth(beside) >= DEPTH_LIMIT:
        raise InvalidRequest(
            f"too many nested inserts at this list position, the limit is {DEPTH_LIMIT}; push, or rebuild the list"
        )
    return beside[:-1] + _unique(time if before else _SIDE | (_LATEST - time), incarnation) + _place(0) + _END


def depth(position: bytes) -> int:
    """Return how many components a position has."""
    start = 0
    components = 0
    while start < len(position) - 1:
        start += 17 + (position[start + 16] >= _SHORT_PLACES)
        components += 1
    return components


def _unique(side_and_time: int, incarnation: int) -> bytes:
    assert 0 <= side_and_time < 2 * _SIDE, "a timestamp has 63 bits"
    return side_and_time.to_bytes(8, "big") + incarnation.to_bytes(8, "big")


def _place(index: int) -> bytes:
    """Encode a number below 32,896 in one or two bytes, preserving order."""
    if index < _SHORT_PLACES:
        return bytes((index,))
    return (index - _SHORT_PLACES + 0x8000).to_bytes(2, "big")
