"""What one database transaction has done to the cache: its invalidations, and the values that it set after them."""

import hashlib
import itertools
from collections.abc import Callable, Iterable, Sequence
from typing import Any, Final, NamedTuple

import attrs

from dynacache.client.calls import Call
from dynacache.client.values import encode_value
from dynacache.namespaces.names import split
from dynacache.wire.marker_names import FLUSH, PATTERN, TAG
from dynacache.wire.messages import PAYLOAD_FLAGS, PAYLOAD_SLIDING
from dynacache.wire.patterns import compile_pattern
from dynacache.wire.requests import field_of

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


def digest_of(flags: int, payload: bytes) -> bytes:
    """Return what identifies a value."""
    return hashlib.blake2b(payload, digest_size=16, person=bytes([flags & PAYLOAD_FLAGS])).digest()


@attrs.define(eq=False)
class Changes:
    """The changes of one transaction. Other threads may call `covers`."""

    invalidations: dict[tuple[Any, Target], Invalidation] = attrs.field(factory=dict)
    """By client and target."""
    targets: Targets = attrs.field(factory=Targets)
    later_sets: dict[bytes, LaterSet] = attrs.field(factory=dict)
    provisional: dict[tuple[Any, bytes], int] = attrs.field(factory=dict)
    """When each value that a rollback must delete was stored, by client and key."""
    _claims: set[bytes] = attrs.field(factory=set)

    def note_invalidation(self, client: object, call: Call[Any]) -> None:
        """Note an invalidation that has not been sent yet."""
        if call.key not in self._claims:
            target = target_of(call)
            self.targets.add(target, tick())
            self.invalidations[client, target] = Invalidation(call, list(call.message))

    def note_claim(self, client: object, key: bytes) -> None:
        """Never delete a key twice that the transaction has created, as it would for a lock."""
        self._claims.add(key)
        self.invalidations.pop((client, key), None)
        self.provisional.pop((client, key), None)
        self.targets.ticks.pop(key, None)

    def note_set(self, key: bytes, message: list[Any]) -> None:
        """Note a SET that has been sent."""
        tags = field_of(message, "tags") or ()
        self.later_sets.pop(key, None)
        if self.targets.invalidated_at(key, tags):
            flags = field_of(message, "payload_flags")
            digest = digest_of(flags, field_of(message, "payload") or b"")
            sliding_ms = field_of(message, "ttl_ms") if flags & PAYLOAD_SLIDING else 0
            self.later_sets[key] = LaterSet(tick(), digest, tags, field_of(message, "level"), sliding_ms)

    def note_sum(self, key: bytes, message: list[Any], total: float) -> None:
        """Note the result of an increment. One that creates its counter is like a set."""
        digest = digest_of(*encode_value(total))
        if (later := self.later_sets.get(key)) is not None:
            self.later_sets[key] = attrs.evolve(later, digest=digest)
        elif total == field_of(message, "delta") and self.targets.invalidated_at(key, ()):
            self.later_sets[key] = LaterSet(tick(), digest, (), field_of(message, "level"), 0)

    def undo_since(self, at: int) -> list[tuple[Any, bytes]]:
        """Follow a rollback, and return the values to delete. Invalidations stay: one too many costs only a miss."""
        self.later_sets = {key: later for key, later in self.later_sets.copy().items() if later.at < at}
        undone = [each for each, stored_at in self.provisional.items() if stored_at > at]
        for each in undone:
            del self.provisional[each]
        return undone

    def include(self, other: "Changes") -> None:
        """Take on the changes of a session that has joined this transaction."""
        self.invalidations |= other.invalidations
        self.later_sets |= other.later_sets
        self.provisional |= other.provisional
        self._claims |= other._claims
        for target, at in other.targets.ticks.copy().items():
            self.targets.add(target, max(at, self.targets.ticks.get(target, 0)))

    def covers(self, key: bytes, tags: Iterable[Any]) -> bool:
        """Return whether an encoded key, with these encoded tags, has been invalidated and not set since."""
        later = self.later_sets.get(key)
        return self.targets.invalidated_at(key, tags) > (0 if later is None else later.at)
