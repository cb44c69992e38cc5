"""Which versions lost more memories than the fault model of I1 allows.

What: ``MemoryLosses`` follows who holds a version, or one that superseded it, through the events of its key. A version
is *exceeded* at the moment when the W-th process that held it lost its memory without W stores having held it again in
between; ``exceeded_by`` returns the events of those losses. Where fewer than W owners are left, since the others have
lawfully gone, so many losses suffice as there are owners.

Invariant: a version that fewer than W processes lost since W stores held it is never exceeded, however many memories
the run lost. So the excuse is for single writes, never for a run.

A node whose clock had run ahead with nobody to contradict it removes what it wrote then, and with it what that had
superseded there: it counts as a process that lost that key (seed 904).

Why successors count: a process that holds what superseded a version has what was remembered of it.

A loss beyond the fault model is excused, and it has to be told: who fills its memory again cannot find enough complete
owners then, and notes ``memory.lost``. ``was_told`` looks for that note. It lets pass what no process can know of: a
copy that was lost with a hint, or by who was no owner by its own table when it died; and what was lost before the
founders, all of them down at once, founded a new cluster, in which nobody has heard of the old one (seed 50190).
"""

from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from itertools import islice

import attrs

from dynacache.versioning.actors import Dot

from ..recording.evidence import Evidence, TableEvent
from ..recording.history import StoreCause, StoreEvent
from ..recording.ledger import Ledger, dots_of

__all__ = ["MemoryLosses", "founded_since", "was_told", "with_removals_as_losses"]

_LOSSES = (StoreCause.LOST, StoreCause.CLEANSE)

_Step = tuple[StoreEvent, Collection[Dot], Collection[Dot]]
"""An event with the dots that were lost and those held after it."""


@attrs.define(eq=False)
class MemoryLosses:
    """The losses of memory in one run, by key and version."""

    ledger: Ledger
    needed: Callable[[bytes], int]
    """W, of the replication factor of a key."""
    partitions: Mapping[bytes, int] = attrs.field(factory=dict)
    tables: dict[str, list[TableEvent]] = attrs.field(factory=dict)
    """Of each node, in order."""
    _events: dict[bytes, list[StoreEvent]] = attrs.field(factory=dict)
    """Of keys that were lost at all."""
    _steps: dict[bytes, list[_Step]] = attrs.field(factory=dict)
    """What matters of them, decoded once for all versions of a key."""
    _first: dict[bytes, dict[Dot, int]] = attrs.field(factory=dict)
    """The first of these steps that a dot is in."""
    _loss_sequences: set[int] = attrs.field(factory=set)
    _known: dict[tuple[bytes, Dot], tuple[StoreEvent, ...]] = attrs.field(factory=dict)

    @classmethod
    def of(
        cls,
        ledger: Ledger,
        events: Sequence[StoreEvent],
        needed: Callable[[bytes], int],
        tables: Sequence[TableEvent] = (),
        partitions: Mapping[bytes, int] | None = None,
    ) -> "MemoryLosses":
        """Prepare for a run's events; ``partitions`` are those of keys."""
        losses = cls(ledger, needed, partitions or {})
        for table in tables:
            losses.tables.setdefault(table.node_id, []).append(table)
        losses._loss_sequences = {event.sequence for event in events if event.cause in _LOSSES}
        lost = {event.key for event in events if event.cause in _LOSSES}
        for event in events:
            if event.key in lost:
                losses._events.setdefault(event.key, []).append(event)
        return losses

    def exceeded_by(self, key: bytes, dot: Dot) -> tuple[StoreEvent, ...]:
        """Return the losses by which a version was lost beyond the fault model; empty if it was not."""
        if key not in self._events:
            return ()
        name = (key, dot)
        if name not in self._known:
            self._known[name] = self._follow(key, dot)
        return self._known[name]

    def _follow(self, key: bytes, dot: Dot) -> tuple[StoreEvent, ...]:
        if key not in self._steps:
            self._steps[key] = _that_matter(self._events[key])
            self._first[key] = _first_steps(self._steps[key])
        steps, first = self._steps[key], self._first[key]
        covering = {dot, *self.ledger.successors(key, dot)}
        begin = min((first[each] for each in covering if each in first), default=len(steps))
        return self.exceeded(
            key,
            (
                (event, not covering.isdisjoint(before), not covering.isdisjoint(after))
                for event, before, after in islice(steps, begin, None)
            ),
        )

    def exceeded(self, key: bytes, steps: Iterable[tuple[StoreEvent, bool, bool]]) -> tuple[StoreEvent, ...]:
        """Return the losses by which something of a key was lost beyond the fault model; empty if it was not. A step is
        an event of the key with whether its place held that thing before, and after."""
        stores: set[str] = set()
        losses: dict[tuple[str, int], StoreEvent] = {}
        needed = self.needed(key)
        for event, held, holds in steps:
            if held and (event.cause in _LOSSES or event.sequence in self._loss_sequences):
                losses.setdefault((event.node_id, event.incarnation), event)
                if len(losses) >= self._allowed(event, key):
                    return tuple(losses.values())
            if not event.place:
                (stores.add if holds else stores.discard)(event.node_id)
                if holds and len(stores) >= needed:
                    losses.clear()
        return ()

    def _allowed(self, loss: StoreEvent, key: bytes) -> int:
        """Return how many losses are too many, by the table of the process that lost its memory."""
        known = (table for table in reversed(self.tables.get(loss.node_id, ())) if table.sequence < loss.sequence)
        table = next(known, None)
        owners, needed = max(map(len, self._owners(table, key)), default=0), self.needed(key)
        return min(needed, owners) or needed

    def _owners(self, table: TableEvent | None, key: bytes) -> Sequence[tuple[str, ...]]:
        """Return the owners of the partition of a key; of all partitions where that is not known."""
        if table is None:
            return ()
        partition = self.partitions.get(key)
        return table.owners if partition is None else table.owners[partition : partition + 1]


def with_removals_as_losses(evidence: Evidence) -> Sequence[StoreEvent]:
    """Return the store events. What a node discards after it left or was removed is lost, as in a restart."""
    removals = {(node_id, at_s) for at_s, node_id, name, _ in evidence.notes if name == "ring.own_place_removed"}

    def is_loss(event: StoreEvent) -> bool:
        partition = evidence.partitions.get(event.key)
        is_former_owner = partition is not None and bool(evidence.tables) and not _owned(evidence, event, partition)
        return is_former_owner or (event.node_id, event.at_s) in removals

    return [
        attrs.evolve(event, cause=StoreCause.LOST) if event.cause is StoreCause.DISCARD and is_loss(event) else event
        for event in evidence.store_events
    ]


def _that_matter(events: Sequence[StoreEvent]) -> list[_Step]:
    """Return the events of a key that can change what ``exceeded`` finds of any version: all losses; and up to the last
    of them, what stores held otherwise than before, or for the first time since a loss."""
    steps: list[_Step] = []
    holding: dict[str, Collection[Dot]] = {}
    for event in events:
        after = dots_of(event.after)
        if event.cause in _LOSSES:
            holding.clear()
            steps.append((event, dots_of(event.before), after))
        elif not event.place and holding.get(event.node_id) != after:
            holding[event.node_id] = after
            steps.append((event, (), after))
    while steps and steps[-1][0].cause not in _LOSSES:
        steps.pop()
    return steps


def _first_steps(steps: Sequence[_Step]) -> dict[Dot, int]:
    """Return the number of the first step that each dot is in."""
    first: dict[Dot, int] = {}
    for number, (_, before, after) in enumerate(steps):
        for dot in (*before, *after):
            first.setdefault(dot, number)
    return first


def was_told(evidence: Evidence, key: bytes, losses: Sequence[StoreEvent]) -> bool:
    """Return whether some node said that the memory of a key's partition was lost, after the first of these losses; or
    nobody had to know, or nobody has had the time to find out."""
    partition = evidence.partitions.get(key)
    if partition is None or not evidence.converged or any(event.place for event in losses):
        return True
    if not all(_owned(evidence, event, partition) for event in losses) or founded_since(evidence, losses[-1].sequence):
        return True
    return any(
        name == "memory.lost"
        and at_s >= losses[0].at_s
        and (partition in fields["among_them"] or fields["partitions"] > len(fields["among_them"]))
        for at_s, _, name, fields in evidence.notes
    )


def founded_since(evidence: Evidence, sequence: int) -> bool:
    """Return whether a cluster was founded after a moment: only founders serve with a complete memory at once. Nobody
    in it knows of one that was before, and who spoke with that one is refused."""
    serving = (each for each in evidence.machines if each.kind == "serving" and each.sequence > sequence)
    return any(each.detail.get("complete") for each in serving)


def _owned(evidence: Evidence, event: StoreEvent, partition: int) -> bool:
    """Return whether a node was an owner by the last table that it used before an event."""
    used = [each for each in evidence.tables if each.node_id == event.node_id and each.sequence < event.sequence]
    return bool(used) and any(event.node_id in owners for owners in used[-1].owners[partition : partition + 1])
