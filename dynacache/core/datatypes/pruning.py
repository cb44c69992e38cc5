"""Pruning a whole record.

Prunes its clock (``versioning.pruning``) and sums the old increments of a counter, and of each hash field and score.

An actor that is old stays old. Of two nodes that prune at once, one therefore sums all that the other does.
"""

from collections.abc import Callable, Sequence

import attrs

from dynacache.common.datatypes.operations import HASH, SORTED_SET
from dynacache.common.versioning.actors import Actor, Dot, retired_actors
from dynacache.common.versioning.kernel import COLLECTION
from dynacache.common.versioning.pruning import folded, pruned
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


def prune(record: bytes, floor: int, *, sums_retired: bool = True) -> bytes:
    """Return a record without the actors born before ``floor``, to be merged into every replica. Not for deltas."""
    collection = decode_collection(record)
    state = collection.state
    pages = collection.pages
    retired = retired_actors(state.context) if sums_retired else set()

    def is_old(actor: Actor) -> bool:
        return actor[0] < floor or actor in retired

    if any(v.kind == COLLECTION and v.payload[-1] in _INCREMENTS for v in state.dots.values()):
        hidden = hidden_until(state)
        changes = {
            member: _summed(cells, is_old, hidden, *_INCREMENTS[member[0]])
            for member, cells in pages.items()
            if isinstance(cells, list) and member[0] in _INCREMENTS
        }
        pages = pages.updated(changes)
    return encode_collection(attrs.evolve(collection, state=pruned(folded(state, is_old), floor), pages=pages), 0)


def _summed(
    cells: list[bytes], is_old: Callable[[Actor], bool], hidden: tuple[int, Dot], mark: int, add: _Sum
) -> Cells:
    """Add a member's old increments into the oldest, by the rule for subtotals."""
    kept: list[bytes] = []
    latest: dict[Actor, bytes] = {}
    for cell in cells:  # in dot order, and an actor's later increment includes its earlier ones
        actor, _ = cell_dot(cell)
        if is_old(actor) and cell_payload(cell)[0] == mark and not is_hidden(cell, hidden):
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
