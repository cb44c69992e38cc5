"""The puller's state for one source.

A source has at most one PULL in flight and one partly transferred partition. Its reported state is forgotten when its
link drops, because it may return empty. State is kept in bitmaps, because there are thousands of partitions and few
peers.

The puller backs off after a slower reply than usual, which suggests that one of the nodes is busy with clients (as in
LEDBAT, RFC 6817). It never backs off below the least share of its rate. A distant or saturated node answers seldom,
so its pages grow with the delay instead.
"""

from collections.abc import Callable, Iterator
from itertools import chain, islice, takewhile

import attrs
from pyroaring import BitMap

from dynacache.config.transfer import PAGE_LIMIT_BYTES
from dynacache.core.events import Message
from dynacache.core.repair.token_bucket import TokenBucket
from dynacache.core.repair.transfer.messages import PARTITIONS_PER_PULL, RECORD_COST_BYTES, Page
from dynacache.core.repair.transfer.share import LEAST_SHARE
from dynacache.core.repair.transfer.warming import ReplicaState
from dynacache.core.storage.fingerprints import Fingerprints
from dynacache.types import NodeId

_LEAST_WINDOW = 8
_RECORDS_PER_PAGE = 128
"""The target number of records per page. Merging them takes about a millisecond, however small they are."""
_FIRST_RECORD_BYTES = 128
_LEAST_PAGE_BYTES = 4_096
_JITTER_S = 0.02
"""Extra delay that is treated as noise."""
_GROWTH_LIMIT = 4.0
_SATURATED_S = 0.2
"""Pages grow with a longer delay than this. A shorter one may be their own work, which growth would add to."""
_BACKOFF_FACTOR = 2.0
"""The back-off, as a multiple of the extra delay."""
_BACKOFF_LIMIT_S = 1.0
_BASELINE_GROWTH = 1.002
"""The baseline delay grows by this factor per page, so that it adapts to a lasting change."""
_RETRY_FIRST_S = 0.1
_RETRY_LONGEST_S = 5.0
_FAILURE_LIMIT = 3
"""After this many consecutive failures, a source is treated as unreachable."""


@attrs.frozen
class PartialTransfer:
    """A partly transferred partition: the cursor, and the source's state when the transfer started."""

    cursor: int
    complete: bool
    since_ms: int
    lacking: bool = False
    """Whether the source was stale and had values for which there was no room here."""
    listed: Fingerprints = attrs.field(factory=Fingerprints)
    """The keys and ghosts that the source has sent so far."""
    position: int = 0
    """The tree position at which the next inventory begins."""


@attrs.define(eq=False)
class Source:
    """One other owner of partitions that are warming here."""

    node_id: NodeId
    bucket: TokenBucket
    owned: BitMap
    is_up: bool = False
    heard_s: float = float("-inf")
    warming: BitMap = attrs.field(factory=BitMap)
    stale: BitMap = attrs.field(factory=BitMap)
    hints_left: int = 0
    todo: BitMap = attrs.field(factory=BitMap)
    """Partitions to pull from it."""
    waited: BitMap = attrs.field(factory=BitMap)
    """Partitions that are waiting for its state to change."""
    merged: BitMap = attrs.field(factory=BitMap)
    """Partitions merged from it, in any state."""
    complete: BitMap = attrs.field(factory=BitMap)
    """Partitions merged from it while it was complete."""
    begun: dict[int, PartialTransfer] = attrs.field(factory=dict)
    asked: "PendingPull | None" = None
    failures: int = 0
    not_before_s: float = float("-inf")
    bytes_in: int = 0
    growth: float = 1.0
    """The size of the next page, as a multiple of the usual one."""
    _window: int = PARTITIONS_PER_PULL
    _record_bytes: float = _FIRST_RECORD_BYTES
    _baseline_s: float = float("inf")

    @property
    def has_reported(self) -> bool:
        """Whether it has reported its state since its link came up."""
        return self.heard_s != float("-inf")

    @property
    def is_usable(self) -> bool:
        """Whether it is connected and not failing repeatedly."""
        return self.is_up and self.failures < _FAILURE_LIMIT

    def replica_state(self, partition: int) -> ReplicaState:
        """Return the last reported state of its replica."""
        if not self.has_reported:
            return ReplicaState.UNHEARD
        if partition in self.warming:
            return ReplicaState.WARMING
        return ReplicaState.STALE if partition in self.stale else ReplicaState.COMPLETE

    def linked(self, up: bool) -> None:
        """Record that its link came up or went down."""
        self.is_up = up
        self.heard_s = float("-inf")
        if up:
            self.failures = 0
            self.not_before_s = float("-inf")

    def heard(self, page: Page, now_s: float) -> tuple[BitMap, BitMap]:
        """Record its state. Returns the partitions whose state changed, and those of them that are now complete."""
        before = self.warming | self.stale
        after = page.warming | page.stale
        changed = before ^ after if self.has_reported and self.is_usable else BitMap(self.owned)
        changed |= (self.warming ^ page.warming) & after
        self.warming = page.warming
        self.stale = page.stale
        self.hints_left = page.hints_left
        self.heard_s = now_s
        self.failures = 0
        return changed, changed - after

    def forget(self, partition: int) -> None:
        """Restart a partition: what was merged no longer counts."""
        for each in (self.todo, self.waited, self.merged, self.complete):
            each.discard(partition)
        self.begun.pop(partition, None)
        if self.asked is not None:
            self.asked.counted.discard(partition)

    @property
    def taking(self) -> BitMap:
        """The partitions in progress, which no other source needs to be asked for."""
        begun = self.todo & BitMap(self.begun)
        return begun if self.asked is None else begun | self.asked.counted

    def choose(self, busy: BitMap, first: int = 0) -> list[int]:
        """Return the partitions for the next PULL: the partly transferred one, then those from ``first`` on, cyclic.

        ``busy`` ones are skipped.
        """
        begun = [partition for partition in self.begun if partition in self.todo]
        free = self.todo - busy - BitMap(begun)
        below = takewhile(lambda partition: partition < first, free)
        return list(islice(chain(begun, free.iter_equal_or_larger(first), below), self._window))

    def page_bytes(self, most: int) -> int:
        """Return the size limit of the next page, which is at most ``most`` unless replies are late."""
        usual_bytes = min(most, max(_LEAST_PAGE_BYTES, self._record_bytes * _RECORDS_PER_PAGE))
        return min(PAGE_LIMIT_BYTES, int(usual_bytes * self.growth))

    def cost_bytes(self, page_bytes: int) -> int:
        """Estimate a page's cost for the rate limit."""
        return int(page_bytes * (1.0 + RECORD_COST_BYTES / self._record_bytes))

    def took(self, elapsed_s: float, now_s: float, cost_bytes: int) -> None:
        """Record a page's latency, and back off if it was higher than usual."""
        self._baseline_s = min(elapsed_s, self._baseline_s * _BASELINE_GROWTH)
        late_s = elapsed_s - self._baseline_s
        spare_s = cost_bytes / (self.bucket.rate_per_s * LEAST_SHARE) - elapsed_s
        self.growth = min(_GROWTH_LIMIT, max(1.0, self._baseline_s / _JITTER_S, late_s / _SATURATED_S))
        if late_s > _JITTER_S and spare_s > 0:
            self.not_before_s = now_s + min(_BACKOFF_LIMIT_S, _BACKOFF_FACTOR * late_s, spare_s)

    def served(self, asked_count: int, page: Page) -> None:
        """Adapt the next PULL to this page's number of parts and record size."""
        part_count = len(page.parts)
        record_count = page.record_count
        if record_count:
            self._record_bytes = page.size_bytes / record_count
        wanted = 2 * (part_count if part_count < asked_count else self._window)
        self._window = min(PARTITIONS_PER_PULL, max(_LEAST_WINDOW, wanted))

    def failed(self, now_s: float) -> None:
        """Back off exponentially."""
        pause_s = min(_RETRY_LONGEST_S, _RETRY_FIRST_S * 2.0**self.failures)
        self.failures = min(self.failures + 1, 16)
        self.not_before_s = now_s + pause_s


@attrs.define(eq=False)
class PendingPull:
    """A PULL in flight or being merged, and its ``ports.Waiter``. Only the first reply or failure is passed on."""

    source: Source
    named: frozenset[int]
    counted: BitMap
    """The requested partitions whose owners have not changed since."""
    reserved_bytes: int
    since_ms: int
    asked_s: float
    on_answer: Callable[["PendingPull", Message], None]
    on_failure: Callable[["PendingPull"], None]
    merging: Iterator[int] | None = None
    """The walk that merges its page, once that has arrived."""

    def answered(self, message: Message) -> None:
        if self._end():
            self.on_answer(self, message)

    def failed(self) -> None:
        if self._end():
            self.on_failure(self)

    def _end(self) -> bool:
        if self.source.asked is not self or self.merging is not None:
            return False
        self.source.asked = None
        return True
