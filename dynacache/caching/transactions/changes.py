"""What one database transaction has done to the cache: its invalidations, and the values that it set after them.

Django's ``get``, ``set``, ``add`` and ``delete`` serve for rows, counters and locks alike. The order of the calls on
one key says which is meant:

- A *refill* is stored after a delete, a miss and then a statement. It is taken for a row as the transaction saw it at
  that moment. Without a statement, the value was not read from the database, as a one-time code is not.
- A *release* is a delete after the transaction's own ``add``. The key may be a lock that has its next holder by the
  commit, so nothing is repeated or undone.
"""

import hashlib
import itertools
from collections.abc import Callable, Iterable, Sequence
from typing import Any, Final, NamedTuple

import attrs

from dynacache.caching.transactions.rounds import TrackedClient
from dynacache.client.calls import Call
from dynacache.common.datatypes.register import number_of
from dynacache.common.encoding.values import encode_value
from dynacache.common.namespaces.names import split
from dynacache.common.wire.marker_names import FLUSH, PATTERN, TAG
from dynacache.common.wire.messages import PAYLOAD_FLAGS, PAYLOAD_SLIDING
from dynacache.common.wire.patterns import compile_pattern
from dynacache.common.wire.requests import field_of

tick: Final[Callable[[], int]] = itertools.count(1).__next__
"""Returns rising numbers, which order the events of this process."""


class Marker(NamedTuple):
    """What an invalidation by tag or pattern, or a flush, applies to."""

    scope: int
    namespace: bytes
    argument: bytes


Target = bytes | Marker
"""An encoded key, or many keys."""


def target_of(call: Call[Any]) -> Target:
    """Return what a delete or invalidation applies to."""
    return call.key or Marker(*(field_of(call.message, name) for name in Marker._fields))


@attrs.define(eq=False)
class Targets:
    """What has been invalidated, and when. Other threads may call `invalidated_at`."""

    ticks: dict[Target, int] = attrs.field(factory=dict)
    _patterns: list[tuple[Marker, Callable[[bytes], object]]] = attrs.field(factory=list)

    @classmethod
    def of(cls, targets: Iterable[Target]) -> "Targets":
        """Return some targets as if they had just been invalidated."""
        made = cls()
        for target in targets:
            made.add(target, tick())
        return made

    def add(self, target: Target, at: int) -> None:
        """Note an invalidation."""
        is_new = target not in self.ticks
        self.ticks[target] = at
        if is_new and isinstance(target, Marker) and target.scope == PATTERN:
            self._patterns.append((target, compile_pattern(target.argument)))

    def invalidated_at(self, key: bytes, tags: Iterable[Any]) -> int:
        """Return the tick of the last invalidation of an encoded key with these encoded tags, or 0."""
        if not self.ticks:
            return 0
        name, bare_key = split(key)
        namespace = name.encode()
        covering: list[Target] = [key, Marker(FLUSH, namespace, b""), *(Marker(TAG, namespace, tag) for tag in tags)]
        covering += [each for each, matches in self._patterns if each.namespace == namespace and matches(bare_key)]
        return max(self.ticks.get(each, 0) for each in covering)


@attrs.frozen
class Invalidation:
    """A delete or invalidation, to be repeated."""

    call: Call[Any]
    message: list[Any]
    """As it was before it was sent."""


@attrs.frozen
class LaterSet:
    """A value that was set after an invalidation that covers it."""

    at: int
    digest: bytes
    tags: Sequence[bytes]
    level: int
    sliding_ms: int
    start: float | None
    """The value, if it is a number."""
    total: float | None
    """The same, with the transaction's own increments."""


@attrs.define(eq=False)
class _Delete:
    """The last invalidation of a key by its name, and what has followed it."""

    at: int
    invalidation: Invalidation
    is_release: bool
    missed_at: int = 0
    """The tick of the first miss since."""
    refilled_at: int = 0


@attrs.define(eq=False)
class Provisional:
    """A value that a rollback must delete, unless it is a plain value of ``get_or_set`` that has been incremented."""

    at: int
    is_plain: bool = False
    start: float | None = None
    """The plain value, if it is a number."""
    is_incremented: bool = False
    """By the transaction itself."""


class Undone(NamedTuple):
    """A value to delete after a rollback."""

    client: TrackedClient
    key: bytes
    start: float | None
    """It is spared if other callers have counted on from this number."""


def digest_of(flags: int, payload: bytes) -> bytes:
    """Return what identifies a value."""
    return hashlib.blake2b(payload, digest_size=16, person=bytes([flags & PAYLOAD_FLAGS])).digest()


@attrs.define(eq=False)
class Changes:
    """The changes of one transaction. Other threads may call `covers`."""

    invalidations: dict[tuple[TrackedClient, Target], Invalidation] = attrs.field(factory=dict)
    """By client and target."""
    targets: Targets = attrs.field(factory=Targets)
    later_sets: dict[bytes, LaterSet] = attrs.field(factory=dict)
    provisional: dict[tuple[TrackedClient, bytes], Provisional] = attrs.field(factory=dict)
    """By client and key."""
    statement_at: int = 0
    """The tick of the last statement that may have read a row."""
    _deletes: dict[tuple[TrackedClient, bytes], _Delete] = attrs.field(factory=dict)
    """By client and key, whether or not they are to be repeated."""
    _claims: set[bytes] = attrs.field(factory=set)
    """The keys that it has created with Django's ``add``."""

    def note_invalidation(self, client: TrackedClient, call: Call[Any]) -> None:
        """Note an invalidation that has not been sent yet."""
        target = target_of(call)
        invalidation = Invalidation(call, list(call.message))
        at = tick()
        if isinstance(target, bytes):
            is_release = target in self._claims
            self._deletes[client, target] = _Delete(at, invalidation, is_release)
            if is_release:
                self._leave_alone(client, target)
                return
        self._repeat(client, invalidation, at)

    def _repeat(self, client: TrackedClient, invalidation: Invalidation, at: int) -> None:
        target = target_of(invalidation.call)
        self.targets.add(target, at)
        self.invalidations[client, target] = invalidation

    def _leave_alone(self, client: TrackedClient, key: bytes) -> None:
        self.invalidations.pop((client, key), None)
        self.provisional.pop((client, key), None)
        self.targets.ticks.pop(key, None)

    def note_miss(self, client: TrackedClient, key: bytes) -> None:
        """Note that Django's ``get`` or ``get_many`` has not found a key."""
        if (delete := self._deletes.get((client, key))) is not None:
            delete.missed_at = delete.missed_at or tick()

    def note_store(self, client: TrackedClient, key: bytes) -> bool:
        """Note Django's ``set``, ``set_many`` or ``add``, and return whether it is a refill."""
        delete = self._deletes.get((client, key))
        if delete is None or not delete.missed_at or self.statement_at < delete.missed_at:
            return False
        if not delete.refilled_at:
            self._claims.discard(key)  # an earlier `add` has had its release
        delete.refilled_at = tick()
        self.provisional[client, key] = Provisional(delete.refilled_at)
        self._repeat(client, delete.invalidation, delete.at)
        return True

    def note_claim(self, client: TrackedClient, key: bytes) -> None:
        """Note that Django's ``add`` has created a key. Unless that is a refill, no rollback erases it."""
        if not self.note_store(client, key):
            self._leave_alone(client, key)
        self._claims.add(key)

    def note_replacement(self, client: TrackedClient, key: bytes) -> None:
        """Note that Django's backend is about to set a key. If it has been invalidated, a rollback deletes it."""
        if self.targets.invalidated_at(key, ()):
            self.provisional[client, key] = Provisional(tick())
        elif (stored := self.provisional.get((client, key))) is not None:
            stored.is_plain = False

    def note_increment(self, client: TrackedClient, key: bytes) -> None:
        """Note that Django's ``incr`` has succeeded."""
        if (stored := self.provisional.get((client, key))) is not None:
            stored.is_incremented = True

    def note_set(self, client: TrackedClient, key: bytes, message: list[Any]) -> None:
        """Note a SET that has been sent."""
        tags = field_of(message, "tags") or ()
        self.later_sets.pop(key, None)
        if self._has_invalidated(client, key, tags):
            flags = field_of(message, "payload_flags")
            payload = field_of(message, "payload") or b""
            sliding_ms = field_of(message, "ttl_ms") if flags & PAYLOAD_SLIDING else 0
            level = field_of(message, "level")
            number = number_of(flags & PAYLOAD_FLAGS, payload)
            self.later_sets[key] = LaterSet(tick(), digest_of(flags, payload), tags, level, sliding_ms, number, number)

    def note_sum(self, key: bytes, message: list[Any], total: float) -> None:
        """Note the result of an increment. One that creates its counter is like a set."""
        digest = digest_of(*encode_value(total))
        delta = field_of(message, "delta")
        later = self.later_sets.get(key)
        if later is not None and later.total is not None and total == later.total + delta:
            self.later_sets[key] = attrs.evolve(later, digest=digest, total=total)
        if total == delta and self.covers(key, ()):
            self.later_sets[key] = LaterSet(tick(), digest, (), field_of(message, "level"), 0, start=0, total=total)

    def _has_invalidated(self, client: TrackedClient, key: bytes, tags: Iterable[Any] = ()) -> bool:
        return (client, key) in self._deletes or bool(self.targets.invalidated_at(key, tags))

    def note_commit(self, written_at: int) -> None:
        """Follow a certain commit, given the tick of the last write statement."""
        for (client, key), delete in self._deletes.copy().items():
            if 0 < delete.refilled_at < written_at:
                self.later_sets.pop(key, None)
            elif key in self._claims and key in self.later_sets and not delete.is_release:
                self._repeat(client, delete.invalidation, delete.at)  # what was added stays only if it is still there

    def undo_since(self, at: int) -> list[Undone]:
        """Follow a rollback, and return the values to delete. Invalidations stay: one too many costs only a miss."""
        self.later_sets = {key: later for key, later in self.later_sets.copy().items() if later.at < at}
        undone = []
        for (client, key), stored in self.provisional.copy().items():
            if stored.at < at:
                continue
            del self.provisional[client, key]
            if not stored.is_plain or self._has_invalidated(client, key):
                undone.append(Undone(client, key, None))
            elif not stored.is_incremented:
                undone.append(Undone(client, key, stored.start))
        return undone

    def include(self, other: "Changes") -> None:
        """Take on the changes of a session that has joined this transaction."""
        self.invalidations |= other.invalidations
        self.later_sets |= other.later_sets
        self.provisional |= other.provisional
        self._deletes |= other._deletes
        self._claims |= other._claims
        for target, at in other.targets.ticks.copy().items():
            self.targets.add(target, max(at, self.targets.ticks.get(target, 0)))

    def covers(self, key: bytes, tags: Iterable[Any]) -> bool:
        """Return whether an encoded key, with these encoded tags, has been invalidated and not set since."""
        later = self.later_sets.get(key)
        return self.targets.invalidated_at(key, tags) > (0 if later is None else later.at)
