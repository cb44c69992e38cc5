"""Brings keys in use back to the owners that have evicted them, where no client read would.

A hit at level ``one`` asks no other owner, so a popular key can lose its other replicas unnoticed, mostly when a node
restarts in a full cluster. Once any member has evicted something, a sample of the hits is therefore read from all
owners in the background, and read repair does the rest. Few such reads run, unless they find missing replicas.
"""

from collections import deque
from collections.abc import Callable, Mapping
from contextlib import suppress
from math import inf
from typing import Final

import attrs

from dynacache.common.placement.placement import Placement
from dynacache.common.versioning.hybrid_clock import milliseconds
from dynacache.core.coordinator.read.flags import FLAG_IN_USE
from dynacache.core.coordinator.read.operation import ReadOperation, ReadResult
from dynacache.core.coordinator.read.reader import Reader
from dynacache.core.events import ConnectionId, Message
from dynacache.core.runtime.cluster_view import ClusterView
from dynacache.core.runtime.turn import NO_CLIENT, Turn
from dynacache.core.versioning.records import packed
from dynacache.errors import DynacacheError
from dynacache.types import Level, NodeId

CHECKS_PER_S: Final = 40
"""Reads per second while they find nothing missing."""

CHECKS_LIMIT: Final = 32
"""Reads between two ticks, and the most that can be saved up."""

COOLDOWN_S: Final = 5.0
"""A key is checked at most once in each such period, and not this soon after a write, which went to all owners."""

SHORT_COOLDOWN_S: Final = 1.0
"""The period while few keys are in use. A full store can evict a restored key again within seconds."""

_CHECKS_PER_RESTORE: Final = 8
"""Further reads for each one that found a missing replica."""

SLICE_COUNT: Final = 4
"""Reads started in one turn. Each also costs the other owners and the turn that takes their replies."""

_SLICE_S: Final = 0.002
"""The interval between slices. It lets the replies to one arrive before the next, and fits all between two ticks."""

_TIMEOUT_MS: Final = 1_000


@attrs.define(eq=False)
class KeysInUse:
    """Checks the replicas of sampled keys. ``node.services.background`` drives it."""

    turn: Turn
    cluster: ClusterView
    reader: Reader
    sampled: deque[tuple[int, bytes]]
    """The latest (partition, key) pairs that the store has sampled from its hits."""
    has_evicted: Callable[[], bool]
    handlers: Mapping[int, Callable[[ConnectionId, NodeId, Message], None]] = attrs.field(factory=dict)
    checked: int = 0
    _budget: float = 0.0
    _earned: int = 0
    """What restored replicas add to the budget at the next tick."""
    _ticked_s: float = 0.0
    _cooldown_began_s: float = 0.0
    _recently_checked: set[bytes] = attrs.field(factory=set)

    def tick(self) -> None:
        """Renew the budget, and check sampled keys in the next turns."""
        cluster = self.cluster
        now_s = self.turn.now_s
        cluster.is_evicting = cluster.is_evicting or self.has_evicted()
        if not cluster.is_evicting:
            self.sampled.clear()
            return
        self._budget = min(CHECKS_LIMIT, self._budget + self._earned + (now_s - self._ticked_s) * CHECKS_PER_S)
        self._earned = 0
        self._ticked_s = now_s
        if now_s >= self._cooldown_began_s + self._cooldown_s():
            self._cooldown_began_s = now_s
            self._recently_checked = set()
        self._continue_later()

    def next_due_s(self) -> float:
        """Any tick will do."""
        return inf

    def table_changed(self, before: Placement, after: Placement) -> None:
        """Do nothing: each read looks up its owners."""

    def statistics(self) -> dict[str, object]:
        """Return counters."""
        return {"checked": self.checked}

    def _continue_later(self) -> None:
        if self.sampled and self._budget >= 1:
            self.turn.call_at(self.turn.now_s + _SLICE_S, self._check_slice)

    def _check_slice(self) -> None:
        state = self.turn.state
        if not state.clock_safe or state.is_ending:
            return
        end = self.checked + SLICE_COUNT
        while self.sampled and self._budget >= 1 and self.checked < end:
            self._check(*self.sampled.popleft())
        self._continue_later()

    def _cooldown_s(self) -> float:
        return SHORT_COOLDOWN_S if len(self._recently_checked) < CHECKS_PER_S else COOLDOWN_S

    def _check(self, partition: int, key: bytes) -> None:
        route = self.cluster.routes.route(partition)
        if not route.complete or not route.sources:
            return
        record = self.reader.local.store.peek(partition, key)
        if record is None or key in self._recently_checked:
            return
        age_ms = self.turn.now_ms - milliseconds(packed.time_of(record))
        if age_ms < self._cooldown_s() * 1000:
            return
        self._recently_checked.add(key)
        self._budget -= 1
        self.checked += 1
        with suppress(DynacacheError):
            self.reader.start(NO_CLIENT, 0, key, partition, route, Level.ALL, _TIMEOUT_MS, self._read_done, FLAG_IN_USE)

    def _read_done(self, operation: ReadOperation, outcome: ReadResult) -> None:
        if operation.restored:
            self._earned += _CHECKS_PER_RESTORE
