"""I19: a request that names no level is served at that of its namespace.

What: the receipt of each such read and write names a level that its coordinator's settings said at some moment between
call and return; where they said none, that of the node's configuration. A node that may have missed writes raises
reads from ``one`` to ``quorum``.

Invariant kept by: ``coordinator.dispatch.gate``, ``namespaces.settings``. That a level is what it promises is for the
judges of reads and writes to say, who take the receipt at its word.
"""

from math import inf
from typing import Final

from dynacache.types import Level

from ..recording.evidence import Evidence, Violation
from ..recording.history import OperationKind, Outcome
from .exemptions import exempt
from .held_settings import held_between, settings_of
from .invalidations import namespace_of

__all__ = ["check"]

_LEVELS: Final = {"one": Level.ONE, "quorum": Level.QUORUM, "strict_quorum": Level.STRICT_QUORUM, "all": Level.ALL}
_UNCONFIGURED: Final = {True: Level.ONE, False: Level.QUORUM}
"""Of reads, and of writes."""


def check(evidence: Evidence) -> list[Violation]:
    """Return a violation for each request that was served at a level which nobody had asked for."""
    unnamed = [each for each in evidence.history if each.metadata.get("unnamed") and each.outcome is Outcome.OK]
    spans = settings_of(evidence) if unnamed else {}
    first_hint_s = next((event.at_s for event in evidence.store_events if event.place), inf)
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
        may_lag = evidence.options.loss_rate or any(evidence.start_s + each.at_s <= end_s for each in evidence.faults)
        may_lag = may_lag or first_hint_s <= end_s  # a slow network alone can make a replica miss a write
        if receipt["level"] not in expected and not exempt("I19", "lagging node read a quorum", is_raised and may_lag):
            names = " or ".join(sorted(level.name.lower() for level in expected))
            text = (
                f"operation {operation.number} ({operation.kind.value}) named no level and was served by {coordinator} "
                f"at {Level(receipt['level']).name.lower()}, expected {names}"
            )
            found.append(Violation("I19", operation.key, text, (operation.call_sequence,)))
    return found
