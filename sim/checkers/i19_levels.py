"""I19: a request that names no level is served at its namespace's default.

Its receipt must name a level that the coordinator's settings had between the call and the return. A node that may have
missed writes raises a read from ``one`` to ``quorum``.
"""

from typing import Final

from dynacache.types import Level

from ..recording.evidence import Evidence, Violation
from ..recording.history import OperationKind, OperationRecord, Outcome
from .case import Case
from .exemptions import Exemption, exempt
from .held_settings import held_between, settings_of
from .invalidations import namespace_of

_LEVELS: Final = {"one": Level.ONE, "quorum": Level.QUORUM, "strict_quorum": Level.STRICT_QUORUM, "all": Level.ALL}
_UNCONFIGURED: Final = {True: Level.ONE, False: Level.QUORUM}
"""Of reads, and of writes."""
_CATCH_UP_S = 10.0
_LEAST_PATIENCE_S = 0.15
"""A third of the shortest attempt of a client."""


def check(evidence: Evidence) -> list[Violation]:
    """Return a violation for each request that was served at a level which nobody had asked for."""
    unnamed = [each for each in evidence.history if each.metadata.get("unnamed") and each.outcome is Outcome.OK]
    spans = settings_of(evidence) if unnamed else {}
    found = []
    for operation in unnamed:
        receipt = operation.metadata.get("receipt")
        if not receipt:
            continue
        reads = operation.kind is OperationKind.GET
        option = "default_read_level" if reads else "default_write_level"
        about = spans.get(namespace_of(operation.key)[0], [])
        coordinator, end_s = receipt["coordinator"], operation.return_s or evidence.end_s
        said = [settings.get(option) for settings in held_between(about, coordinator, operation.call_s, end_s)]
        expected = {_LEVELS[name] if name else _UNCONFIGURED[reads] for name in said}
        is_raised = reads and Level.ONE in expected and receipt["level"] == Level.QUORUM
        if receipt["level"] in expected:
            continue
        if not exempt("I19", Exemption.LAGGING_NODE, is_raised and _may_lag(evidence, operation)):
            names = " or ".join(sorted(level.name.lower() for level in expected))
            text = (
                f"operation {operation.number} ({operation.kind.value}) named no level and was served by {coordinator} "
                f"at {Level(receipt['level']).name.lower()}, expected {names}"
            )
            found.append(Violation("I19", operation.key, text, (operation.call_sequence,)))
    return found


def _may_lag(evidence: Evidence, read: OperationRecord) -> bool:
    """Return whether a read came soon after a fault, or after a write that left a hint or gave up on a first owner."""
    begin_s, end_s = read.call_s - _CATCH_UP_S, read.return_s or evidence.end_s
    patience_s = min(evidence.options.replica_timeout_ms / 1000, _LEAST_PATIENCE_S)
    strays = (each for each in evidence.history if "owner" in each.arguments and begin_s <= each.call_s <= end_s)
    if any((each.return_s or evidence.end_s) - each.call_s >= patience_s for each in strays):
        return True
    return not Case.of(evidence).conditions.is_healthy(begin_s, end_s) or any(
        each.place and begin_s <= each.at_s <= end_s for each in evidence.store_events
    )
