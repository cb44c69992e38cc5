"""Pruning a whole record.

Prunes its clock (``versioning.pruning``) and sums the old increments of each hash field and score.
"""

from collections.abc import Callable, Sequence

import attrs

from dynacache.common.datatypes.operations import HASH, SORTED_SET
from dynacache.common.versioning.actors import Actor, Dot
from dynacache.common.versioning.kernel import COLLECTION
from dynacache.common.versioning.pruning import pruned
from dynacache.core.datatypes import hashes, sorted_sets
from dynacache.core.versioning.collections.cells import (
    Cells,
    cell_dot,
    cell_head,
    cell_origin,
    cell_payload,
    continued_cell,
)
from dynacache.core.versioning.collections.merge import hidden_until, is_hidden
from dynacache.core.versioning.collections.record import decode_collection, encode_collection

_Sum = Callable[[Sequence[bytes]], bytes]

_INCREMENTS: dict[int, tuple[int, _Sum]] = {
    HASH: (hashes.INCREMENT, hashes.sum_increments),
    SORTED_SET: (sorted_sets.INCREMENT, sorted_sets.sum_increments),
}
"""By type: the first byte of an increment's payload, and the function that adds such payloads."""


def prune(record: bytes, floor: int) -> bytes:
    """Return a record without the actors born before ``floor``, to be merged into every replica. Not for deltas."""
    collection = decode_collection(record)
    state = collection.state
    pages = collection.pages
    if any(v.kind == COLLECTION and v.payload[-1] in _INCREMENTS for v in state.dots.values()):
        hidden = hidden_until(state)
        changes = {
            member: _summed(cells, floor, hidden, *_INCREMENTS[member[0]])
            for member, cells in pages.items()
            if isinstance(cells, list) and member[0] in _INCREMENTS
        }
        pages = pages.updated(changes)
    return encode_collection(attrs.evolve(collection, state=pruned(state, floor), pages=pages), 0)


def _summed(cells: list[bytes], floor: int, hidden: tuple[int, Dot], mark: int, add: _Sum) -> Cells:
    """Add a member's increments below the floor into the oldest, by the rule for counter cells."""
    kept: list[bytes] = []
    latest: dict[Actor, bytes] = {}
    for cell in cells:  # in dot order, and an actor's later increment includes its earlier ones
        actor, _ = cell_dot(cell)
        if actor[0] < floor and cell_payload(cell)[0] == mark and not is_hidden(cell, hidden):
            latest[actor] = cell
        else:
            kept.append(cell)
    by_tags: dict[bytes, list[bytes]] = {}
    for cell in latest.values():
        by_tags.setdefault(cell_origin(cell)[1], []).append(cell)
    for tags, group in by_tags.items():
        time, dot = cell_head(group[0])
        payload = add([cell_payload(cell) for cell in group])
        kept.append(continued_cell(dot, time + len(group) - 1, payload, tags, group) if group[1:] else group[0])
    return kept[0] if len(kept) == 1 else sorted(kept)
