"""I34: a cluster connection's writes to one slot are all applied, in order (``workload.slot_pipelines``)."""

from itertools import pairwise

from ..recording.evidence import Evidence, Violation


def check(evidence: Evidence) -> list[Violation]:
    """Return a violation for each write that was never stored, or was stored before the one ahead of it."""
    if not evidence.slot_pipelines:
        return []
    first_stored = {event.key: event.sequence for event in reversed(evidence.store_events)}
    found = []
    for keys in evidence.slot_pipelines:
        found += [Violation("I34", key, "its write was dropped") for key in keys if key not in first_stored]
        for earlier, later in pairwise(key for key in keys if key in first_stored):
            if first_stored[later] < first_stored[earlier]:
                found.append(Violation("I34", later, f"it was stored before {earlier!r}", (first_stored[later],)))
    return found
