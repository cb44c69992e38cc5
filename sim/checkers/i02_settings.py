"""I2 for namespace settings: at rest all nodes hold the same, and none older than an acknowledged change."""

from collections.abc import Iterator

from dynacache.cluster.metadata.namespaces import SETTINGS_KIND
from dynacache.types import Level

from ..recording.evidence import Evidence, Violation
from ..recording.history import OperationKind, Outcome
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
        if not exempt("I2", Exemption.SETTINGS_LOST, all_down or lost_while_spreading(evidence, operation)):
            text = f"operation {operation.number} (configure, acknowledged as version {operation.result}) is undone at "
            yield Violation("I2", None, text + ", ".join(older), (operation.call_sequence,))


def _is_missing(held: dict[str, dict[bytes, tuple[int, bytes]]], name: bytes) -> bool:
    """Return whether some nodes know a namespace, not as dropped, and some do not know it."""
    known = [settings[name] for settings in held.values() if name in settings]
    return len(known) < len(held) and any(value for _, value in known)
