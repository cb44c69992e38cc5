"""What each node held for a key, with which vector clock and why, from the changes that its store reported."""

from bisect import bisect_right
from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import Final, NamedTuple

import attrs

from dynacache.common.datatypes.codes import TYPE_NAMES
from dynacache.common.versioning.actors import FLOOR, Actor, Dot
from dynacache.common.versioning.attachments import value_start
from dynacache.common.versioning.kernel import EMPTY, EXPIRED, REGISTER, TOMBSTONE, State, Version, covers, resolve
from dynacache.common.versioning.layout import decode
from dynacache.core.datatypes.reading import read
from dynacache.core.storage.changes import Repair
from dynacache.core.versioning.collections.record import is_collected, is_partial, member_count
from dynacache.core.versioning.records import packed
from dynacache.core.versioning.records.ttl_extension import marked

from ..recording.frames import Moment
from ..recording.history import HINT, KeyHint, StoreCause, StoreEvent
from .labels import ValueNamer, name_value

REMOVALS: Final = {
    StoreCause.LOST: "lost with the node's memory",
    StoreCause.EVICT: "evicted",
    StoreCause.EXPIRE: "expired",
    StoreCause.INVALIDATE: "invalidated",
}
DELETED: Final = "deleted"
NOTHING: Final = "no value"


class Birth(NamedTuple):
    """Where a version first appeared, which is at the coordinator of its write."""

    moment: Moment
    node: str
    version: Version
    state: State


class ContextWrite(NamedTuple):
    """A set with a context, as it arrived at a node."""

    moment: Moment
    node: str
    payload: bytes
    clock: Mapping[Actor, int]


class Change(NamedTuple):
    """A node's replica or hint changed."""

    moment: Moment
    node: str
    hint_for: str
    """Empty for the replica."""
    values: tuple[str, ...]
    """What is held now, beginning with the sibling that a read returns."""
    held: str
    """The same with its vector clocks, or how it was removed."""
    cause: str
    state: State = EMPTY
    is_removal: bool = False
    repair: Repair | None = None

    @property
    def text(self) -> str:
        """The whole change in words."""
        place = f"hint for {self.hint_for}" if self.hint_for else "replica"
        return f"{place}: {self.held} ({self.cause})" if self.cause else f"{place}: {self.held}"


@attrs.frozen
class Replicas:
    """The history of one key on all nodes."""

    changes: Sequence[Change]
    births: Mapping[Dot, Birth]
    _by_node: Mapping[str, Sequence[Change]]
    """Without the hints."""

    @classmethod
    def of(
        cls,
        events: Sequence[StoreEvent],
        replaced: Sequence[StoreEvent],
        hints: Sequence[KeyHint],
        namer: ValueNamer,
        contexts: Sequence[ContextWrite] = (),
    ) -> "Replicas":
        """Read the recorder's events of one key.

        The recorder supposes that a coordinator stores its proposal first. That gives the birth of the version, and the
        ``replaced`` events say when it really stored it.
        """
        births: dict[Dot, Birth] = {}
        for event in events:
            state = decode(event.after) if event.after else EMPTY
            for dot, version in state.dots.items():
                births.setdefault(dot, Birth(_moment_of(event), event.node_id, version, state))
        wording = _Wording(births, namer, contexts)
        real = sorted((each for each in (*events, *replaced) if not each.is_supposed), key=_moment_of)
        stored = [wording.change(each) for each in real if is_visible(each)]
        changes = sorted([*stored, *_key_hints(hints, real)], key=lambda change: change.moment)
        by_node = defaultdict(list)
        for change in changes:
            if not change.hint_for:
                by_node[change.node].append(change)
        return cls(changes, births, by_node)

    def until(self, node: str, moment: Moment) -> Sequence[Change]:
        """Return the changes to a node's replica up to a moment."""
        changes = self._by_node.get(node, ())
        return changes[: bisect_right(changes, moment, key=lambda change: change.moment)]

    def hints_at(self, moment: Moment) -> list[Change]:
        """Return the hints that exist at a moment."""
        latest = {(each.node, each.hint_for): each for each in self.changes if each.hint_for and each.moment <= moment}
        return [each for each in latest.values() if not each.is_removal]

    def states_at(self, node: str, moment: Moment) -> list[State]:
        """Return what a node can answer from: its replica and its hints."""
        hints = [each for each in self.hints_at(moment) if each.node == node]
        return [each.state for each in (*self.until(node, moment)[-1:], *hints)]


def is_visible(change: StoreEvent) -> bool:
    """Return whether a change does more than set local flags, or the mark that allows the extension of a TTL."""
    before = change.before
    return before is None or not (packed.same(before, change.after) or packed.same(marked(before), change.after))


def has_seen(state: State, dots: Iterable[Dot]) -> bool:
    """Return whether a record has one of these versions, or has superseded it."""
    return any(covers(state, dot) for dot in dots)


def payload_of(version: Version) -> bytes:
    """Return the bytes that the client wrote."""
    return version.payload[value_start(version.flags, version.payload, 0) :]


def is_delete(version: Version) -> bool:
    """Return whether a version is the tombstone of a delete, and not of an expiry or invalidation."""
    return version.kind == TOMBSTONE and not version.flags & EXPIRED


def siblings_of(state: State) -> list[Dot]:
    """Return the plain values and deletes of a record, beginning with the one that decides a read."""
    seen = resolve(state.dots, None)
    if seen.subtotals or seen.collections:
        return []
    deletes = sorted(dot for dot, version in state.dots.items() if is_delete(version))
    return [*deletes, *seen.losers] if seen.base is None else [seen.base, *seen.losers, *deletes]


def name_version(version: Version, namer: ValueNamer) -> str:
    """Name a plain value or a delete."""
    return namer(version.flags, payload_of(version)) if version.kind == REGISTER else DELETED


def values_of(record: bytes, namer: ValueNamer) -> tuple[str, ...]:
    """Name what a record holds: its siblings, its sum or its number of members."""
    state = decode(record)
    if siblings := siblings_of(state):
        return tuple(name_version(state.dots[dot], namer) for dot in siblings)
    if is_collected(record) and is_partial(record):
        return ("a change",)
    view = read(record, 0)
    if not view.found:
        return (NOTHING,)
    if view.collection:
        return (f"{TYPE_NAMES[view.collection]} of {member_count(record):,}",)
    return (name_value(view.flags, view.payload),)


def _moment_of(event: StoreEvent) -> Moment:
    return Moment(event.at_s, event.sequence)


def _key_hints(hints: Sequence[KeyHint], events: Sequence[StoreEvent]) -> Iterator[Change]:
    """An owner's hint holds only the key, so further writes renew it without changing it."""
    losses = [each for each in events if each.cause is StoreCause.LOST]
    moments = {each: Moment(each.at_s, each.after_sequence) for each in hints}
    targets: dict[str, set[str]] = defaultdict(set)
    dated: list[tuple[Moment, KeyHint | StoreEvent]] = [(_moment_of(each), each) for each in losses]
    for moment, each in sorted([*dated, *((moments[each], each) for each in hints)], key=lambda pair: pair[0]):
        held = targets[each.node_id]
        if isinstance(each, StoreEvent):
            for target in sorted(held):
                yield Change(moment, each.node_id, target, (), REMOVALS[each.cause], "", is_removal=True)
            held.clear()
        elif each.is_held and each.target not in held:
            held.add(each.target)
            text = f"send this replica when {each.target} is back"
            yield Change(moment, each.node_id, each.target, (), text, "")
        elif not each.is_held and each.target in held:
            held.remove(each.target)
            yield Change(moment, each.node_id, each.target, (), "removed", "", is_removal=True)


class _Wording:
    """Describes the changes of one key, in order.

    A record has one clock for all its versions. That of a sibling is the clock of the record that its write made.
    """

    def __init__(self, births: Mapping[Dot, Birth], namer: ValueNamer, contexts: Sequence[ContextWrite]) -> None:
        self._births = births
        self._contexts: dict[tuple[str, bytes], list[ContextWrite]] = defaultdict(list)
        for each in contexts:
            self._contexts[each.node, each.payload].append(each)
        self._namer = namer
        self._names: dict[Actor, str] = {}
        self._actors: Counter[str] = Counter()
        for birth in births.values():
            self._name_actors(birth.state, birth.node)

    def change(self, event: StoreEvent) -> Change:
        moment = _moment_of(event)
        hint_for = event.place.removeprefix(HINT)
        if event.after is None:
            return Change(moment, event.node_id, hint_for, (), REMOVALS.get(event.cause, "removed"), "", EMPTY, True)
        state = decode(event.after)
        self._name_actors(state, event.node_id)
        values = values_of(event.after, self._namer)
        clocks = self._sibling_clocks(state) if len(values) > 1 else [self._text(state.context)]
        held = ", sibling ".join(f"{value} {clock}" for value, clock in zip(values, clocks, strict=True))
        return Change(moment, event.node_id, hint_for, values, held, _cause_of(event), state, repair=event.repair)

    def _name_actors(self, state: State, node: str) -> None:
        """Name each entry of the clocks after its node. A node begins another one when it has lost its count."""
        for actor in (*state.context, *(actor for actor, _ in state.dots)):
            if actor != FLOOR and actor not in self._names:
                self._actors[node] += 1
                self._names[actor] = node if self._actors[node] == 1 else f"{node}.{self._actors[node]}"

    def _text(self, clock: Mapping[Actor, int]) -> str:
        named = ((self._names.get(actor), count) for actor, count in clock.items())
        counts = sorted(f"{name}:{count}" for name, count in named if name and count)
        return f"{{{', '.join(counts)}}}"

    def _sibling_clocks(self, state: State) -> list[str]:
        """A vector clock cannot say that a write has skipped an earlier one of its own actor, but a dot can."""
        dots = siblings_of(state)
        seen = {dot: self._seen_by(dot, state) for dot in dots}
        shares_an_actor = len({actor for actor, _ in dots}) < len(dots)
        if shares_an_actor:
            return [f"(dot {self._names[actor]}:{n}, read {self._text(seen[actor, n])})" for actor, n in dots]
        return [self._text({**seen[actor, n], actor: n}) for actor, n in dots]

    def _seen_by(self, dot: Dot, held: State) -> Mapping[Actor, int]:
        """Return the context of a write, or else its record's clock without the versions that it left beside it."""
        birth = self._births.get(dot)
        if birth is not None:
            sent = self._contexts.get((birth.node, payload_of(birth.version)), ())
            if earlier := [each for each in sent if each.moment < birth.moment]:
                return max(earlier, key=lambda each: each.moment).clock
        state = held if birth is None else birth.state
        clock = dict(state.context)
        for actor, count in state.dots:
            clock[actor] = min(clock.get(actor, 0), count - 1)
        return clock


def _cause_of(event: StoreEvent) -> str:
    if event.source:
        return f"{event.repair or 'loaded'} from {event.source}"
    if event.repair is not None:
        return event.repair
    if event.cause in (StoreCause.PUT, StoreCause.MERGE):
        return "write"
    return REMOVALS.get(event.cause, "older versions removed")
