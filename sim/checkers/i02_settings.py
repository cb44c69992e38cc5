"""I2 for namespace settings: at rest all nodes hold the same, and none older than an acknowledged change."""

from collections.abc import Iterator

from dynacache.core.metadata.namespaces import SETTINGS_KIND
from dynacache.types import Level

from ..recording.evidence import Evidence, Violation
from ..recording.history import OperationKind, OperationRecord, Outcome
from .conditions import EXITS
from .exemptions import Exemption, exempt
from .invalidations import all_down_since, lost_while_spreading


def check(evidence: Evidence) -> Iterator[Violation]:
    """Yield a violation for each namespace whose settings differ between nodes, and each change that was undone."""
    if not evidence.converged or evidence.stopped_early:
        return
    held = {node_id: snapshot.settings for node_id, snapshot in evidence.snapshots.items()}
    for name in sorted({name for settings in held.values() for name in settings}):
        versions = {node_id: settings[name][0] for node_id, settings in held.items() if name in settings}
        # Each node forgets a dropped namespace by its own clock.
        if len({settings.get(name) for settings in held.values()} - {None}) > 1 or _is_missing(held, name):
            shown = ", ".join(f"{node_id} {versions.get(node_id, 'nothing')}" for node_id in sorted(held))
            yield Violation("I2", None, f"the settings of {name[1:]!r} differ: {shown}")
    for operation in evidence.history:
        if operation.kind is not OperationKind.CONFIGURE or operation.outcome is not Outcome.OK:
            continue
        name = SETTINGS_KIND + operation.arguments.get("namespace", b"")
        older = sorted(
            node_id for node_id, settings in held.items() if settings.get(name, (0, b""))[0] < operation.result
        )
        if not older or operation.level < Level.QUORUM:
            continue
        all_down = all_down_since(evidence, operation.return_sequence or operation.call_sequence)
        is_lost = all_down or lost_while_spreading(evidence, operation) or _outlived_quorum(evidence, operation, name)
        if not exempt("I2", Exemption.SETTINGS_LOST, is_lost):
            text = f"operation {operation.number} (configure, acknowledged as version {operation.result}) is undone at "
            yield Violation("I2", None, text + ", ".join(older), (operation.call_sequence,))


def _outlived_quorum(evidence: Evidence, change: OperationRecord, name: bytes) -> bool:
    """Return whether the other nodes were unreachable or discarded the entry, while a quorum had lost its data."""
    moments_s = [at_s for at_s, _, event, _ in evidence.notes if event == "namespace.settings_lost"]
    moments_s += [each.discarded[1] for each in evidence.catalogue if each.name == name and each.discarded]
    exits = [e for e in evidence.machines if e.kind in EXITS and not e.detail.get("is_durable")]

    def lacking(at_s: float) -> set[str]:
        learned = [each for each in evidence.catalogue if each.name == name and each.at_s <= at_s]
        return {
            lost.node_id
            for lost in exits
            if change.call_s < lost.at_s <= at_s
            and not any(each.node_id == lost.node_id and each.sequence > lost.sequence for each in learned)
        }

    return any(2 * len(lacking(at_s)) > evidence.options.nodes for at_s in moments_s)


def _is_missing(held: dict[str, dict[bytes, tuple[int, bytes]]], name: bytes) -> bool:
    """Return whether some nodes know a namespace, not as dropped, and some do not know it."""
    known = [settings[name] for settings in held.values() if name in settings]
    return len(known) < len(held) and any(value for _, value in known)
