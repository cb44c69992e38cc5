"""Which versions lost more replicas than the fault model allows.

A version is *exceeded* when W processes that held it, or a successor, have lost their memory and it was not copied
again in between. It counts as copied again when W stores hold it, or when the node that lost it has completed its state
transfer from owners that held it. A rolling restart therefore excuses nothing. With fewer than W owners left, as many
losses suffice as there are owners. The workers of a machine count once, unless the key's owners share a machine.

What a node discards after its clock ran ahead, or after it left the ring, counts as lost there.
"""

from collections import Counter
from collections.abc import Iterable, Iterator, Mapping, Sequence
from itertools import islice
from math import inf

import attrs

from dynacache.common.versioning.actors import Dot
from dynacache.common.versioning.kernel import COLLECTION, Version

from ..options import write_quorum
from ..recording.evidence import Evidence
from ..recording.history import OperationRecord, StoreCause, StoreEvent
from ..recording.ledger import Ledger, Seen, covered
from ..recording.states import decode
from ..scenario.machines import machine_of
from .invalidations import namespace_of

_State = tuple[Mapping[Dot, Version], Seen]


@attrs.define(eq=False)
class MemoryLosses:
    """The losses of memory in one run, by key and version."""

    evidence: Evidence
    ledger: Ledger
    _losses: set[int] = attrs.field(factory=set)
    """The sequence numbers of the events that are losses."""
    _events: dict[bytes, list[StoreEvent]] = attrs.field(factory=dict)
    """Of the keys that were lost at all, up to their last loss."""
    _states: dict[bytes | None, _State] = attrs.field(factory=lambda: {None: ({}, Seen({}))})
    _known: dict[tuple[bytes, Dot], tuple[StoreEvent, ...]] = attrs.field(factory=dict)

    @classmethod
    def of(cls, evidence: Evidence, ledger: Ledger) -> "MemoryLosses":
        """Find the losses among a run's store events."""
        losses = cls(evidence, ledger)
        removals = {(node_id, at_s) for at_s, node_id, name, _ in evidence.notes if name == "ring.own_place_removed"}
        last: dict[bytes, int] = {}
        for event in evidence.store_events:
            is_given_up = event.cause is StoreCause.DISCARD and (
                (event.node_id, event.at_s) in removals or losses._is_former_owner(event)
            )
            if is_given_up or event.cause in (StoreCause.LOST, StoreCause.CLEANSE):
                losses._losses.add(event.sequence)
                last[event.key] = event.sequence
        for event in evidence.store_events:
            if event.sequence <= last.get(event.key, 0):
                losses._events.setdefault(event.key, []).append(event)
        return losses

    def concern(self, key: bytes) -> bool:
        """Return whether any node lost a replica of a key."""
        return key in self._events

    def exceeded_by(self, key: bytes, dot: Dot) -> tuple[StoreEvent, ...]:
        """Return the losses that took a version beyond the fault model, or nothing."""
        if key in self._events and (key, dot) not in self._known:
            self._known[key, dot] = self._follow(key, dot)
        return self._known.get((key, dot), ())

    def of_touch(self, touch: OperationRecord) -> Iterator[tuple[StoreEvent, ...]]:
        """Yield the losses that took an expiry beyond the fault model. A touch sets it without a version of its own."""
        for dot in self.ledger.dots(touch.key) if self.concern(touch.key) else ():
            for event in self.ledger.touched.get((touch.key, dot), ()):
                if touch.call_sequence < event.sequence < (touch.return_sequence or inf):
                    yield self._follow(touch.key, dot, event)

    def _follow(self, key: bytes, dot: Dot, touched: StoreEvent | None = None) -> tuple[StoreEvent, ...]:
        mint = self.ledger.mints[key, dot]
        if mint.event.sequence > self._events[key][-1].sequence:
            return ()
        # The successors of a collection's delta do not carry its members.
        is_delta = mint.version.kind == COLLECTION
        line = {dot} if is_delta else {dot, *self.ledger.successors(key, dot)}

        def holds(record: bytes | None) -> bool:
            dots, seen = self._state(record)
            if touched and dot in dots:
                return dots[dot].expire_ms == self._state(touched.after)[0][dot].expire_ms
            return not line.isdisjoint(dots) or (is_delta and covered(seen, dot))

        stores: set[str] = set()
        losses: dict[tuple[str, int], tuple[StoreEvent, float]] = {}
        needed = write_quorum(self.evidence.options, namespace_of(key)[0].decode())
        for event in self._events[key]:
            if event.sequence < (touched or mint.event).sequence:
                continue
            if not event.place:
                (stores.add if holds(event.after) else stores.discard)(event.node_id)
            if event.sequence in self._losses and holds(event.before):
                losses = {process: loss for process, loss in losses.items() if loss[1] > event.at_s}
                has_sources = event.cause is StoreCause.LOST and not event.place and len(stores) >= max(1, needed - 1)
                loss = (event, self.recovered_s(event.node_id, event.at_s) if has_sources else inf)
                losses.setdefault((event.node_id, event.incarnation), loss)
                if self._count((node for node, _ in losses), mint.event, event) >= (
                    min(needed, len(self._owners(event))) or needed
                ):
                    return tuple(each for each, _ in losses.values())
            elif not event.place and event.node_id in stores and self._count(stores, mint.event, event) >= needed:
                losses.clear()
        return ()

    def _count(self, nodes: Iterable[str], *events: StoreEvent) -> int:
        """Count processes, but only those of one worker per machine if the owners were apart at all these events."""
        options = self.evidence.options
        processes = Counter(nodes)
        if options.workers == 1 or not all(map(self._has_owners_apart, events)):
            return processes.total()
        by_machine: Counter[int] = Counter()
        for node, count in processes.items():
            by_machine |= Counter({machine_of(options, node): count})
        return by_machine.total()

    def _has_owners_apart(self, event: StoreEvent) -> bool:
        owners = self._owners(event)
        return len({machine_of(self.evidence.options, owner) for owner in owners}) == len(owners)

    def _state(self, record: bytes | None) -> _State:
        if record is not None and record not in self._states:
            state = decode(record)
            self._states[record] = state.dots, Seen(state.context, state.cloud)
        return self._states[record]

    def recovered_s(self, node_id: str, exit_s: float) -> float:
        """Return when a node that restarted reported that it had all its data again."""
        for at_s, node, name, fields in self.evidence.notes:
            if name == "memory.complete" and node == node_id and at_s > exit_s:
                return inf if fields["memory_lost"] else at_s
        return inf

    def _owners(self, event: StoreEvent) -> Sequence[str]:
        """Return the owners of an event's key by its node's member table, or nothing if they are unknown."""
        partition = self.evidence.partitions.get(event.key)
        for table in reversed(self.evidence.tables) if partition is not None else ():
            if table.node_id == event.node_id and table.sequence < event.sequence:
                return next(islice(table.owners, partition, None), ())
        return ()

    def _is_former_owner(self, event: StoreEvent) -> bool:
        is_known = bool(self.evidence.tables) and event.key in self.evidence.partitions
        return is_known and event.node_id not in self._owners(event)

    def were_logged(self, losses: Sequence[StoreEvent]) -> bool:
        """Return whether a node logged ``memory.lost`` for these losses, or none could know of them.

        No node knows what a hint or a former owner held, or what there was before the cluster was founded again.
        """
        evidence = self.evidence
        partition = evidence.partitions.get(losses[0].key)
        if partition is None or not evidence.converged:
            return True
        if any(each.place or each.node_id not in self._owners(each) for each in losses):
            return True
        return founded_since(evidence, losses[-1].sequence) or any(
            name == "memory.lost"
            and at_s >= losses[0].at_s
            and (partition in fields["among_them"] or fields["partitions"] > len(fields["among_them"]))
            for at_s, _, name, fields in evidence.notes
        )


def founded_since(evidence: Evidence, sequence: int) -> bool:
    """Return whether a cluster was founded after a moment. Only founders are complete as soon as they serve."""
    serving = (each for each in evidence.machines if each.kind == "serving" and each.sequence > sequence)
    return any(each.detail.get("complete") for each in serving)
