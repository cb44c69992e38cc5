"""The invalidations of a run: which operations and which epochs cover which versions.

A version's tags are those that its writer gave, and patterns are matched by separate code here, so a node that loses a
tag or matches differently is caught.
"""

from math import inf

import attrs

from dynacache.common.namespaces.names import NAME_AT, prefix_length
from dynacache.common.wire.marker_names import ALL_TAGS, FLUSH, MARKER_PREFIX, PATTERN, TAG, parse_marker_name
from dynacache.core.metadata.namespaces import SETTINGS_KIND

from ..faults.schedule import Fault
from ..options import write_quorum
from ..recording.evidence import CatalogueEvent, Evidence, MachineEvent
from ..recording.history import OperationKind, OperationRecord, Outcome
from .conditions import EXITS, FSYNC_WINDOWS_S

INVALIDATORS = frozenset({OperationKind.INVALIDATE_TAG, OperationKind.INVALIDATE_PATTERN, OperationKind.FLUSH})
"""Operations that invalidate by an epoch."""

_RECONNECT_S = 10.0
"""A member may stay unreachable for this long after a fault has ended."""
_SKEW_S = 1.0
"""Twice the allowed skew."""
_CLOCK_FAULTS = frozenset({"clock_offset", "clock_drift", "clock_wrong"})
_RESTARTS = frozenset({"crash", "stop", "join", "wipe", "blackout", "leave", "remove", "power", "disk_damage"})
"""Faults after which a process has not measured the clocks of unreachable members."""
_KINDS = {TAG: OperationKind.INVALIDATE_TAG, PATTERN: OperationKind.INVALIDATE_PATTERN, FLUSH: OperationKind.FLUSH}


@attrs.define(eq=False)
class Invalidations:
    """The invalidations of one run."""

    epochs: dict[tuple[int, bytes, bytes], int]
    """(kind, namespace, tag or pattern) -> the latest epoch that any node knew."""
    kept: dict[tuple[int, bytes, bytes], int]
    """The latest epoch that reached a process which ran to the end, and was not discarded for a wrong date."""
    operations: tuple[OperationRecord, ...]
    """The operations that may have had an effect, in order of their call."""
    tags: dict[bytes, tuple[bytes, ...]]
    """By the value that was written."""
    settled_s: dict[int, float]
    """By operation number, as ``settled_at_s`` returns it."""

    @classmethod
    def of(cls, evidence: Evidence) -> "Invalidations":
        """Read a run."""
        ended = {(event.node_id, event.incarnation) for event in evidence.machines if event.kind in EXITS}
        epochs: dict[tuple[int, bytes, bytes], int] = {}
        kept: dict[tuple[int, bytes, bytes], int] = {}
        for event in evidence.catalogue:
            if event.name[:1] == MARKER_PREFIX:
                name = parse_marker_name(event.name)
                epochs[name] = max(event.stamp, epochs.get(name, 0))
                if (event.node_id, event.incarnation) not in ended and not event.discarded:
                    kept[name] = max(event.stamp, kept.get(name, 0))
        operations = tuple(record for record in evidence.history if record.kind in INVALIDATORS)
        tags = {
            record.arguments["value"]: tuple(record.arguments["tags"])
            for record in evidence.history
            if record.arguments.get("tags") and "value" in record.arguments
        }
        return cls(epochs, kept, operations, tags, settled_at_s(evidence))

    def tags_of(self, value: bytes | None) -> tuple[bytes, ...]:
        """Return the tags that a value was written with."""
        return () if value is None else self.tags.get(value, ())

    def all_tags(self) -> tuple[bytes, ...]:
        """Return every tag that was invalidated."""
        return tuple(sorted({argument for kind, _, argument in self.epochs if kind == TAG}))

    def ends(self, key: bytes, time: int, tags: tuple[bytes, ...], *, kept: bool = False) -> bool:
        """Return whether an epoch covers a version of this time with these tags. ``kept`` ignores lost epochs."""
        epochs = self.kept if kept else self.epochs
        return any(stamp >= time and applies(name, key, tags) for name, stamp in epochs.items())

    def may_cover(self, write: OperationRecord, tags: tuple[bytes, ...]) -> bool:
        """Return whether a client asked for an invalidation that may cover a write with these tags."""
        return any(
            each.outcome is not Outcome.FAILED
            and concerns(each, write.key, tags)
            and write.call_s <= self.settled_s[each.number]
            for each in self.operations
        )


def settled_at_s(evidence: Evidence) -> dict[int, float]:
    """Return, by the number of each invalidation, the time after which it must spare a write that begins."""
    return {
        each.number: (each.return_s or inf) + clock_doubt_s(evidence, each)
        if each.outcome is Outcome.OK and "uncertain" not in each.metadata
        else inf
        for each in evidence.history
        if each.kind in INVALIDATORS
    }


def clock_doubt_s(evidence: Evidence, invalidation: OperationRecord) -> float:
    """Return how wrong the node that dated an invalidation may have been about an unreachable member's clock.

    That takes two faults. One makes the member unreachable. The other moves a clock after it was last measured, or
    restarts the measuring node.
    """
    at_s = (invalidation.return_s or evidence.end_s) - evidence.start_s
    begun = [fault for fault in evidence.faults if fault.at_s <= at_s]
    clocks = [fault for fault in begun if fault.kind in _CLOCK_FAULTS]
    wrong = [fault for fault in clocks if fault.kind == "clock_wrong"]
    if any(invalidation.call_s - evidence.start_s <= _end_s(fault) + _RECONNECT_S for fault in wrong):
        return _SKEW_S + max(abs(float(fault.arguments["offset_ms"])) for fault in wrong) / 1000
    others = [fault for fault in begun if fault.kind not in _CLOCK_FAULTS]
    active = [fault for fault in others if fault.kind in _RESTARTS or _end_s(fault) + _RECONNECT_S >= at_s]
    if not active:
        return 0.0
    options = evidence.options
    measured_s = min(fault.at_s for fault in active) - options.nodes - 1  # a node measures one peer per second
    has_moved = any(fault.at_s >= measured_s or measured_s <= _end_s(fault) <= at_s for fault in clocks)
    is_unmeasured = measured_s < -options.nodes or (len(active) > 1 and any(each.kind in _RESTARTS for each in active))
    if has_moved or (is_unmeasured and (clocks or options.clock_offset_ms)):
        return _SKEW_S
    drifts_ppm = [abs(float(fault.arguments.get("parts_per_million", 0))) for fault in clocks]
    return 2e-6 * max([options.clock_drift_ppm, *drifts_ppm]) * (at_s - measured_s)


def _end_s(fault: Fault) -> float:
    return fault.at_s + sum(float(value) for name, value in fault.arguments.items() if name.endswith("_s"))


def concerns(invalidation: OperationRecord, key: bytes, tags: tuple[bytes, ...]) -> bool:
    """Return whether an invalidation is about a qualified key whose value has these tags."""
    return applies(_epoch_name(invalidation), key, tags)


def _epoch_name(invalidation: OperationRecord) -> tuple[int, bytes, bytes]:
    argument = invalidation.arguments.get("tag") or invalidation.arguments.get("pattern") or b""
    kind = next(kind for kind, each in _KINDS.items() if each is invalidation.kind)
    return kind, invalidation.arguments.get("namespace", b""), argument


def lost_while_spreading(evidence: Evidence, operation: OperationRecord) -> bool:
    """Return whether a quorum of the nodes that held a change of the catalogue lost it before all others had it."""
    namespace = operation.arguments.get("namespace", b"")
    named = [each for each in evidence.catalogue if is_entry_of(operation, each.name)]
    before = max((each.stamp for each in named if each.sequence < operation.call_sequence), default=0)
    events: list[CatalogueEvent | MachineEvent] = [each for each in named if each.stamp > before]
    events += evidence.machines
    members: set[str] = set()
    holders: set[str] = set()
    lost = 0
    for event in sorted(events, key=lambda each: each.sequence):
        if isinstance(event, CatalogueEvent):
            holders.add(event.node_id)
        elif event.kind == "serving":
            members.add(event.node_id)
        elif event.kind in EXITS and not event.detail.get("is_durable"):
            if holders >= members and holders:
                break
            lost += event.node_id in holders
            holders.discard(event.node_id)
    return lost >= write_quorum(evidence.options, namespace.decode())


def lost_unsynced(evidence: Evidence, operation: OperationRecord) -> bool:
    """Return whether all nodes lost power before they had to sync an invalidation, and none restarted with it."""
    window_s = FSYNC_WINDOWS_S.get(evidence.options.fsync, 0.0)
    if not window_s or operation.return_s is None:
        return False
    outages_s = [evidence.start_s + fault.at_s for fault in evidence.faults if fault.kind == "power"]
    named = [each for each in evidence.catalogue if is_entry_of(operation, each.name)]
    before = max((each.stamp for each in named if each.sequence < operation.call_sequence), default=0)
    # The reply may be in transit during the outage. A retry, however, may have been answered after the restart.
    is_retried = operation.metadata.get("attempts", 1) > 1
    earliest_s = operation.return_s if is_retried else -inf

    def is_lost_at(outage_s: float) -> bool:
        """An invalidation that is made after the restart has another stamp, and says nothing about this one."""
        stamps = {each.stamp for each in named if each.stamp > before and each.at_s <= outage_s}
        return bool(stamps) and all(each.at_s <= outage_s for each in named if each.stamp in stamps)

    return any(earliest_s <= at_s < operation.return_s + window_s and is_lost_at(at_s) for at_s in outages_s)


def is_entry_of(operation: OperationRecord, name: bytes) -> bool:
    """Return whether an operation sets the catalogue entry of this name."""
    if operation.kind is OperationKind.CONFIGURE:
        return bool(name == SETTINGS_KIND + operation.arguments.get("namespace", b""))
    return name[:1] == MARKER_PREFIX and parse_marker_name(name) == _epoch_name(operation)


def all_down_since(evidence: Evidence, sequence: int) -> bool:
    """Return whether at some time after this moment no node was running."""
    serving: set[tuple[str, int]] = set()
    for event in evidence.machines:
        process = (event.node_id, event.incarnation)
        if event.kind == "serving":
            serving.add(process)
        elif event.kind in EXITS and process in serving:
            serving.remove(process)
            if not serving and event.sequence > sequence:
                return True
    return False


def applies(name: tuple[int, bytes, bytes], key: bytes, tags: tuple[bytes, ...]) -> bool:
    """Return whether an epoch of this kind, namespace and argument is about a qualified key with these tags."""
    kind, namespace, argument = name
    own, plain = namespace_of(key)
    if namespace != own:
        return False
    if kind == TAG:
        return argument in tags
    if kind == ALL_TAGS:
        return bool(tags)
    return kind == FLUSH or matches(argument, plain)


def namespace_of(key: bytes) -> tuple[bytes, bytes]:
    """Return (namespace, the user's key) of a qualified key."""
    if key[:1] != b"\x00":
        return b"", key
    end = prefix_length(key)
    return key[NAME_AT:end], key[end:]


def matches(pattern: bytes, key: bytes) -> bool:
    """Return whether a pattern of literal bytes, ``*`` and ``?`` matches a whole key."""
    if not pattern:
        return not key
    if pattern[:1] == b"*":
        return any(matches(pattern[1:], key[at:]) for at in range(len(key) + 1))
    return bool(key) and pattern[:1] in (b"?", key[:1]) and matches(pattern[1:], key[1:])
