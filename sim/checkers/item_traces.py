"""What the stores did with one item of a collection: who had it, and why each let it go.

What: ``Trace.of`` goes through the events of a key with a question that each record answers with yes or no: *do you
know of this?* ``excuse`` returns the lawful reason why that knowledge may be gone: an eviction, an expiry, an
invalidation, a hint that was lost aloud, or more memories lost than the fault model has.

Invariant: only what happened to a record that knew of the item excuses its end; what befell the key before, after, or
where nobody knew of the item, does not.

Why not the ledger: it follows the versions of a key. Each write of a collection makes one and sends what it changed, so
that who holds a version need not hold what the writes before it brought.
"""

from collections.abc import Callable, Mapping

import attrs

from dynacache.versioning.collected import Collection

from ..recording.history import StoreCause, StoreEvent
from .case import Case

__all__ = ["Trace"]

_ENDS = {
    StoreCause.EVICT: "evicted",
    StoreCause.EXPIRE: "expired",
    StoreCause.INVALIDATE: "invalidated",
}


@attrs.frozen
class Trace:
    """The life of one item, or of what is known of it."""

    case: Case
    key: bytes
    steps: tuple[tuple[StoreEvent, bool, bool], ...]
    """Each event of the key, with whether its record knew before, and after."""

    @classmethod
    def of(cls, case: Case, key: bytes, knows: Callable[[Collection], bool]) -> "Trace":
        """Ask every record that any place ever had of a key."""
        answers: dict[bytes | None, bool] = {None: False}

        def answer(record: bytes | None) -> bool:
            known = answers.get(record)
            if known is None:
                assert record is not None
                known = answers[record] = knows(case.collection(record))
            return known

        events = case.events_of(key)
        return cls(case, key, tuple((event, answer(event.before), answer(event.after)) for event in events))

    @staticmethod
    def ended(case: Case, key: bytes, knows: Callable[[Collection], bool], tags: tuple[bytes, ...]) -> bool:
        """Return whether some place that knew was evicted, expired or invalidated: an excuse that costs little to find,
        where thousands of items went with their key. Only what has one of its tags, or its key, is invalidated."""
        ends = _lawful_ends(case, key, tags)
        return any(
            knows(case.collection(event.before)) and (event.after is None or not knows(case.collection(event.after)))
            for event in case.events_of(key)
            if event.cause in ends and event.before is not None
        )

    @property
    def first(self) -> StoreEvent | None:
        """The event by which a place first knew."""
        return next((event for event, _, knows in self.steps if knows), None)

    def holders(self) -> list[str]:
        """Return the nodes whose stores know at the end."""
        knowing: dict[str, bool] = {}
        for event, _, knows in self.steps:
            if not event.place:
                knowing[event.node_id] = knows
        return [node_id for node_id, knows in knowing.items() if knows and node_id in self.case.evidence.snapshots]

    def excuse(self, tags: tuple[bytes, ...] | None = None) -> str:
        """Return why it may lawfully be gone, empty if nothing says so. It may have any tag if none are given."""
        if tags is None:
            (tags,) = self.case.invalidations.all_tags()
        first = self.first
        if first is not None and self.case.invalidations.ends(self.key, first.hybrid_ms << 16, tags):
            return "invalidated"
        causes = [event.cause for event, knew, knows in self.steps if knew and not knows]
        ends = _lawful_ends(self.case, self.key, tags)
        for cause in causes:
            if cause in ends:
                return ends[cause]
        if self.key in self.case.lost_hints:
            return "lost with a hint"
        if self.case.losses.exceeded(self.key, self.steps):
            return "lost with too many memories"
        refused = any(self.key in snapshot.refused for snapshot in self.case.evidence.snapshots.values())
        handed_over = StoreCause.DISCARD in causes or StoreCause.REMOVE in causes
        return "refused by a full store" if refused and handed_over else ""


def _lawful_ends(case: Case, key: bytes, tags: tuple[bytes, ...]) -> Mapping[StoreCause, str]:
    """Return by which causes something with these tags may go."""
    if case.invalidations.ends(key, 0, tags):
        return _ENDS
    return {cause: text for cause, text in _ENDS.items() if cause is not StoreCause.INVALIDATE}
