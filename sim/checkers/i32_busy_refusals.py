"""I32: a request that was refused as busy is never applied.

In every run, no node may be handed such a request afterwards. The writes of ``workload.crowds`` have a key each, so for
them no store may change either.
"""

from ..recording.evidence import Evidence, Violation


def check(evidence: Evidence) -> list[Violation]:
    """Return a violation for each refused request that has started, and for each of their keys that was stored."""
    refused = {write.key for write in evidence.crowd_writes if write.was_busy}
    stored = {event.key: event.node_id for event in evidence.store_events if event.key in refused}
    found = [Violation("I32", key, f"{node} stored a write that was refused as busy") for key, node in stored.items()]
    for node, request in evidence.started_refusals:
        found.append(Violation("I32", None, f"{node} refused {request} as busy, and started it"))
    return found
