"""I38: a full table of ghosts forgets its oldest, also for a ghost from another replica.

Otherwise the watermark jumps over the earlier writes that the store has missed, and the store refuses them.
"""

from dynacache.common.versioning.hybrid_clock import milliseconds

from ..recording.evidence import Evidence, Violation


def check(evidence: Evidence) -> list[Violation]:
    """Return a violation for each arriving ghost that raised a watermark although its table kept an older one."""
    found = []
    for ghost in evidence.dropped_ghosts:
        if 0 < ghost.oldest_kept < ghost.time:
            age_ms = milliseconds(ghost.time - ghost.oldest_kept)
            text = f"{ghost.node_id} forgot a new ghost of partition {ghost.partition}, and kept one {age_ms} ms older"
            found.append(Violation("I38", None, text, (ghost.sequence,)))
    return found
