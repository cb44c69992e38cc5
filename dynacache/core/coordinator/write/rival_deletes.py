"""Lets at most one of several concurrent deletes of a value answer true.

Each coordinator takes its answer from its own replica, so two of them can both find the value. Every owner therefore
votes: it reports a delete if it already holds another tombstone for the same value. A delete answers true only if a
majority of the owners has acknowledged it without such a report. If an owner does not answer, all rivals can therefore
answer false. There is no such vote at ``one``, inside a batch, or while fallback nodes acknowledge for owners.

A client that repeats its delete at a second owner is no rival of itself. That owner sends the operation id with the
tombstone, and the coordinator of the first attempt, which remembers the id, does not report it.

Nor is a later delete of the same coordinator a rival, although it can overtake the earlier one on its way to a replica.
"""

from typing import Any

from dynacache.common.versioning import kernel
from dynacache.common.versioning.actors import Dot
from dynacache.common.versioning.layout import KIND_AT, TOMBSTONE, decode
from dynacache.core.coordinator.write.operation_ids import FOUND_NOTHING, OperationIds
from dynacache.core.storage.records import is_tombstone
from dynacache.core.versioning.records.horizons import is_horizon


def is_already_deleted(stored: bytes | None, record: bytes) -> bool:
    """Return whether a record is a tombstone, and a concurrent one here has removed all that it removes."""
    if record[KIND_AT] != TOMBSTONE or stored is None or not is_tombstone(stored):
        return False
    ours = decode(stored)
    theirs = decode(record)
    senders = {writer for (_, writer), _ in theirs.dots}
    unseen_writers = {dot[0][1] for dot in ours.dots if not kernel.covers(theirs, dot)}
    if unseen_writers <= senders:
        return False
    removed = _removed_by(theirs)
    return bool(removed) and all(kernel.covers(ours, dot) for dot in removed)


def is_repetition(operations: OperationIds, operation_id: Any, key: bytes) -> bool:
    """Return whether this node has coordinated an earlier attempt of a delete, and found the value."""
    if type(operation_id) is not bytes or not operations.recall(operation_id, key):
        return False
    return not operations.recall(operation_id + FOUND_NOTHING, key)


def _removed_by(tombstone: kernel.State) -> list[Dot]:
    """Return the last version of each actor that a tombstone has seen, apart from itself."""
    writers = [dot for dot in tombstone.context.items() if not is_horizon(*dot)]
    seen = [(actor, count - 1 if (actor, count) in tombstone.dots else count) for actor, count in writers]
    return [(actor, count) for actor, count in seen if count]
