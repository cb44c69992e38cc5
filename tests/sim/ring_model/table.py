"""The model's member table, for five nodes and one partition with three owners.

The nodes rank A, B, X, C, E. A, B and C are the first owners, X displaces C when it joins, and E is next in line.

``merge`` is a join, in which a later ``place`` wins. Within one, the node's own state and its removal advance
independently, so a table shows how far a member had come when it was removed.

``common.placement.table`` is too slow for millions of messages, so these functions are separate and cached.
``tests/sim/ring_model`` compares the two.
"""

from functools import lru_cache
from typing import NamedTuple

from dynacache.common.placement.table import MemberState

NODES = ("A", "B", "X", "C", "E")
"""Nearest first; X is outside at the start."""
_COPIES = 3

_S = MemberState
CONDEMNED, BEING_REMOVED, GONE = 1, 2, 3
"""How far a removal has come."""
_OLD = frozenset({_S.NORMAL, _S.LEAVING, _S.RETIRING, _S.REMOVING})
_READ = frozenset({_S.NORMAL, _S.SETTLING, _S.LEAVING})
_NEW = frozenset({_S.NORMAL, _S.JOINING, _S.SETTLING})
_HOLDING = _OLD | _READ | _NEW
FULL = _OLD | {_S.LEFT, _S.REMOVED}
"""States that a member can only reach through NORMAL, or by being removed."""
TRANSITIONS = frozenset({_S.JOINING, _S.SETTLING, _S.LEAVING, _S.RETIRING})


class Entry(NamedTuple):
    """One node's entry. ``place`` counts its memberships: it grows when the node rejoins after a leave or removal."""

    place: int
    removal: int
    generation: int
    version: int
    written: MemberState
    """What the node itself wrote."""

    @property
    def state(self) -> MemberState:
        """The effective state."""
        if self.removal == GONE:
            return _S.REMOVED
        return _S.REMOVING if self.removal == BEING_REMOVED else self.written


View = tuple[Entry, ...]
"""One entry for each of ``NODES``."""


def first_view() -> View:
    """Return the table at the start."""
    return tuple(Entry(1, 0, 1, 1, _S.OUTSIDE if name == "X" else _S.NORMAL) for name in NODES)


def put(view: View, name: str, entry: Entry) -> View:
    """Return the view with one entry merged into it."""
    return merge(view, tuple(entry if name == each else old for each, old in zip(NODES, view, strict=True)))


@lru_cache(maxsize=65_536)
def merge(one: View, other: View) -> View:
    """Return the join of two views."""
    return tuple(_joined(mine, theirs) for mine, theirs in zip(one, other, strict=True))


def _joined(one: Entry, other: Entry) -> Entry:
    if one.place != other.place:
        return max(one, other)
    version, written = max((one.version, one.written), (other.version, other.written))
    removal, generation = max(one.removal, other.removal), max(one.generation, other.generation)
    return Entry(one.place, removal, generation, version, written)


@lru_cache(maxsize=65_536)
def quorum_key(view: View) -> tuple[object, ...]:
    """Return what two nodes must agree on before one serves the other."""
    return tuple(
        (entry.written, entry.removal, entry.version if entry.removal else 0)
        if entry.state in _HOLDING or entry.removal == BEING_REMOVED
        else None
        for entry in view
    )


@lru_cache(maxsize=65_536)
def _owners(view: View, states: frozenset[MemberState]) -> frozenset[str]:
    return frozenset([name for name, entry in zip(NODES, view, strict=True) if entry.state in states][:_COPIES])


def old_owners(view: View) -> frozenset[str]:
    """Return Old."""
    return _owners(view, _OLD)


def read_owners(view: View) -> frozenset[str]:
    """Return Read."""
    return _owners(view, _READ)


def new_owners(view: View) -> frozenset[str]:
    """Return New."""
    return _owners(view, _NEW)


def write_sets(view: View) -> tuple[frozenset[str], ...]:
    """Return the three sets."""
    return old_owners(view), read_owners(view), new_owners(view)


def majority(owners: frozenset[str]) -> int:
    """Return W, and R."""
    return len(owners) // 2 + 1


def enough_know(known: set[str], owners: frozenset[str]) -> bool:
    """Return whether the owners that do not know of a change are too few for a quorum."""
    return len(known & owners) >= len(owners) - len(owners) // 2


def overlap(owners: frozenset[str]) -> int:
    """Return N - W + 1, the number of owners that intersects every quorum.

    If fewer than N are left, an earlier write may be on only one of them, so all are needed.
    """
    return min(_COPIES - _COPIES // 2, len(owners))


@lru_cache(maxsize=65_536)
def held_throughout(before: View, after: View, name: str) -> bool:
    """Return whether a node was an owner in every possible table between two that it knew."""
    if name not in frozenset().union(*write_sets(before)) & frozenset().union(*write_sets(after)):
        return False
    if name not in old_owners(before):
        old, new = old_owners(after), new_owners(before)
        if old != new if name in old else (old_owners(before), new) != (old, new_owners(after)):
            return False  # its replica was made to replace another node than the one that it replaces now
    pairs = list(zip(before, after, strict=True))
    changed = sum(_ring_state(old) is not _ring_state(new) for old, new in pairs)
    hidden = [at for at, (old, new) in enumerate(pairs) if _may_have_been_full(old, new, alone=changed == 1)]
    if not hidden:
        return True
    hidden.append(NODES.index(name))
    most = tuple(Entry(1, 0, 1, 1, _S.NORMAL) if at in hidden else entry for at, entry in enumerate(after))
    return name in old_owners(most)


def _ring_state(entry: Entry) -> MemberState | None:
    return entry.state if entry.state in _HOLDING else None


def _may_have_been_full(before: Entry, after: Entry, *, alone: bool) -> bool:
    """Return whether the node may have been a full member at some moment between, beyond what the two entries show.

    ``alone``: no other member's state differs, so the order of changes is known.
    """
    if before == after:
        return False
    if before.place != after.place:
        gone = before.state in (_S.LEFT, _S.REMOVED, _S.REMOVING)
        return not (gone and after.place == before.place + 1 and after.state not in FULL)
    if after.state not in FULL:
        return False
    same = before.state is after.state
    if after.removal >= BEING_REMOVED > before.removal:
        # Removed while SETTLING, it may have become NORMAL without our hearing of it.
        one_step = before.version == after.version and after.written is not _S.SETTLING
    else:
        # Whoever became NORMAL did so before we heard of it, maybe before another change that we know of.
        one_step = after.version - before.version <= 1 and before.state in FULL
    return not (one_step and (alone or same))
