"""Applies the catalogue's invalidation markers to the store, and drops them when they are no longer needed.

A *marker* records an invalidation. For example, ``invalidate_tag("boots")`` creates a marker with the current
timestamp, and every older value with that tag is then invalid. Patterns and flushes have markers too. The *catalogue*
is the metadata that every node holds, and brings each marker to all nodes. The store hides invalid values at once, and
removes them in a background *sweep*.

A marker is dropped for one of three reasons:

- A wider marker includes it. A flush includes all older markers of its namespace.
- It is older than ``retention_ms``, so only a stale replica can have missed it.
- There are too many, and it is among the oldest (``marker_retirement``).
"""

from collections.abc import Callable, Mapping
from typing import Final, NamedTuple

import attrs

from dynacache.common.versioning.hybrid_clock import COUNTER_BITS, milliseconds
from dynacache.common.wire.marker_names import (
    ALL_TAGS,
    FLUSH,
    MARKER_PREFIX,
    PATTERN,
    TAG,
    marker_name,
    parse_marker_name,
)
from dynacache.core.metadata.catalogue import Catalogue, Entry
from dynacache.core.metadata.marker_log import MarkerLog
from dynacache.core.node.catalogue.marker_retirement import MarkerRetirement
from dynacache.core.runtime.turn import Turn
from dynacache.core.storage.engine import Engine
from dynacache.core.storage.markers import Markers

_EXPIRY_INTERVAL_MS: Final = 10_000
_NEVER_MS: Final = 2**63

DROPPED_COUNT: Final = 400
"""Maximum number of markers dropped in one turn, which takes about two milliseconds."""


class _Included(NamedTuple):
    """The tags or patterns that a wider marker with the timestamp ``until`` includes."""

    until: int
    arguments: list[bytes]


@attrs.define(eq=False)
class IncludedMarkers:
    """A queue of markers to drop, because a wider marker includes them.

    A flush may include 50,000 tags, and dropping them at once would stall the node for a quarter of a second. A marker
    that waits here changes no answer. One that has been renewed meanwhile is skipped.
    """

    get: Callable[[int, bytes, bytes], int]
    """Returns the timestamp of a marker, or 0, given its kind, its namespace and its argument: the tag or pattern."""
    _waiting: dict[tuple[int, bytes], _Included] = attrs.field(factory=dict)
    """The queued markers, by kind and namespace."""

    def __bool__(self) -> bool:
        return bool(self._waiting)

    def add(self, kind: int, namespace: bytes, markers: Mapping[bytes, int], until: int) -> None:
        """Queue those of ``markers`` that are not newer than ``until``."""
        queued = self._waiting.get((kind, namespace))
        if queued is not None:
            until = max(until, queued.until)
        arguments = [argument for argument, stamp in markers.items() if stamp <= until]
        if arguments:  # these include the ones already queued
            self._waiting[kind, namespace] = _Included(until, arguments)

    def take(self) -> list[tuple[int, bytes, bytes]]:
        """Return up to ``DROPPED_COUNT`` markers to drop, as (kind, namespace, argument)."""
        taken: list[tuple[int, bytes, bytes]] = []
        room = DROPPED_COUNT
        while self._waiting and room:
            kind, namespace = next(iter(self._waiting))
            until, arguments = self._waiting[kind, namespace]
            batch = arguments[-room:]
            del arguments[-room:]
            room -= len(batch)
            not_renewed = [argument for argument in batch if 0 < self.get(kind, namespace, argument) <= until]
            taken += [(kind, namespace, argument) for argument in not_renewed]
            if not arguments:
                del self._waiting[kind, namespace]
        return taken


@attrs.define(eq=False)
class MarkerKeeper:
    """Keeps the store's markers equal to the catalogue's."""

    turn: Turn
    catalogue: Catalogue
    log: MarkerLog
    engine: Engine
    retirement: MarkerRetirement
    retention_ms: int
    _next_expiry_ms: int = _NEVER_MS
    _next_log_expiry_ms: int = 0
    _expiring: list[bytes] = attrs.field(factory=list)
    """Names of markers that are too old and wait to be dropped."""
    _included: IncludedMarkers = attrs.field(init=False)

    def __attrs_post_init__(self) -> None:
        self._included = IncludedMarkers(self._markers.get)
        self._markers.margin = (2 * self.turn.clock.max_skew_ms) << COUNTER_BITS
        self.catalogue.accepts.append(self._accepts)
        self.catalogue.listeners.append(self._learned)
        self.catalogue.dropped.append(self._dropped)

    @property
    def is_busy(self) -> bool:
        """Whether ``tick`` has work to continue."""
        return bool(self._included) or self.retirement.is_busy

    @property
    def is_over_limit(self) -> bool:
        """Whether markers are waiting to be retired."""
        return self.retirement.is_over_limit

    def patterns(self, namespace: bytes) -> dict[bytes, int]:
        """Return the markers of the patterns that are in force, except prefix patterns."""
        # The patterns that a flush includes may not have been dropped yet.
        flushed = self._markers.get(FLUSH, namespace)
        return {pattern: stamp for pattern, stamp in self._markers.patterns(namespace).items() if stamp > flushed}

    def entries_for(self, name: bytes, stamp: int) -> list[Entry]:
        """Return the catalogue entries to send for a new marker: its own, and those of markers that include it."""
        kind, namespace, _ = parse_marker_name(name)
        entries = [(name, stamp, self.log.issue(stamp))]
        for wider_kind in _wider_kinds(kind):
            wider_name = marker_name(wider_kind, namespace)
            if wider_name in self.catalogue.entries:
                wider_stamp, value = self.catalogue.entries[wider_name]
                if wider_stamp >= stamp:
                    entries.append((wider_name, wider_stamp, value))
        return entries

    def tick(self) -> None:
        """Drop a slice of the markers that are no longer needed."""
        if self._included:
            self._drop_included()
        if self.turn.now_ms >= self._next_expiry_ms and not self._may_receive_old_records():
            self._expire()
        if self.turn.now_ms >= self._next_log_expiry_ms:
            self._next_log_expiry_ms = self.turn.now_ms + _EXPIRY_INTERVAL_MS
            self.retirement.expire(self.retention_ms)
        self.retirement.tick(self._drop, self._finish_dropping)

    @property
    def _markers(self) -> Markers:
        return self.engine.invalidation.markers

    def _accepts(self, name: bytes, stamp: int, value: bytes) -> bool:
        """Return False for a marker that is malformed, expired or included in a wider one."""
        if name[:1] != MARKER_PREFIX:
            return True
        try:
            kind, namespace, _ = parse_marker_name(name)
        except ValueError:
            return False
        if self._is_expired(stamp):
            return False
        return all(stamp > self._markers.get(wider, namespace) for wider in _wider_kinds(kind))

    def _learned(self, name: bytes, stamp: int, value: bytes) -> None:
        """Apply a marker that the catalogue has added or renewed."""
        if name[:1] != MARKER_PREFIX:
            return
        kind, namespace, argument = parse_marker_name(name)
        expiry_ms = milliseconds(stamp) + self.retention_ms + _EXPIRY_INTERVAL_MS
        self._next_expiry_ms = min(self._next_expiry_ms, expiry_ms)
        self._markers.raise_to(kind, namespace, argument, stamp)
        if kind in (FLUSH, ALL_TAGS):
            self._find_included(kind, namespace, stamp)
        generation = self.engine.invalidation.schedule_sweep()
        self.retirement.add(name, value, generation)

    def _dropped(self, name: bytes) -> None:
        """Remove a marker that the catalogue has dropped, for example because a wrong clock had dated it."""
        if name[:1] != MARKER_PREFIX:
            return
        self.retirement.discard(name)
        kind, namespace, argument = parse_marker_name(name)
        if self._markers.get(kind, namespace, argument):
            self._markers.drop(kind, namespace, argument)
            self._finish_dropping()

    def _find_included(self, kind: int, namespace: bytes, stamp: int) -> None:
        """Queue the markers that a flush, or an invalidation of all tags, has made redundant."""
        markers = self._markers
        self._included.add(TAG, namespace, markers.tags(namespace), stamp)
        if kind == FLUSH:
            prefixes = {prefix + b"*": marker for prefix, marker in markers.prefixes(namespace).items()}
            self._included.add(PATTERN, namespace, markers.patterns(namespace) | prefixes, stamp)
            self._included.add(ALL_TAGS, namespace, {b"": markers.get(ALL_TAGS, namespace)}, stamp)
        self._drop_included()

    def _drop_included(self) -> None:
        for kind, namespace, argument in self._included.take():
            self._drop(marker_name(kind, namespace, argument))
        if not self._included:
            self._finish_dropping()

    def _expire(self) -> None:
        """Drop a slice of the markers that are too old. One that was learned late stays until the store is swept."""
        entries = self.catalogue.entries
        cutoff = (self.turn.now_ms - self.retention_ms) << COUNTER_BITS
        expired = self._expiring
        if not expired:
            expired = [name for name, (stamp, _) in entries.items() if stamp < cutoff and name[:1] == MARKER_PREFIX]
        self._expiring = expired[DROPPED_COUNT:]
        for name in expired[:DROPPED_COUNT]:
            if name not in entries:
                continue
            stamp, _ = entries[name]  # it may have been renewed since it was listed
            if stamp < cutoff and self.retirement.is_swept(name):
                self._drop(name)
        if self._expiring:
            return
        if expired:
            self._finish_dropping()
        self._schedule_expiry()

    def _schedule_expiry(self) -> None:
        stamps = [stamp for name, (stamp, _) in self.catalogue.entries.items() if name[:1] == MARKER_PREFIX]
        oldest_ms = milliseconds(min(stamps)) if stamps else _NEVER_MS
        self._next_expiry_ms = max(self.turn.now_ms, oldest_ms + self.retention_ms) + _EXPIRY_INTERVAL_MS

    def _drop(self, name: bytes) -> None:
        """Drop a marker. Call ``_finish_dropping`` only after the last one, because it visits all remaining markers."""
        self._markers.drop(*parse_marker_name(name))
        self.catalogue.drop(name)

    def _finish_dropping(self) -> None:
        self._markers.recompute_newest()
        self.engine.invalidation.markers_dropped()

    def _is_expired(self, stamp: int) -> bool:
        return self.turn.now_ms - milliseconds(stamp) > self.retention_ms and not self._may_receive_old_records()

    def _may_receive_old_records(self) -> bool:
        """Return whether records may still arrive that a marker older than ``retention_ms`` invalidates.

        Stale replicas exchange records of any age, and serve state transfer when no complete replica is left.
        """
        return bool(self.engine.stale or self.engine.warming)


def _wider_kinds(kind: int) -> tuple[int, ...]:
    """Return the kinds of marker that include one of this kind in the same namespace."""
    if kind == FLUSH:
        return ()
    if kind == TAG:
        return FLUSH, ALL_TAGS
    return (FLUSH,)
