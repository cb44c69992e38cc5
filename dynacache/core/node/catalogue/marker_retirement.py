"""Bounds the number of markers without invalidating unrelated values.

Once a node has swept its store and its hints, it needs a marker only against records that arrive from nodes which have
not applied it. So beyond a limit it *retires* the oldest markers: it drops them and raises a watermark for their
namespace (``core.metadata.marker_log``). Resident records below the watermark stay. Two rules replace the markers:

- A node that has missed retired markers evicts its own records below the watermark: the tagged ones for tags, and all
  of them for patterns. Anti-entropy brings back those that are still valid.
- Until it has done so, its peers refuse such records from it (``record_filter``).

A marker is retired no sooner than ``max_message_age_ms`` after it was learned, when messages sent without knowledge of
it have arrived or expired.
"""

from collections import deque
from collections.abc import Callable, Iterator, Mapping
from contextlib import suppress
from itertools import islice
from operator import attrgetter
from typing import Final, NamedTuple

import attrs

from dynacache.common.versioning.hybrid_clock import COUNTER_BITS
from dynacache.common.wire.marker_names import ALL_TAGS, FLUSH, PATTERN, TAG, marker_name, parse_marker_name
from dynacache.common.wire.patterns import whole_prefix
from dynacache.config.coordination import CoordinationConfig
from dynacache.core.metadata.catalogue import Catalogue
from dynacache.core.metadata.marker_log import MarkerLog
from dynacache.core.repair.hints.store import Hint, HintStore
from dynacache.core.runtime.turn import Turn
from dynacache.core.storage.engine import Engine
from dynacache.errors import Overloaded
from dynacache.types import NodeId

WATERMARKS_LIMIT: Final = 2_000
"""Watermarks that a node creates. Markers of further namespaces are folded."""

_ROUND_S: Final = 1.0
"""The least duration of a round, which lets the peers report their progress first."""
_SLICE_COUNT: Final = 2_000
"""Markers dropped or hints checked per tick."""

_SUSPECT_HINTS_COUNT: Final = 500
"""Hints per tick that are checked against missed markers."""

_PREFIX: Final = -1
"""The group kind of patterns that are a prefix followed by a star."""


class _Group(NamedTuple):
    """Markers that share a limit: all tags, the prefixes of a namespace, or its other patterns."""

    kind: int
    namespace: bytes = b""


_TAGS: Final = _Group(TAG)
_NEVER_RETIRED: Final = _Group(kind=0)


class _Marker(NamedTuple):
    """A marker, and the generation of the sweep that applies it."""

    name: bytes
    generation: int


class _Learned(NamedTuple):
    """At ``at_s``, this node knew the markers up to ``generation``."""

    at_s: float
    generation: int


@attrs.define(eq=False)
class _Round:
    """Markers chosen for retirement, with the hints that remain to be checked against them."""

    markers: list[_Marker]
    """The markers that remain to be retired, newest first."""
    hints: Iterator[tuple[NodeId, bytes]]
    not_before_s: float


@attrs.define(eq=False)
class MarkerRetirement:
    """Retires markers, and evicts records when this node has missed retired ones.

    ``poll_peers`` asks every peer for its progress. ``abort_requests`` ends the requests in flight that carry a record
    for which its argument returns True.
    """

    turn: Turn
    settings: CoordinationConfig
    catalogue: Catalogue
    log: MarkerLog
    engine: Engine
    hints: HintStore
    poll_peers: Callable[[], None]
    abort_requests: Callable[[Callable[[bytes, bytes], bool]], None]
    retired: int = 0
    folded: int = 0
    missed: int = 0
    _groups: dict[_Group, dict[bytes, int]] = attrs.field(factory=dict)
    """The sweep generation of each marker, oldest first."""
    _over_limit: dict[_Group, None] = attrs.field(factory=dict)
    _learned: deque[_Learned] = attrs.field(factory=deque)
    _newest_generation: int = 0
    _settled_generation: int = 0
    """The newest generation that is old enough to be retired."""
    _round: _Round | None = None
    _next_round_s: float = 0.0

    @property
    def is_over_limit(self) -> bool:
        """Whether some group of markers exceeds its limit."""
        return bool(self._over_limit)

    @property
    def is_busy(self) -> bool:
        """Whether a round, or a check of the hints, is under way."""
        return self._round is not None or self.hints.is_revalidating

    def add(self, name: bytes, value: bytes, generation: int) -> None:
        """Track a new or renewed marker, which the sweep of ``generation`` applies."""
        self.discard(name)
        group = _group_of(name) if self.log.is_numbered(value) else _NEVER_RETIRED
        markers = self._groups.setdefault(group, {})
        markers[name] = generation
        self._newest_generation = generation
        if group != _NEVER_RETIRED and len(markers) > self._limit(group):
            self._over_limit[group] = None

    def discard(self, name: bytes) -> None:
        """Stop tracking a marker."""
        for group in (_group_of(name), _NEVER_RETIRED):
            markers = self._groups.get(group)
            if markers is None or name not in markers:
                continue
            del markers[name]
            if len(markers) <= self._limit(group):
                self._over_limit.pop(group, None)
            if not markers:
                del self._groups[group]

    def is_swept(self, name: bytes) -> bool:
        """Return whether the store holds nothing that a marker invalidates."""
        return self.engine.invalidation.has_swept(self._generation(name))

    def tick(self, drop: Callable[[bytes], None], finished: Callable[[], None]) -> None:
        """Do the next step of retiring. ``drop`` removes a marker, and ``finished`` follows the last of a round."""
        self._update_settled_generation()
        self.hints.continue_revalidation(_SUSPECT_HINTS_COUNT)
        if self._round is None:
            self._round = self._begin_round()
        if self._round is not None and self._continue_round(self._round, drop):
            self._round = None
            finished()

    def catch_up(self) -> None:
        """Evict every record and hint that a missed marker may have invalidated."""
        self._apply_watermarks()
        if not self.log.watermarks:
            return
        if self.engine.invalidation.distrust():
            self.missed += 1
            self.turn.note("invalidations.missed", "warning", watermarks=len(self.log.watermarks))
        self.hints.start_revalidation(self._is_lost)  # reads start again, and must find nothing suspect
        self.abort_requests(self.engine.invalidation.is_suspect)
        self.hints.start_revalidation(self._is_lost)  # aborted writes leave hints
        self.hints.continue_revalidation(_SUSPECT_HINTS_COUNT)

    def _is_lost(self, target: NodeId, key: bytes, hint: Hint) -> bool:
        """Return whether a hint is suspect, and if so report its loss."""
        is_suspect = self.engine.invalidation.is_suspect(key, hint.record)
        if is_suspect and hint.counted:
            self.turn.counters.hints_lost += 1
            self.turn.note("hint.lost", "warning", target=target, partition=hint.partition, reason="invalidations")
        return is_suspect

    def expire(self, retention_ms: int) -> None:
        """Forget watermarks and authors that are older than any marker."""
        count = len(self.log.watermarks)
        self.log.expire(self.turn.now_ms << COUNTER_BITS, retention_ms << COUNTER_BITS)
        if len(self.log.watermarks) != count:
            self._apply_watermarks()

    def statistics(self) -> dict[str, int]:
        """Return counters."""
        return {"epochs_retired": self.retired, "epochs_folded": self.folded, "epochs_missed": self.missed}

    def _limit(self, group: _Group) -> int:
        if group.kind == PATTERN:  # a pattern beyond the configured limit is refused, so start earlier
            return self.settings.pattern_epochs_limit * 3 // 4
        if group.kind == _PREFIX:
            return self.settings.prefix_epochs_limit
        return self.settings.tag_epochs_limit

    def _generation(self, name: bytes) -> int:
        """Return the sweep generation of a marker, or 0 if it is not tracked."""
        for group in (_group_of(name), _NEVER_RETIRED):
            markers = self._groups.get(group, {})
            if name in markers:
                return markers[name]
        return 0

    def _update_settled_generation(self) -> None:
        learned = self._learned
        now_s = self.turn.now_s
        last_recorded = learned[-1].generation if learned else self._settled_generation
        if self._newest_generation > last_recorded:
            learned.append(_Learned(now_s, self._newest_generation))
        while learned and now_s - learned[0].at_s >= self.settings.max_message_age_ms / 1000:
            self._settled_generation = learned.popleft().generation

    def _begin_round(self) -> _Round | None:
        if not self._over_limit or self.turn.now_s < self._next_round_s:
            return None
        self._next_round_s = self.turn.now_s + _ROUND_S
        chosen = [marker for group in self._over_limit for marker in self._oldest(group)]
        if not chosen:
            return None
        self.poll_peers()
        chosen.sort(key=attrgetter("generation"), reverse=True)
        return _Round(chosen, self.hints.walk(), not_before_s=self._next_round_s)

    def _continue_round(self, current: _Round, drop: Callable[[bytes], None]) -> bool:
        """Check a slice of the hints, or retire a slice of the markers. Return whether the round is complete."""
        hints = list(islice(current.hints, _SLICE_COUNT))
        for target, key in hints:
            self.hints.drop_invalidated(target, key)
        newest = current.markers[0]
        if not self.engine.invalidation.has_swept(newest.generation):
            self.engine.invalidation.hurry()
            return False
        hints_remain = len(hints) == _SLICE_COUNT
        if hints_remain or self.turn.now_s < current.not_before_s:
            return False
        oldest = current.markers[-_SLICE_COUNT:]
        del current.markers[-_SLICE_COUNT:]
        not_renewed = [name for name, generation in oldest if self._generation(name) == generation]
        self._retire(not_renewed, drop)
        return not current.markers

    def _oldest(self, group: _Group) -> list[_Marker]:
        """Return the markers to retire so that a group is left with three quarters of its limit."""
        markers = self._groups[group]
        excess = len(markers) - self._limit(group) * 3 // 4
        oldest: list[_Marker] = []
        for name, generation in markers.items():
            if len(oldest) == excess or generation > self._settled_generation:
                break
            _, value = self.catalogue.entries[name]
            if self.log.may_retire(value):
                oldest.append(_Marker(name, generation))
        return oldest

    def _retire(self, names: list[bytes], drop: Callable[[bytes], None]) -> None:
        """Replace markers by watermarks, or else fold them into namespace-wide markers."""
        folds: dict[bytes, int] = {}
        for name in names:
            kind, namespace, _ = parse_marker_name(name)
            wider_name = marker_name(ALL_TAGS if kind == TAG else FLUSH, namespace)
            stamp, value = self.catalogue.entries[name]
            if _has_room(self.log.watermarks, wider_name):
                self.log.retire(value, wider_name, stamp)
                drop(name)
                self.retired += 1
            else:
                folds[wider_name] = max(stamp, folds.get(wider_name, 0))
        self._apply_watermarks()
        for wider_name, stamp in folds.items():
            with suppress(Overloaded):  # the catalogue is full, so the markers stay as they are
                if self.catalogue.merge(wider_name, stamp, b""):
                    self.folded += 1

    def _apply_watermarks(self) -> None:
        self.engine.invalidation.set_retired(self.log.watermarks)


def _group_of(name: bytes) -> _Group:
    kind, namespace, argument = parse_marker_name(name)
    if kind == TAG:
        return _TAGS
    if kind != PATTERN:
        return _NEVER_RETIRED
    if whole_prefix(argument) is None:
        return _Group(PATTERN, namespace)
    return _Group(_PREFIX, namespace)


def _has_room(watermarks: Mapping[bytes, int], name: bytes) -> bool:
    return name in watermarks or len(watermarks) < WATERMARKS_LIMIT
