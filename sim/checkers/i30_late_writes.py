"""I30: a write that a pause has delayed never undoes a confirmed write that began after its caller stopped waiting.

See ``workload.late_writes``. There are no exemptions: the other checkers let a write with an unknown outcome take
effect at any time, so they cannot see this.
"""

from ..recording.evidence import Evidence, Violation
from ..workload.late_writes import CONFIRMED


def check(evidence: Evidence) -> list[Violation]:
    """Return a violation for each key that has lost its confirmed value."""
    return [
        Violation("I30", race.key, f"a late {race.write} sent to {race.node} left {race.found!r}, not {CONFIRMED!r}")
        for race in evidence.races
        if race.found != CONFIRMED
    ]
