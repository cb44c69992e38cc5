"""The facts of one run, by key: its messages, its replicas, and the state of the nodes and links around them."""

import enum
import math
from bisect import bisect_left
from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from functools import cached_property
from typing import Final, NamedTuple, TypeVar

import attrs

from dynacache.common.namespaces.names import split
from dynacache.common.placement.partitions import fingerprint, partition_of_key
from dynacache.common.versioning.attachments import tags_of
from dynacache.common.wire import marker_names
from dynacache.common.wire.messages import SET
from dynacache.common.wire.metadata import ABSENT_VERSION
from dynacache.common.wire.patterns import compile_pattern
from dynacache.common.wire.requests import field_of
from dynacache.core.versioning.records.context import parse_context
from dynacache.errors import InvalidContext

from ..recording.evidence import CatalogueEvent, TableEvent
from ..recording.frames import Cut, Dial, Frame, Moment
from ..recording.history import KeyHint, StoreEvent
from ..world.gauges import inside_of
from ..world.wiretap import Wiretap
from ..world.world import World
from .labels import Marker, Subject, ValueNamer
from .messages import Decoder, Message, Topic, marker_of
from .replicas import ContextWrite, Replicas
from .requests import has_context

_Event = TypeVar("_Event")
_Name = TypeVar("_Name")

UP: Final = "up"
DOWN: Final = "down"
PAUSED: Final = "paused"
ALIVE: Final = "alive"
_CONDITIONS: Final = {
    "started": "starting",
    "serving": UP,
    "stopping": "stopping",
    "crashed": DOWN,
    "stopped": DOWN,
    "paused": PAUSED,
}


class Fate(enum.StrEnum):
    """What became of a frame."""

    DELIVERED = "delivered"
    DELAYED = "delayed"
    """A network partition held it back, and it arrived when that had healed."""
    DROPPED = "dropped"
    """A network partition held it back, and it has not arrived."""
    LOST = "lost"
    """Its connection ended, or it was corrupted."""
    UNDER_WAY = "under way"


class Condition(NamedTuple):
    """A node's process went up or down, or was paused."""

    moment: Moment
    node: str
    name: str


class View(NamedTuple):
    """Gossip changed what one node believes of another."""

    moment: Moment
    observer: str
    subject: str
    state: str


class Period(NamedTuple):
    """The time of a fault."""

    begin: Moment
    end: Moment
    text: str


@attrs.frozen
class Recording:
    """A snapshot of what a world and its tap have recorded. All times are those of the world's heap."""

    begin_s: float
    """What happened earlier only prepared the run."""
    end_s: float
    zero_s: float
    """The time that is shown as 0."""
    complete_since_s: float
    nodes: Sequence[str]
    faults: Sequence[Period]
    conditions: Sequence[Condition]
    views: Sequence[View]
    dials: Sequence[Dial]
    messages: Mapping[Subject, Sequence[Message]]
    markers: Mapping[Marker, Sequence[CatalogueEvent]]
    """When each node learned of each invalidation."""
    namer: ValueNamer
    _cuts: Sequence[Cut]
    _unreachable: Sequence[tuple[float, str, frozenset[str]]]
    _tables: Sequence[TableEvent]
    _partitions: Mapping[bytes, int]
    _events: Mapping[bytes, Sequence[StoreEvent]]
    _replaced: Mapping[bytes, Sequence[StoreEvent]]
    _hints: Mapping[bytes, Sequence[KeyHint]]
    _replicas: dict[Subject, Replicas] = attrs.field(factory=dict)

    @classmethod
    def of(cls, world: World, tap: Wiretap, faults: Sequence[Period], namer: ValueNamer, zero_s: float) -> "Recording":
        """Read a world that is standing still."""
        recorder = world.recorder
        decoder = Decoder(world.machines, recorder.repair_writes, namer)
        frames = [attrs.evolve(frame) for frame in tap.frames]  # the world may go on
        messages = _grouped((each for frame in frames for each in decoder.read(frame)), lambda each: each.subject)
        events = _grouped(recorder.store_events, lambda each: each.key)
        markers = _grouped(recorder.catalogue, lambda each: marker_of(each.name))
        keys = [each for each in (*events, *messages) if isinstance(each, bytes)]
        return cls(
            begin_s=tap.begin_s,
            end_s=world.heap.now_s,
            zero_s=zero_s,
            complete_since_s=tap.complete_since_s,
            nodes=list(world.machines),
            faults=faults,
            conditions=_conditions(world),
            views=_views(world),
            dials=list(tap.dials),
            messages=messages,
            markers={marker: each for marker, each in markers.items() if marker is not None},
            namer=namer,
            cuts=list(tap.cuts),
            unreachable=list(recorder.failovers),
            tables=list(recorder.tables),
            partitions=_partitions(world, keys),
            events=events,
            replaced=_grouped(recorder.replaced_events, lambda each: each.key),
            hints=_grouped(recorder.key_hints, lambda each: each.key),
        )

    def replicas(self, subject: Subject) -> Replicas:
        """Return the history of a key on all nodes. That of a marker is empty."""
        if subject not in self._replicas:
            key = subject if isinstance(subject, bytes) else b""
            found = (self._events.get(key, ()), self._replaced.get(key, ()), self._hints.get(key, ()))
            self._replicas[subject] = Replicas.of(*found, self.namer, list(self._context_writes(key)))
        return self._replicas[subject]

    def _context_writes(self, key: bytes) -> Iterator[ContextWrite]:
        for message in self.messages.get(key, ()):
            wire = message.wire
            arrived = message.frame.arrived
            is_request = message.topic is Topic.REQUEST and not message.is_answer
            if arrived is not None and is_request and wire[0] == SET and has_context(wire):
                token = field_of(wire, "context")
                with suppress(InvalidContext):
                    clock = {} if token == ABSENT_VERSION else parse_context(token, fingerprint(key)).clock
                    yield ContextWrite(arrived, message.frame.target, field_of(wire, "payload"), clock)

    def messages_between(self, subject: Subject, begin: Moment, end: Moment) -> Sequence[Message]:
        """Return the messages about a key that were sent from one moment up to another."""
        messages = self.messages.get(subject, ())
        first, last = (bisect_left(messages, moment, key=lambda each: each.frame.sent) for moment in (begin, end))
        return messages[first:last]

    def markers_of(self, subject: Subject) -> list[Marker]:
        """Return the markers of the invalidations that can cover a key."""
        if isinstance(subject, Marker):
            return [subject]
        if not self._invalidated:
            return []
        versions = (birth.version for birth in self.replicas(subject).births.values())
        tags = {tag for version in versions for tag in tags_of(version.flags, version.payload)}
        return [marker for marker in self._invalidated if applies(marker, subject, tags)]

    @cached_property
    def _invalidated(self) -> list[Marker]:
        return [each for each in dict.fromkeys([*self.markers, *self.messages]) if isinstance(each, Marker)]

    def owners(self, subject: Subject, node: str = "", at_s: float = math.inf) -> Sequence[str]:
        """Return a key's owners, as a node or else the latest table had them. They are empty if unknown."""
        partition = self._partitions.get(subject) if isinstance(subject, bytes) else None
        tables = [each for each in self._tables if node in ("", each.node_id) and each.at_s <= at_s]
        owners = tables[-1].owners if tables else ()
        return owners[partition] if partition is not None and partition < len(owners) else ()

    def condition(self, node: str, moment: Moment) -> str:
        """Return the state of a node's process at a moment."""
        return next(
            (each.name for each in reversed(self.conditions) if each.node == node and each.moment <= moment), DOWN
        )

    def view(self, observer: str, subject: str, moment: Moment) -> str:
        """Return what one node believed of another at a moment."""
        views = (each for each in reversed(self.views) if (each.observer, each.subject) == (observer, subject))
        return next((each.state for each in views if each.moment <= moment), ALIVE)

    def was_unreachable(self, observer: str, subject: str, at_s: float) -> bool:
        """Return whether a node took its own link to another for silent or closed, whatever gossip said."""
        changes = (
            peers for since_s, node, peers in reversed(self._unreachable) if node == observer and since_s <= at_s
        )
        return subject in next(changes, frozenset())

    def is_cut(self, source: str, target: str, at_s: float) -> bool:
        """Return whether a network partition blocked the traffic from one host to another."""
        cuts = (each for each in reversed(self._cuts) if (each.source, each.target) == (source, target))
        return next((each.is_cut for each in cuts if each.at_s <= at_s), False)

    def fate(self, frame: Frame) -> Fate:
        """Return what became of a frame."""
        if frame.arrived is not None:
            return Fate.DELAYED if frame.was_blocked else Fate.DELIVERED
        if frame.due_s >= self.end_s:
            return Fate.UNDER_WAY
        return Fate.DROPPED if frame.was_blocked else Fate.LOST

    def time(self, at_s: float) -> str:
        """Format a time."""
        return f"{at_s - self.zero_s:.3f} s"


def applies(marker: Marker, key: bytes, tags: Iterable[bytes]) -> bool:
    """Return whether an invalidation covers a key with these tags."""
    namespace, name = split(key)
    if marker.namespace != namespace.encode():
        return False
    if marker.scope == marker_names.TAG:
        return marker.argument in tags
    if marker.scope == marker_names.PATTERN:
        return bool(compile_pattern(marker.argument)(name))
    return marker.scope == marker_names.FLUSH


def _grouped(events: Iterable[_Event], name_of: Callable[[_Event], _Name]) -> dict[_Name, list[_Event]]:
    groups = defaultdict(list)
    for event in events:
        groups[name_of(event)].append(event)
    return dict(groups)


def _conditions(world: World) -> list[Condition]:
    """A paused machine stays so through a restart, and then resumes in the state of its process."""
    conditions = []
    processes: dict[str, str] = {}
    for event in world.recorder.machines:
        name = processes.get(event.node_id, DOWN) if event.kind == "resumed" else _CONDITIONS.get(event.kind)
        if name is not None:
            conditions.append(Condition(Moment(event.at_s, event.sequence), event.node_id, name))
            if event.kind != "paused":
                processes[event.node_id] = name
    return conditions


def _views(world: World) -> list[View]:
    """Return the changes only. A new process reports each member afresh."""
    views = []
    states: dict[tuple[str, str], str] = {}
    for event in world.recorder.membership:
        state = "stopped" if event.stopped and event.state != ALIVE else event.state
        if states.get((event.observer, event.subject), ALIVE) != state:
            states[event.observer, event.subject] = state
            views.append(View(Moment(event.at_s, event.sequence), event.observer, event.subject, state))
    return views


def _partitions(world: World, keys: Sequence[bytes]) -> dict[bytes, int]:
    node = next((machine.node for machine in world.machines.values() if machine.node is not None), None)
    if node is None:
        return {}
    return {key: partition_of_key(inside_of(node, key), node.members.placement.shift) for key in keys if key}
