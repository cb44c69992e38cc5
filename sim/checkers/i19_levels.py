"""I19: a request that names no level is served at its namespace's default.

Its receipt must name a level that the coordinator's settings had between the call and the return. A node that may have
missed writes raises a read from ``one`` to ``quorum``.
"""

from collections.abc import Iterable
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
_QUICK_SHARE = 0.1
"""A mean delay below this share of a coordinator's patience makes no replica time out."""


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
        with Case.of(evidence).examining("I19", operation):
            is_allowed = receipt["level"] in expected or exempt(
                "I19", Exemption.LAGGING_NODE, is_raised and _lags(evidence, coordinator, operation)
            )
        if not is_allowed:
            names = " or ".join(sorted(level.name.lower() for level in expected))
            text = (
                f"operation {operation.number} ({operation.kind.value}) named no level and was served by {coordinator} "
                f"at {Level(receipt['level']).name.lower()}, expected {names}"
            )
            found.append(Violation("I19", operation.key, text, (operation.call_sequence,)))
    return found


def _was_set(changes: Iterable[tuple[float, str, bool]], node_id: str, begin_s: float, end_s: float) -> bool:
    """Return whether a node's flag was set at some time in an interval."""
    own = [(at_s, is_set) for at_s, node, is_set in changes if node == node_id and at_s <= end_s]
    earlier = sum(at_s < begin_s for at_s, _ in own)
    return any(is_set for _, is_set in own[max(0, earlier - 1) :])


def _lags(evidence: Evidence, node_id: str, read: OperationRecord) -> bool:
    """Return whether a node took itself for lagging during a read, after a fault or where replicas can time out."""
    end_s, options = read.return_s or evidence.end_s, evidence.options
    if not any(_was_set(each, node_id, read.call_s, end_s) for each in (evidence.lag_changes, evidence.doubt_changes)):
        return False
    is_slow = options.delay_mean_s > _QUICK_SHARE * min(options.replica_timeout_ms / 1000, _LEAST_PATIENCE_S)
    if is_slow or options.fsync == "always":  # an acknowledgement waits for several syncs
        return True
    begin_s = read.call_s - _CATCH_UP_S
    return not Case.of(evidence).conditions.is_healthy(begin_s, end_s) or any(
        each.place and begin_s <= each.at_s <= end_s for each in evidence.store_events
    )
