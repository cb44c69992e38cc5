"""Planted bugs in the tags of CRDTs, which revive invalidated data or invalidate too much.

In all scenarios client 1 writes at the first owner, which has missed the invalidation.
"""

from collections.abc import Callable
from typing import Any, Final

from dynacache.common.versioning.kernel import Version
from dynacache.core.datatypes import collections
from dynacache.core.versioning import invalidation_rules
from dynacache.core.versioning.collections import invalidation as collection_invalidation
from dynacache.core.versioning.collections import write as collection_write
from dynacache.core.versioning.collections.cells import make_cell
from dynacache.types import Level
from sim.directed.script import Script
from sim.recording.history import OperationKind
from sim.runner.run import Scenario
from tests.sim.planted.bug import Bug, Patch
from tests.sim.planted.collections import Calls, cut_off

_ALL, _ONE = Level.ALL.value, Level.ONE.value
_KINDS: Final[dict[str, Any]] = {"tags": 2, "tag_share": 0.5, "invalidate_share": 0.1}


def _split(**fixed: Any) -> Script:
    """Start a scenario in which client 1 reaches only the first owner for a while, and client 0 the others."""
    script = cut_off(6.0, **_KINDS, **fixed)
    script.hide(1.5, 6.0, 1, list(script.owners()[1:]))
    return script


def _unheard(before: Calls, here: Calls, tag: bytes = b"a") -> Scenario:
    """Members get the tag a. The first owner misses the invalidation of a tag, and then adds members with the tag b."""
    script = _split()
    for step, (name, *given) in enumerate(before):
        script.call(0.5 + step / 10, name, *given, level=_ALL, tags=[b"a"])
    script.at(2.5, OperationKind.INVALIDATE_TAG, key=b"", tag=tag)
    for step, (name, *given) in enumerate(here):
        script.call(4.0 + step / 10, name, *given, client=1, level=_ONE, tags=[b"b"])
    return script.scenario(11.0)


def _bits_around_an_invalidation() -> Scenario:
    """The first owner sets two bits of one cell, and misses the invalidation of the first bit's tag in between.

    An owner starts new cells once it has lost the others, so both calls come after that.
    """
    script = _split()
    script.call(0.5, "bitmap.set", 4, True, level=_ALL)
    script.call(4.0, "bitmap.set", 5, True, client=1, level=_ONE, tags=[b"a"])
    script.at(4.5, OperationKind.INVALIDATE_TAG, key=b"", tag=b"a")
    script.call(5.5, "bitmap.set", 6, True, client=1, level=_ONE, tags=[b"b"])
    return script.scenario(11.0)


def _counted_on() -> Scenario:
    """An owner misses an invalidation of everything, and keeps incrementing its counter."""
    script = Script.of(hint_settle_s=1.0, exchange_interval_s=1.0, counters=1, **_KINDS)
    first, *others = script.owners()
    script.part(1.5, 6.0, [first])  # its connections stay open, so it takes a while to notice
    script.hide(1.5, 6.0, 0, [first])
    script.hide(1.5, 6.0, 1, others)
    script.at(0.5, OperationKind.INCREMENT, level=_ALL, delta=5)
    script.at(1.7, OperationKind.FLUSH, key=b"")
    script.at(2.2, OperationKind.INCREMENT, client=1, level=_ONE, delta=1)  # before it starts a new subtotal
    return script.scenario(11.0)


def _named_last(original: Callable[..., bytes]) -> Callable[..., bytes]:
    return lambda blocks: next((block for block in reversed(list(blocks)) if block), b"")


def _all_new(original: Callable[..., bytes]) -> Callable[..., bytes]:
    return lambda dot, time, payload, tags, previous: make_cell(dot, time, payload, tags)


def _latest(original: Callable[[Version], int]) -> Callable[[Version], int]:
    return lambda version: version.time


def _every_member(original: Callable[..., Any]) -> Callable[..., Any]:
    return lambda members, names, is_dead, keeps_empty: original(members, list(members), lambda _: True, keeps_empty)


BUGS = (
    Bug(
        "members have the tags of the last write", "I3",
        "a collection has the tags that were named last, and these apply to all its members",
        (Patch(collections, "union_tags", _named_last),),
        lambda: _unheard([("hash.set", [b"f", 1, b"1"])], [("hash.set", [b"g", 1, b"2"])]),
    ),
    Bug(
        "what is added to is as new as what is added", "I3",
        "bits that were invalidated come back with the next one that is set beside them",
        (Patch(collection_write, "continued_cell", _all_new),), _bits_around_an_invalidation,
    ),
    Bug(
        "a counter is as new as its latest increment", "I3",
        "a node that had not heard of an invalidation brings back what it had counted before",
        (Patch(invalidation_rules, "oldest_of", _latest),), _counted_on,
    ),
    Bug(
        "any tag ends every member", "I5",
        "invalidating any tag of a collection removes all its members",
        (Patch(collection_invalidation, "_remove_cells", _every_member),),
        lambda: _unheard(
            [("hash.set", [b"f", 1, b"1"]), ("hash.set", [b"h", 1, b"1"])], [("hash.set", [b"g", 1, b"2"])], b"b"
        ),
    ),
)  # fmt: skip
"""Bugs in the tags of CRDTs."""
