"""Which versions lost to a concurrent one in a last-write-wins namespace.

The later timestamp wins, then the higher dot, and any write wins over a fill. Only values and tombstones compete.
Settings take time to spread, so it is enough that any node held the mode.
"""

from collections.abc import Mapping

import attrs

from dynacache.common.versioning.actors import Dot
from dynacache.common.versioning.kernel import BLIND, COUNTER, EXPIRED, FILL, TOMBSTONE, Version

from ..recording.evidence import Evidence
from ..recording.history import StoreCause, StoreEvent
from ..recording.ledger import Ledger, Seen, covered
from ..recording.states import decode
from .held_settings import Span, settings_of
from .invalidations import namespace_of

_Contest = tuple[set[Dot], list[tuple[bool, int, Dot]]]


@attrs.define(eq=False)
class LastWrites:
    """The namespaces of one run in which the last write wins, and for how long."""

    ledger: Ledger
    spans: dict[bytes, list[Span]]
    """By namespace, each time that a node held so."""
    events: dict[bytes, list[StoreEvent]]
    """By key, if there is any such namespace."""
    _winners: dict[bytes, dict[Dot, tuple[Dot, ...]]] = attrs.field(factory=dict)
    _contests: dict[tuple[bytes, bytes], _Contest] = attrs.field(factory=dict)

    @classmethod
    def of(cls, evidence: Evidence, ledger: Ledger) -> "LastWrites":
        """Read a run."""
        spans = {
            name: [span for span in held if span.settings.get("mode") == "last_write_wins"]
            for name, held in settings_of(evidence).items()
        }
        events: dict[bytes, list[StoreEvent]] = {}
        for event in evidence.store_events if any(spans.values()) else ():
            events.setdefault(event.key, []).append(event)
        return cls(ledger, {name: held for name, held in spans.items() if held}, events)

    def rules_at(self, node_id: str, key: bytes, sequence: int) -> bool:
        """Return whether a node held at this moment that the last write wins in the namespace of a key."""
        return any(span.node_id == node_id and span.begin < sequence < span.end for span in self._spans_of(key))

    def winners(self, key: bytes, dot: Dot) -> tuple[Dot, ...]:
        """Return the later versions to which one lost."""
        if not self._spans_of(key):
            return ()
        if key not in self._winners:
            self._winners[key] = self._find_winners(key)
        return self._winners[key].get(dot, ())

    def _find_winners(self, key: bytes) -> dict[Dot, tuple[Dot, ...]]:
        """Examine each version only at the events that drop it: every later record of a hot key covers it too."""

        def dropped(record: bytes | None) -> set[Dot]:
            return set() if record is None else self._contest(key, record)[0]

        found: dict[Dot, set[Dot]] = {}
        examined: dict[bytes | None, set[Dot]] = {}
        for event in self.events.get(key, ()):
            done = examined.setdefault(event.after, set())
            for dot in dropped(event.after) - dropped(event.before) - done:
                if winners := self.taken_by(event, dot):
                    found.setdefault(dot, set()).update(winners)
                    done.add(dot)
        return {dot: tuple(sorted(winners)) for dot, winners in found.items()}

    def successors(self, key: bytes, dot: Dot) -> set[Dot]:
        """Return all versions that replaced one, directly or not, by superseding it or by winning over it."""
        found: set[Dot] = set()
        left = [dot]
        while left:
            each = left.pop()
            fresh = {*self.ledger.superseders.get((key, each), ()), *self.winners(key, each)} - found
            found |= fresh
            left += fresh
        return found

    def taken_by(self, event: StoreEvent, dot: Dot) -> tuple[Dot, ...]:
        """Return the later versions for which this event may have dropped one that its record has seen."""
        key, mint = event.key, self.ledger.mints.get((event.key, dot))
        if mint is None or not is_rival(mint.version) or not self._ruled(key, mint.event.sequence, event.sequence):
            return ()
        if event.cause not in (StoreCause.PUT, StoreCause.MERGE) or event.after is None:
            return ()
        dropped, rivals = self._contest(key, event.after)
        order = _order(dot, mint.version)
        return tuple([each[2] for each in rivals if each > order]) if dot in dropped else ()

    def _contest(self, key: bytes, record: bytes) -> _Contest:
        """Return the versions that a record has seen and dropped, and the order of each competing one it has seen."""
        if (key, record) not in self._contests:
            state = decode(record)
            seen, mints = Seen(state.context, state.cloud), self.ledger.mints
            versions = {each: mints[key, each].version for each in self.ledger.dots(key) if covered(seen, each)}
            for each, left in state.dots.items():  # what an ended collection or fill leaves competes like a delete
                if each in versions and (not is_rival(versions[each]) or versions[each].flags & FILL):
                    versions[each] = left
            rivals = [_order(each, version) for each, version in versions.items() if is_rival(version)]
            self._contests[key, record] = versions.keys() - state.dots.keys(), rivals
        return self._contests[key, record]

    def _ruled(self, key: bytes, begin: int, end: int) -> bool:
        """Return whether some node held so at some time between two moments."""
        return any(span.begin < end and span.end > begin for span in self._spans_of(key))

    def _spans_of(self, key: bytes) -> list[Span]:
        return self.spans.get(namespace_of(key)[0], []) if self.spans else []


def is_rival(version: Version) -> bool:
    """Return whether a version is one of those of which the newest alone is kept."""
    return version.kind < COUNTER and version.flags & (EXPIRED | BLIND) != EXPIRED


def rivals_in(versions: Mapping[Dot, Version]) -> list[Dot]:
    """Return the versions of a record of which only one may be left. A delete stays beside a newer expiry."""
    rivals = sorted((dot for dot in versions if is_rival(versions[dot])), key=lambda dot: _order(dot, versions[dot]))
    if rivals and versions[rivals[-1]].flags & EXPIRED:
        return [dot for dot in rivals if versions[dot].kind != TOMBSTONE or versions[dot].flags & EXPIRED]
    return rivals


def _order(dot: Dot, version: Version) -> tuple[bool, int, Dot]:
    return not version.flags & FILL, version.time, dot
