"""Planted bugs in the collection types of ``dynacache.common.datatypes``, with the scenarios of ``collections``.

The write that must survive is made at a quorum, at 4 s. A bug that keeps only the newest write shows if the other
writer comes later.
"""

from collections.abc import Callable
from typing import Any, Final

from dynacache.common.versioning.hybrid_clock import timestamp_at
from dynacache.core.datatypes import bit_layers, bitmaps, collections, hashes, hyperloglogs, lists
from tests.sim.planted.bug import Bug, Patch
from tests.sim.planted.collections import apart

_RAW: Final = 1
_SECOND: Final = timestamp_at(1_000)
"""A second of a hybrid timestamp."""


def _nothing(original: Callable[..., Any]) -> Callable[..., Any]:
    return lambda *_: []


def _largest(original: Callable[..., Any]) -> Callable[..., Any]:
    return max


def _reversed(original: Callable[..., list[Any]]) -> Callable[..., list[Any]]:
    return lambda cells: original(cells)[::-1]


def _in_the_same_second(original: Callable[..., list[bytes]]) -> Callable[..., list[bytes]]:
    return lambda time, incarnation, count, left: original(time - time % _SECOND, 0, count, left)


def _newest_block(original: Callable[..., bytes]) -> Callable[..., bytes]:
    return lambda payloads: payloads[0]


def _newest_chunk(original: Callable[..., Any]) -> Callable[..., Any]:
    return lambda payloads: original(payloads[:1])


def _whole_chunk(original: Callable[..., Any]) -> Callable[..., Any]:
    return lambda name, cells, bits, call: bit_layers._folded(name, {cell.dot: cell for cell in cells}, bits, 0)


BUGS = (
    Bug(
        "a pop takes nothing out", "I5",
        "what is popped from a list stays in it",
        (Patch(lists, "removed", _nothing),),
        lambda: apart([("list.push_right", [b"a", b"b"]), ("list.pop_left", 1)], [], []),
    ),
    Bug(
        "pushes of one second tie", "I5",
        "an element's position in a list is the second of its push, whoever pushed",
        (Patch(lists, "pushed", _in_the_same_second),),
        lambda: apart([("list.push_right", [b"a"]), ("list.push_right", [b"b"])], [], []),
    ),
    Bug(
        "increments of two nodes do not add up", "I5",
        "of what several nodes have added to a field the largest sum counts",
        (Patch(hashes, "total", _largest),),
        lambda: apart([("hash.increment", b"n", 1)], [("hash.increment", b"n", 5)], [("hash.increment", b"n", 7)]),
    ),
    Bug(
        "the older value of a field stands", "I5",
        "of two values that were set under one field the older is read",
        (Patch(collections, "cells_of", _reversed), Patch(hashes, "cells_of", _reversed)),
        lambda: apart(
            [("hash.set", [b"f", _RAW, b"0"])],
            [("hash.set", [b"f", _RAW, b"1"])],
            [("hash.set", [b"f", _RAW, b"2"])],
        ),
    ),
    Bug(
        "the last registers count", "I5",
        "a HyperLogLog has the registers that were written last, not the highest",
        (Patch(hyperloglogs, "union", _newest_block),),
        lambda: apart(
            [("hyperloglog.add", [b"a"])],
            [("hyperloglog.add", [b"b%d" % number for number in range(60)])],
            [("hyperloglog.add", [b"c%d" % number for number in range(60)])],
            here_s=5.0,
        ),
    ),
    Bug(
        "a clear hides what others set", "I5",
        "of two writers of 4,096 bits the newer counts alone",
        (Patch(bitmaps, "applied", _newest_chunk),),
        lambda: apart(
            [("bitmap.set", 7, True), ("bitmap.set", 8, True)],
            [("bitmap.set", 7, False)],
            [("bitmap.set", 9, True)],
            here_s=5.0,
        ),
    ),
    Bug(
        "a write carries the bits of others", "I5",
        "a cleared bit returns with a concurrent write to its chunk",
        (Patch(bitmaps, "rewritten", _whole_chunk),),
        lambda: apart(
            [("bitmap.set", 7, True), ("bitmap.set", 8, True)], [("bitmap.set", 9, True)], [("bitmap.set", 7, False)]
        ),
    ),
)  # fmt: skip
"""Bugs in types."""
