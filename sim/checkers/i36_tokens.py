"""I36: of the callers that delete a one-time token, exactly one gets true, and no later read shows the token.

A token is the first value of its key. See ``directed.tokens``, whose faults excuse nothing.
"""

from typing import Final

from ..recording.evidence import Evidence, Violation
from ..recording.history import OperationKind, Outcome
from .case import Case
from .ordering import is_earlier, named

PREFIX: Final = b"one-time:"


def check(evidence: Evidence) -> list[Violation]:
    """Return a violation for each token without a single winner, and each read of a deleted one."""
    found = []
    for key, operations in Case.of(evidence).operations.items():
        if not key.startswith(PREFIX):
            continue
        issue, *later = sorted(operations, key=lambda each: each.call_sequence)
        deletes = [each for each in later if each.kind is OperationKind.DELETE]
        results = [each.result for each in deletes if not each.arguments.get("many")]
        if results and results.count(True) != 1:
            found.append(Violation("I36", key, f"its deletes returned {results}", (deletes[0].call_sequence,)))
        for read in later:
            is_after = any(each.outcome is Outcome.OK and is_earlier(each, read) for each in deletes)
            if is_after and issue.arguments["value"] in (read.result, *read.metadata.get("siblings", ())):
                found.append(Violation("I36", key, f"{named(read)} shows the deleted token", (read.call_sequence,)))
    return found
