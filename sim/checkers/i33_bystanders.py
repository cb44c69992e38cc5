"""I33: one slow or paused node does not delay the writes of connections that do not need it (``workload.crowds``)."""

from typing import Final

from ..recording.evidence import Evidence, Violation

PROMPT_S: Final = 0.1
"""Enough to connect and to ask another replica instead, and less than any answer of the slow node takes."""


def check(evidence: Evidence) -> list[Violation]:
    """Return a violation for each write of a bystander that has failed or waited."""
    found = []
    for write in evidence.crowd_writes:
        if write.is_bystander and (write.elapsed_s > PROMPT_S or not write.is_acknowledged):
            outcome = "took" if write.is_acknowledged else "failed after"
            text = f"a write that does not need the slow node {outcome} {write.elapsed_s:.2f} s"
            found.append(Violation("I33", write.key, text))
    return found
