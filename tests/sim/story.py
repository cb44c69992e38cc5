"""Builds evidence for checker tests, one step at a time.

A ``Story`` performs a cluster's actions with the product's packed records, and collects the store events and
operations. To simulate a bug, pass ``put`` or ``merge`` a record that no correct node would produce.
"""

from collections.abc import Sequence
from random import Random
from typing import Any

import attrs

from dynacache.common.datatypes.operations import OPERATIONS
from dynacache.common.versioning.actors import ActorIssuer
from dynacache.core.datatypes.collections import Terms, inspect, perform
from dynacache.core.datatypes.implementations import IMPLEMENTATIONS
from dynacache.core.datatypes.members import Call
from dynacache.core.datatypes.sorted_views import SortedViews
from dynacache.core.versioning.records import packed
from dynacache.core.versioning.records.context import make_context, parse_context
from dynacache.types import Level
from sim.faults.schedule import Fault
from sim.options import Options
from sim.recording.evidence import Evidence, NodeSnapshot
from sim.recording.history import HINT, OperationKind, OperationRecord, Outcome, StoreCause, StoreEvent

START_MS = 1_700_000_000_000
KEY = b"k0"
FINGERPRINT = 7
PARTITION = (Fault(0.0, "split", {"side": ["c"], "duration_s": 1_000.0}),)
"""Faults under which only the strict levels guarantee fresh reads."""


@attrs.define
class Story:
    """Nodes a, b and c of one key (or more), and what clients heard."""

    options: Options = attrs.field(factory=Options)
    names: tuple[str, ...] = ("a", "b", "c")
    now_s: float = 0.0
    sequence: int = 0
    events: list[StoreEvent] = attrs.field(factory=list)
    history: list[OperationRecord] = attrs.field(factory=list)
    held: dict[tuple[str, bytes], bytes] = attrs.field(factory=dict)
    hints: dict[tuple[str, str, bytes], bytes] = attrs.field(factory=dict)
    notes: list[tuple[float, str, str, dict[str, Any]]] = attrs.field(factory=list)
    issuers: dict[str, ActorIssuer] = attrs.field(init=False)
    ticks: int = 0

    def __attrs_post_init__(self) -> None:
        self.issuers = {name: ActorIssuer(100 * (index + 1)) for index, name in enumerate(self.names)}

    def step(self) -> int:
        """Return the next number of the global order; a hundredth of a second passes."""
        self.now_s += 0.01
        self.sequence += 1
        return self.sequence

    def now_ms(self) -> int:
        """The wall clock, which here all nodes share."""
        return START_MS + int(self.now_s * 1000)

    # What nodes do

    def put(self, node: str, record: bytes | None, key: bytes = KEY, cause: StoreCause = StoreCause.PUT) -> None:
        """Let a node's store change to this record."""
        before = self.held.get((node, key))
        if record is None:
            self.held.pop((node, key), None)
        else:
            self.held[node, key] = record
        incarnation = self.issuers[node].incarnation
        event = StoreEvent(self.step(), self.now_s, node, incarnation, key, before, record, cause, self.now_ms())
        self.events.append(event)

    def merge(self, source: str, target: str, key: bytes = KEY) -> None:
        """Let one node have what another holds."""
        incoming = packed.strip_local(self.held[source, key])
        held = self.held.get((target, key))
        self.put(target, incoming if held is None else packed.merge(held, incoming), key, StoreCause.MERGE)

    def mint(self, node: str, value: bytes, key: bytes = KEY, ttl_ms: int = 0, context: bytes | None = None) -> bytes:
        """Let a node write a value; returns the version as a context token."""
        self.ticks += 1
        now_ms = self.now_ms()
        read = None if context is None else parse_context(context, FINGERPRINT)
        expire_ms = now_ms + ttl_ms if ttl_ms else 0
        time = (now_ms << 16) + self.ticks
        held = self.held.get((node, key))
        local, _ = packed.write(held, self.issuers[node], time, expire_ms, packed.RAW, value, now_ms, read)
        self.put(node, local, key)
        return make_context(local, FINGERPRINT)

    def make_way(self, node: str, value: bytes, cause: StoreCause = StoreCause.EVICT, later_s: float = 0.0) -> None:
        """Let a node write over a record that goes, for this cause, before what was minted over it is stored."""
        followed = self.held[node, KEY]
        self.drop(node, cause)
        gone_s = self.now_s
        self.held[node, KEY] = followed
        self.mint(node, value)
        self.events[-1] = attrs.evolve(self.events[-1], before=None, at_s=gone_s + later_s)

    def remove(self, node: str, key: bytes = KEY) -> None:
        """Let a node mint a tombstone."""
        self.ticks += 1
        time = (self.now_ms() << 16) + self.ticks
        local, _ = packed.delete(self.held.get((node, key)), self.issuers[node], time, self.now_ms())
        self.put(node, local, key)

    def keep_hint(self, source: str, holder: str, target: str, key: bytes = KEY) -> None:
        """Let one node keep what another holds, for a third."""
        self._hint(holder, target, packed.strip_local(self.held[source, key]), key, StoreCause.MERGE)

    def end_hint(self, holder: str, target: str, cause: StoreCause = StoreCause.REMOVE, key: bytes = KEY) -> None:
        """Let a hint end."""
        self._hint(holder, target, None, key, cause)

    def _hint(self, holder: str, target: str, record: bytes | None, key: bytes, cause: StoreCause) -> None:
        name = (holder, HINT + target, key)
        before = self.hints.pop(name, None)
        if record is not None:
            self.hints[name] = record
        incarnation, sequence = self.issuers[holder].incarnation, self.step()
        self.events.append(
            StoreEvent(
                sequence, self.now_s, holder, incarnation, key, before, record, cause, self.now_ms(), HINT + target
            )
        )

    def note(self, node: str, event: str, **fields: Any) -> None:
        """Let a node say something now."""
        self.notes.append((self.now_s, node, event, fields))

    def drop(self, node: str, cause: StoreCause, key: bytes = KEY) -> None:
        """Let a node forget the key, for this cause."""
        self.put(node, None, key, cause)

    def restart(self, node: str) -> None:
        """Let a node lose its memory and come back as another incarnation."""
        for name, key in [name for name in self.held if name[0] == node]:
            self.drop(name, StoreCause.LOST, key)
        for holder, place, key in [name for name in self.hints if name[0] == node]:
            self.end_hint(holder, place.removeprefix(HINT), StoreCause.LOST, key)
        self.issuers[node] = ActorIssuer(self.issuers[node].incarnation + 1)

    # What clients do

    def call(
        self, kind: OperationKind, key: bytes = KEY, level: int = Level.QUORUM, result: Any = True,
        outcome: Outcome = Outcome.OK, begun: int | None = None, **arguments: Any,
    ) -> OperationRecord:  # fmt: skip
        """Tell an operation that returns now and was called at ``begun`` (a moment ago)."""
        number = len(self.history)
        call_sequence = self.step() if begun is None else begun
        record = OperationRecord(
            number, 0, kind, key, level, call_sequence, self.now_s, self.step(), self.now_s, outcome, result, arguments
        )
        self.history.append(record)
        return record

    def set(self, node: str, value: bytes, *others: str, level: int = Level.QUORUM, **given: Any) -> OperationRecord:
        """A client's set, minted at ``node``, merged at the others, acknowledged."""
        begun = self.step()
        key = given.get("key", KEY)
        self.mint(node, value, **given)
        for other in others:
            self.merge(node, other, key)
        return self.call(OperationKind.SET, key, level=level, begun=begun, value=value)

    def delete(self, node: str, *others: str, level: int = Level.QUORUM) -> OperationRecord:
        """A client's delete likewise."""
        begun = self.step()
        self.remove(node)
        for other in others:
            self.merge(node, other)
        return self.call(OperationKind.DELETE, level=level, begun=begun)

    def read(self, result: Any, level: int = Level.QUORUM, key: bytes = KEY) -> OperationRecord:
        """A client's read that found this."""
        return self.call(OperationKind.GET, key, level, result)

    # Collections

    def perform(
        self, node: str, call: str, *given: Any, others: Sequence[str] = (), level: int = Level.QUORUM,
        outcome: Outcome = Outcome.OK, tags: tuple[bytes, ...] = (),
    ) -> OperationRecord:  # fmt: skip
        """A client's call on the collection, carried out at ``node``; the others then merge all that it holds."""
        begun = self.step()
        result, _ = self._operate(node, call, given, tags)
        for other in others:
            self.merge(node, other)
        result = result if outcome is Outcome.OK else None
        about = {"call": call, "given": list(given), "tags": list(tags)}
        return self.call(OperationKind.CALL, KEY, level, result, outcome, begun, **about)

    def change(self, node: str, call: str, *given: Any) -> bytes:
        """Let a node carry out a call; returns what it sends to the others."""
        _, sent = self._operate(node, call, given)
        assert sent is not None, "the call changes something"
        return sent

    def take(self, node: str, change: bytes) -> None:
        """Let a node merge what another one sent."""
        self.put(node, packed.merge(self.held[node, KEY], change), cause=StoreCause.MERGE)

    def _operate(
        self, node: str, call: str, given: Sequence[Any], tags: tuple[bytes, ...] = ()
    ) -> tuple[Any, bytes | None]:
        self.ticks += 1
        operation = next(each for each in OPERATIONS.values() if each.name == call)
        time, now_ms, held = (self.now_ms() << 16) + self.ticks, self.now_ms(), self.held.get((node, KEY))
        about = held, KEY, operation.type_code, IMPLEMENTATIONS[operation.number], operation.check(list(given))
        if not operation.writes:
            return inspect(*about, Call(time, now_ms, 1, None, Random(1)), SortedViews.standalone()), None
        performed = perform(
            *about, issuer=self.issuers[node], time=time, now_ms=now_ms, terms=Terms(tags=tags), random=Random(1),
            sorted_views=SortedViews.standalone(),
        )  # fmt: skip
        if performed.local is not None:
            self.put(node, performed.local)
        return performed.result, performed.replica

    def look(self, call: str, node: str = "a") -> Evidence:
        """Freeze it after a final read of everything that one node holds, in a run with a partition."""
        final = self.perform(node, call, level=Level.ALL)
        return self.evidence(final_reads=(final,), faults=PARTITION)

    # The end

    def evidence(self, **more: Any) -> Evidence:
        """Freeze it: every node is up, and holds what it holds."""
        snapshots = {
            name: NodeSnapshot(
                name, self.issuers[name].incarnation, self.now_ms(),
                {key: record for (node, key), record in self.held.items() if node == name},
            )
            for name in self.names
        }  # fmt: skip
        keys = sorted({event.key for event in self.events})
        given: dict[str, Any] = {
            "history": tuple(self.history), "store_events": tuple(self.events), "snapshots": snapshots,
            "owners": dict.fromkeys(keys, self.names), "end_s": self.now_s, "notes": tuple(self.notes),
        }  # fmt: skip
        return Evidence(self.options, **(given | more))
