"""I44: a write with a context replaces exactly the values that its writer had read.

See ``workload.carts``. No acknowledged value disappears unless a writer had read it, and no read has a value twice.
A value that an acknowledged write had read is gone at the end, unless its own write was still being retried.
"""

from collections.abc import Iterator, Sequence

from ..recording.carts import Visit
from ..recording.evidence import Evidence, Violation
from ..recording.history import Outcome
from ..workload.carts import AUDIT


def check(evidence: Evidence) -> list[Violation]:
    """Return a violation for each value with a wrong fate."""
    carts: dict[bytes, list[Visit]] = {}
    for visit in evidence.visits:
        carts.setdefault(visit.key, []).append(visit)
    return [Violation("I44", key, text) for key, visits in carts.items() for text in _faults(visits)]


def _faults(visits: Sequence[Visit]) -> Iterator[str]:
    yield from (f"a read has a value twice: {each.read}" for each in visits if len(set(each.read)) < len(each.read))
    audit = next((each for each in visits if each.action == AUDIT), None)
    if audit is None or audit.outcome is not Outcome.OK:
        yield "the audit has failed without a fault"
        return
    writes = [each for each in visits if each is not audit]
    may_be_replaced = {value for each in writes if each.outcome is not Outcome.FAILED for value in each.read}
    replaced = {value for each in writes if each.outcome is Outcome.OK for value in each.read}
    for write in (each for each in writes if each.action == "set"):
        value = write.number
        if value not in audit.read:
            if write.outcome is Outcome.OK and value not in may_be_replaced:
                yield f"{value} was acknowledged, and is gone although no writer had read it"
        elif write.outcome is Outcome.FAILED:
            yield f"{value} was refused, but is stored"
        elif value in replaced and not write.was_retried:
            yield f"{value} is still there, although an acknowledged write had read it"
