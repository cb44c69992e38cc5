"""The results that a transaction has loaded after a write. They are stored once it has committed.

- A result is stored once every enclosing transaction that had written has certainly committed, and its repeats have
  succeeded. Nothing is held or reused while a session has unflushed changes.
- A call reuses a result if it is given the same session, or else runs in the same thread or task. Any write of the key
  ends that. Another caller's invalidation by tag, pattern or flush only keeps the result from being stored.
- An explicit TTL counts from the load.
- Django's reads see what ``get_or_set`` holds, and ``incr`` stores it at once. A rollback still deletes it.
"""

import enum
from collections import Counter
from collections.abc import Callable, Hashable, Sequence
from typing import Any, Final

import attrs

from dynacache.caching.loading.statistics import LoadStatistics
from dynacache.caching.results.codec import Encoded
from dynacache.caching.transactions.rounds import TrackedClient
from dynacache.client.calls import Call
from dynacache.client.steps import Runtime
from dynacache.common.namespaces.settings import NEVER_MS
from dynacache.common.wire.requests import field_of

LIMIT_RESULTS: Final = 10_000
LIMIT_BYTES: Final = 16 * 1024 * 1024
WARNING_TRANSACTIONS: Final = 10
"""A function is reported once this many transactions in a row have stored none of its results."""
WARNING_DISCARDS: Final = 25
"""It is also reported once one transaction that is going well has discarded this many."""
_ADVICE: Final = "if they do not depend on the database, cache the function with uses_database=False"


class Reason(enum.Enum):
    """Why a result was not stored."""

    WRITE = "the transaction wrote again after the call; call the function after the last write, or before the first"
    UNDONE = "a statement failed, or the transaction was rolled back"
    UNFLUSHED = "a session had changes that were not flushed; flush it before the call"
    CHANGED = "its key or a tag was invalidated or set after the transaction's first statement"
    FULL = f"a transaction holds at most {LIMIT_RESULTS} results and {LIMIT_BYTES >> 20} MiB"
    EXPIRED = "its TTL ended before the commit"
    UNTRACKED = "transaction tracking has failed; the dynacache logger has the error"
    UNCOMMITTED = "it ran a statement after a write; with track_transactions(), its result is stored at the commit"
    UNAVAILABLE = "the cache failed a request after the commit"


@attrs.frozen
class Tally:
    """Counts what becomes of one result."""

    runtime: Runtime
    counters: LoadStatistics
    function: str
    transaction: int
    """Identifies the transaction of the call; 0 if there was none."""
    discards: Counter[str] | None
    """The results that the call's transaction has discarded, counted by function."""

    def stored(self) -> None:
        """Note that the result is in the cache."""
        self.runtime.discarding.pop(self.function, None)

    def bypassed(self) -> None:
        """Count a result that its own transaction has invalidated."""
        self.counters.discarded += 1
        self._count_in_transaction()

    def _count_in_transaction(self) -> None:
        if self.discards is None:
            return
        self.discards[self.function] += 1
        if self.discards[self.function] == WARNING_DISCARDS:
            text = f"one database transaction has discarded {WARNING_DISCARDS} results of {self.function}"
            self.runtime.warn_once(text, _ADVICE)

    def discarded(self, reason: Reason) -> None:
        """Count the result, and warn of a function that is never stored."""
        self.counters.discarded += 1
        if not self.transaction:
            return
        if reason not in (Reason.UNDONE, Reason.UNAVAILABLE):
            self._count_in_transaction()
        transactions = self.runtime.discarding.setdefault(self.function, set())
        transactions.add(self.transaction)
        if len(transactions) >= WARNING_TRANSACTIONS:
            transactions.clear()
            text = f"{self.function} was not cached in any of its last {WARNING_TRANSACTIONS} database transactions"
            self.runtime.warn_once(text, reason.value)


@attrs.define(eq=False, kw_only=True)
class HeldResult:
    """One result. Every transaction around its call refers to it, and any of them can drop it."""

    client: TrackedClient
    key: bytes
    tags: Sequence[Any]
    shape: bytes
    encoded: Encoded
    written_ms: int
    """The timestamp of the value or delete that its miss saw."""
    fill: Call[Any] | None
    """None if it is only for reuse."""
    tally: Tally
    clock: Callable[[], float]
    grace_s: float
    """The last part of its TTL, in which it is not fresh."""
    loaded_s: float = attrs.Factory(lambda self: self.clock(), takes_self=True)
    user: Hashable = None
    """The sessions that the call was given, or else its thread or task."""
    awaited: set[int] = attrs.field(factory=set)
    """The transactions that have yet to commit what it may contain."""
    is_gone: bool = False

    @property
    def size_bytes(self) -> int:
        """The size of its key and value."""
        _, payload = self.encoded
        return len(self.key) + len(payload)

    @property
    def is_reusable(self) -> bool:
        """Whether it is still held, and fresh."""
        left_ms = self.left_ms()
        return not self.is_gone and (left_ms is None or left_ms > 1000 * self.grace_s)

    def drop(self, reason: Reason) -> None:
        """Neither reuse nor store it."""
        if not self.is_gone and self.fill is not None:
            self.tally.discarded(reason)
        self.is_gone = True

    def take_fill(self) -> Call[Any] | None:
        """Stop holding it, and return its fill with the rest of its TTL. `note_outcome` must follow that."""
        left_ms = self.left_ms()
        if left_ms is not None and left_ms <= 0:
            self.drop(Reason.EXPIRED)
        fill = None if self.is_gone else self.fill
        self.is_gone = True
        if fill is not None and left_ms is not None:
            fill.put("ttl_ms", left_ms)
        return fill

    def note_outcome(self) -> bool:
        """Count the fill that has been sent, and return whether it was stored."""
        assert self.fill is not None
        if self.fill.error is not None:
            self.tally.counters.cache_errors += 1
            self.tally.runtime.warn("a loaded value was not stored", self.fill.error)
            self.tally.discarded(Reason.UNAVAILABLE)
            return False
        if not self.fill.result(0):
            self.tally.discarded(Reason.CHANGED)
            return False
        self.tally.stored()
        return True

    def touch(self, ttl_ms: int) -> None:
        """Give it a new TTL, counted from now."""
        self.loaded_s = self.clock()
        if self.fill is not None:
            self.fill.put("ttl_ms", ttl_ms)

    def left_ms(self) -> int | None:
        """Return the rest of its TTL, or None if it has no explicit one."""
        ttl_ms: int = 0 if self.fill is None else field_of(self.fill.message, "ttl_ms")
        return None if ttl_ms in (0, NEVER_MS) else ttl_ms - int(1000 * (self.clock() - self.loaded_s))


@attrs.define(eq=False)
class HeldResults:
    """The held results of one transaction."""

    by_key: dict[tuple[TrackedClient, bytes], HeldResult] = attrs.field(factory=dict)
    """By client and encoded key."""
    _size_bytes: int = 0

    def has_room_for(self, result: HeldResult) -> bool:
        """Return whether one more result is within the limits."""
        return len(self.by_key) < LIMIT_RESULTS and self._size_bytes + result.size_bytes <= LIMIT_BYTES

    def add(self, result: HeldResult) -> None:
        """Hold a result, in place of any earlier one."""
        self.drop(result.client, result.key)
        self.by_key[result.client, result.key] = result
        self._size_bytes += result.size_bytes

    def drop(self, client: TrackedClient, key: bytes) -> None:
        """Drop the result of a key that has changed."""
        if (result := self.by_key.pop((client, key), None)) is not None:
            self._size_bytes -= result.size_bytes
            result.drop(Reason.CHANGED)

    def drop_all(self, reason: Reason) -> None:
        """Drop every result."""
        for result in self.take_all():
            result.drop(reason)

    def take_all(self) -> list[HeldResult]:
        """Remove and return every result."""
        results = self.by_key
        self.by_key = {}
        self._size_bytes = 0
        return list(results.values())
