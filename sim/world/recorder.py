"""Records a run's events in a global order, and hashes its trace.

The hash covers every event, and the time, receiver and bytes of every delivery. Hashing the bytes reveals
nondeterminism, such as set iteration order, long before a coarser trace would.
"""

from collections import Counter
from collections.abc import Mapping
from hashlib import blake2b
from struct import Struct
from typing import Any

import attrs

from dynacache.common.versioning.actors import Dot
from dynacache.core.events import Note
from dynacache.core.storage.changes import Repair

from ..recording.crowds import CrowdWrite
from ..recording.evidence import (
    BatchTaken,
    CatalogueEvent,
    Discarded,
    KeyHappening,
    MachineEvent,
    MembershipEvent,
    NodeReport,
    Notification,
    TableEvent,
    Traffic,
    VersionChange,
)
from ..recording.history import KeyHint, StoreEvent
from ..recording.memory import Declined, DroppedGhost, Forgetting
from .heap import Heap

_NOTHING: Mapping[str, int] = {}
_pack = Struct(">dHHI").pack


@attrs.define(eq=False, repr=False)
class Recorder:
    """The recording of one run."""

    heap: Heap
    sequence: int = 0
    store_events: list[StoreEvent] = attrs.field(factory=list)
    replaced_events: list[StoreEvent] = attrs.field(factory=list)
    key_hints: list[KeyHint] = attrs.field(factory=list)
    repair_writes: dict[tuple[str, int, int], Repair] = attrs.field(factory=dict)
    """The WRITE messages of repairs, by sender, request id and clock."""
    membership: list[MembershipEvent] = attrs.field(factory=list)
    tables: list[TableEvent] = attrs.field(factory=list)
    catalogue: list[CatalogueEvent] = attrs.field(factory=list)
    discarded: list[Discarded] = attrs.field(factory=list)
    batches: list[BatchTaken] = attrs.field(factory=list)
    happenings: list[KeyHappening] = attrs.field(factory=list)
    notifications: list[Notification] = attrs.field(factory=list)
    reports: list[NodeReport] = attrs.field(factory=list)
    """Of processes that have ended."""
    ended_repair: Counter[str] = attrs.field(factory=Counter)
    """What repair has cost and found in those processes."""
    misses_heard: Counter[int] = attrs.field(factory=Counter)
    reads_unheard: int = 0
    """As in ``Evidence``."""
    machines: list[MachineEvent] = attrs.field(factory=list)
    notes: list[tuple[float, str, str, dict[str, Any]]] = attrs.field(factory=list)
    traffic: list[Traffic] = attrs.field(factory=list)
    clock_answers: dict[str, list[float]] = attrs.field(factory=dict)
    """When each node took a peer's time."""
    version_changes: list[VersionChange] = attrs.field(factory=list)
    refused_merges: list[tuple[float, str, bytes]] = attrs.field(factory=list)
    declined: list[Declined] = attrs.field(factory=list)
    dropped_ghosts: list[DroppedGhost] = attrs.field(factory=list)
    forgettings: list[Forgetting] = attrs.field(factory=list)
    stale_replicas: list[tuple[float, str, int]] = attrs.field(factory=list)
    lagging: set[str] = attrs.field(factory=set)
    """The nodes that lag now."""
    lag_changes: list[tuple[float, str, bool]] = attrs.field(factory=list)
    doubt_changes: list[tuple[float, str, bool]] = attrs.field(factory=list)
    failovers: list[tuple[float, str, frozenset[str]]] = attrs.field(factory=list)
    avoided: list[tuple[str, float, float]] = attrs.field(factory=list)
    """As in ``Evidence``."""
    witnessed: dict[int, set[int]] = attrs.field(factory=dict)
    """Fingerprints of keys that repair asked a full store to remember, and the hybrid times of the versions."""
    slot_pipelines: list[tuple[bytes, ...]] = attrs.field(factory=list)
    crowd_writes: list[CrowdWrite] = attrs.field(factory=list)
    started_refusals: list[tuple[str, str]] = attrs.field(factory=list)
    without_context: dict[Dot, int] = attrs.field(factory=dict)
    """As in ``Evidence``."""
    coverage: Counter[str] = attrs.field(factory=Counter)
    messages: Counter[str] = attrs.field(factory=Counter)
    """Messages between nodes in the present phase, by name."""
    wire_bytes: Counter[str] = attrs.field(factory=Counter)
    _phase: str = "birth"
    _phase_began_s: float = attrs.field(init=False)
    _hash: Any = attrs.field(factory=lambda: blake2b(digest_size=16), init=False)
    _update: Any = attrs.field(init=False)

    def __attrs_post_init__(self) -> None:
        """Begin the first phase."""
        self._phase_began_s = self.heap.now_s
        self._update = self._hash.update

    def next_sequence(self) -> int:
        """Return the next number of the global order."""
        self.sequence += 1
        return self.sequence

    def stamp(self) -> tuple[int, float]:
        """Return the next number of the global order, and the virtual second."""
        self.sequence = sequence = self.sequence + 1
        return sequence, self.heap.now_s

    def delivered(self, receiver: int, kind: int, number: int, data: bytes) -> None:
        """Hash one delivery."""
        self._update(_pack(self.heap.now_s, receiver, kind, number) + data)

    def hashed(self, *what: object) -> None:
        """Hash a rare event."""
        self._update(repr((self.heap.now_s, *what)).encode())

    def machine(self, node_id: str, kind: str, incarnation: int = 0, **detail: Any) -> None:
        """Record a machine event."""
        self.machines.append(MachineEvent(self.next_sequence(), self.heap.now_s, node_id, kind, incarnation, detail))
        self.hashed(node_id, kind, incarnation)

    def note(self, node_id: str, note: Note) -> None:
        """Record a node's note, and a membership event if it reports a member's new state."""
        now_s = self.heap.now_s
        self.coverage[f"note {note.event}"] += 1
        if note.event == "member.changed":
            fields = note.fields
            self.membership.append(
                MembershipEvent(
                    self.next_sequence(), now_s, node_id, fields["node"], fields["state"], bool(fields["stopped"])
                )
            )
        if note.level != "debug":
            self.notes.append((now_s, node_id, note.event, note.fields))
            self.hashed(node_id, note.event)

    def phase(self, name: str, repair: Mapping[str, int] = _NOTHING) -> None:
        """Close the current phase's traffic and repair counts, and begin the next phase."""
        now_s = self.heap.now_s
        self.traffic.append(
            Traffic(self._phase, self._phase_began_s, now_s, dict(self.messages), dict(self.wire_bytes), **repair)
        )
        self.messages.clear()
        self.wire_bytes.clear()
        self._phase, self._phase_began_s = name, now_s
        self.hashed("phase", name)

    def digest(self) -> str:
        """Return the hash of everything so far."""
        digest: str = self._hash.hexdigest()
        return digest
