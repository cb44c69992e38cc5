"""The transactions around one load, and what they allow it to do with its result.

Suppose that a request renames a user inside a transaction, and then calls the cached function ``get_user(7)``:

1. *Write.* The integration reports the UPDATE to its `Transaction`, which now has uncommitted writes.
2. *Load.* The call misses. `Enclosing.observe` finds the transaction, so `has_written` is true. The loader returns the
   new name, which no other caller may see yet. A second `observe` finds what the loader itself has begun or written.
3. *Hold.* Unless there is an `obstacle`, such as a failed statement, `hold` leaves the result and its unsent fill with
   the transaction. If the request calls the function again, `held` returns that result. Another write drops it.
4. *Commit.* `repeats.settle` sends the fill. After a rollback, the result is dropped instead.

Three cases differ from this one:

- If no transaction has written, the result is stored at once. Its fill is dated by `began_s`, because the loader may
  have read from a snapshot of that age.
- If the request has invalidated the result, the call `bypasses` the cache. It only runs its loader.
- A `PlainValue` is stored at once even after a write. `note_provisional` lets a rollback delete it.

A transaction stores nothing once it is older than ``coordination.fill_lifetime_ms``. With SQLAlchemy's
``expire_on_commit=False``, its age includes the session's earlier transactions, for as long as the session holds
objects. One that begins within a few milliseconds after an invalidation may not store that result. After a failover,
that time is ``coordination.max_clock_skew_ms``.
"""

import weakref
from collections.abc import Callable, Hashable, Sequence
from typing import Any, TypeVar

import attrs

from dynacache.caching.loading.invocations import objects_of
from dynacache.caching.loading.statistics import LoadStatistics
from dynacache.caching.results.codec import Encoded
from dynacache.caching.transactions import uncommitted_reads
from dynacache.caching.transactions.changes import Provisional, tick
from dynacache.caching.transactions.failures import FAILURES
from dynacache.caching.transactions.held import HeldResult, Reason, Tally
from dynacache.caching.transactions.rounds import TrackedClient
from dynacache.caching.transactions.tracking import (
    ENTERED,
    FINDERS,
    USED_BY_LOADERS,
    Transaction,
    current,
    in_effect,
)
from dynacache.caching.transactions.uncommitted_reads import OF_LOADERS, UncommittedReads
from dynacache.client.steps import Runtime, Steps, within
from dynacache.common.datatypes.register import number_of

T = TypeVar("T")


@attrs.frozen
class PlainValue:
    """The loader of a value that its caller already has, and may go on to change in the cache.

    It is stored at once even after a write, and a rollback deletes it unless it has been incremented.
    """

    _load: Callable[[], Any]

    def __call__(self) -> Any:
        """Return the value."""
        return self._load()


@attrs.define(eq=False)
class Enclosing:
    """The transactions around one call. `observe` them before its loader runs, and again after that."""

    _loaders: Sequence[object]
    _uses_database: bool = True
    """If not, no transaction is ever found."""
    has_written: bool = False
    has_locked: bool = False
    began_s: float | None = None
    """When the oldest ran its first statement, by the caller's clock."""
    _transactions: list[Transaction] = attrs.field(factory=list)
    _given: Sequence[Transaction] = ()
    """The transactions of the call's arguments."""
    _used: "weakref.WeakSet[Transaction] | None" = None
    _called_at: int = attrs.field(factory=tick)
    _is_untracked: bool = False
    """Tracking has failed, so there may be other transactions, and they may have written."""
    _reads: UncommittedReads | None = None
    _unfollowed: int = 0
    """Identifies a transaction without tracking whose writes the loader may have read; 0 if there is none."""

    def observe(self, now_s: Callable[[], float]) -> None:
        """Look for transactions. One that the loader has ended still counts, because the loader may have read in it."""
        if self._reads is not None:
            self._unfollowed = self._unfollowed or self._reads.transaction()
            self.has_written |= bool(self._unfollowed)
        if not (self._uses_database and (FINDERS or ENTERED.get() or FAILURES.last_at)):
            return
        if FAILURES.last_at:
            self._is_untracked |= FAILURES.affect_call(self._called_at)
        objects = objects_of(self._loaders)
        self._given = [each for find in FINDERS for each in find(objects)]
        found = [*self._transactions, *current(), *in_effect([*self._given, *(self._used or ())])]
        self._transactions = found = list(dict.fromkeys(found))
        self.has_written = any(each.has_uncommitted_writes or each.has_pending_changes for each in found)
        self.has_written |= self._is_untracked or bool(self._unfollowed)
        self.has_locked = self.has_written or any(each.has_locked and each.is_open for each in found)
        observed_s = now_s()
        ages_s = [each.clock() - each.began_s for each in found if each.began_s is not None]
        self.began_s = observed_s - max(ages_s) if ages_s else None

    def following(self, loader: Steps[T]) -> Steps[T]:
        """Return the steps of a loader, so that the sessions which it uses in other threads and tasks are found too."""
        if self._uses_database and uncommitted_reads.listen():
            self._reads = UncommittedReads()
            return within(OF_LOADERS, self._reads, loader)
        if not FINDERS:
            return loader
        self._used = weakref.WeakSet()
        return within(USED_BY_LOADERS, self._used, loader)

    def tally(self, runtime: Runtime, counters: LoadStatistics, function: str) -> Tally:
        """Return what counts a function's result for the newest transaction."""
        newest = max(self._transactions, key=lambda each: each.created_at, default=None)
        if newest is None:
            return Tally(runtime, counters, function, self._unfollowed, None)
        return Tally(runtime, counters, function, newest.created_at, newest.discards)

    @property
    def has_invalidated(self) -> bool:
        """Whether the call may have to bypass the cache."""
        return any(each.changes.invalidations for each in self._transactions)

    def bypasses(self, key: bytes, tags: Sequence[Any]) -> bool:
        """Return whether one of the transactions has invalidated a result."""
        return any(each.changes.covers(key, tags) for each in self._transactions)

    def obstacle(self) -> Reason | None:
        """Return why the loader's result may differ from what the transactions will commit, if it may."""
        if self._is_untracked:
            return Reason.UNTRACKED
        if self._unfollowed:
            return Reason.UNCOMMITTED
        for each in self._transactions:
            if each.disturbed_at > self._called_at or (each.has_ended and each.has_uncommitted_writes):
                return Reason.UNDONE
            if each.has_pending_changes:
                return Reason.UNFLUSHED
        return None

    def hold(self, runtime: Runtime, result: HeldResult) -> None:
        """Keep a result until all the transactions that have written commit."""
        holders = [each for each in self._transactions if each.is_open]
        if not all(each.held.has_room_for(result) for each in holders):
            result.drop(Reason.FULL)
            return
        result.user = self._user(runtime)
        result.awaited = {each.created_at for each in holders if each.has_uncommitted_writes}
        for each in holders:
            each.mark_unsettled()
            each.held.add(result)

    def held(self, runtime: Runtime, client: TrackedClient, key: bytes) -> HeldResult | None:
        """Return the held result that this call may reuse."""
        for each in self._transactions:
            result = each.held.by_key.get((client, key))
            if result is not None and self._may_reuse(runtime, result):
                for used in USED_BY_LOADERS.get():
                    used.update(self._transactions)
                return result
        return None

    def _may_reuse(self, runtime: Runtime, result: HeldResult) -> bool:
        if not result.is_reusable or self.bypasses(result.key, result.tags) or self.obstacle():
            return False
        return result.user == self._user(runtime) and result.awaited <= {each.created_at for each in self._transactions}

    def _user(self, runtime: Runtime) -> Hashable:
        """A task inherits the transactions of its starter, but its loader may well open a session of its own."""
        return frozenset(each.created_at for each in self._given) or runtime.caller()

    def note_provisional(self, client: TrackedClient, key: bytes, plain: Encoded | None = None) -> None:
        """Have a value deleted if what has been written is rolled back. ``plain`` is given for a `PlainValue`."""
        start = None if plain is None else number_of(*plain)
        for each in self._transactions:
            if each.has_uncommitted_writes or each.has_pending_changes:
                each.changes.provisional[client, key] = Provisional(tick(), is_plain=plain is not None, start=start)
