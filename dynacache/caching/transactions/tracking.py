"""The application's database transactions, and which of them a thread or task uses.

An integration in `dynacache.contrib` keeps one `Transaction` for each. Three rules follow:

1. An invalidation is repeated after the commit (`repeats`). Until then, the transaction bypasses what it covers.
2. A transaction that has written may yet roll back, so it keeps its results to itself until the commit (`held`).
3. A loader may return what its transaction read earlier. So its fill is dated at the transaction's first statement
   instead of at the miss, and loses to every delete and invalidation since.

Without an integration there are no transactions, and none of this runs. Only `uncommitted_reads` then applies.
"""

import weakref
from collections import Counter
from collections.abc import Callable, Iterable, Sequence
from contextvars import ContextVar
from typing import Any, Final, NamedTuple

import attrs

from dynacache.caching.transactions.changes import Changes, Undone, tick
from dynacache.caching.transactions.failures import FAILURES
from dynacache.caching.transactions.held import HeldResult, HeldResults, Reason
from dynacache.caching.transactions.statements import Control, Statement
from dynacache.client.unsettled import UNSETTLED as UNSETTLED

INTEGRATIONS: Final[set[str]] = set()
"""The libraries for which the application has turned tracking on. Django's cached functions have it unasked."""

FINDERS: Final[list[Callable[[Sequence[Any]], Iterable["Transaction"]]]] = []
"""Each returns the transactions of the sessions among a call's arguments, which may have begun in another thread."""
ADOPTERS: Final[list[Callable[[], Iterable["Transaction"]]]] = []
"""Each returns transactions that an invalidation may belong to, although its caller has not used them."""

ENTERED: Final["ContextVar[tuple[weakref.ref[Transaction], ...]]"] = ContextVar("dynacache.transactions", default=())
USED_BY_LOADERS: Final["ContextVar[tuple[weakref.WeakSet[Transaction], ...]]"] = ContextVar(
    "dynacache.used", default=()
)
"""For each running loader, the transactions that it has used. Its child tasks and worker threads add to them too."""


class Savepoint(NamedTuple):
    """A savepoint that exists in the database."""

    name: str
    at: int


@attrs.frozen
class Outcome:
    """What the cache needs after the end of a transaction, or after a rollback to a savepoint."""

    transaction: int
    undone: Sequence[Undone]
    changes: Changes = attrs.field(factory=Changes)
    """The invalidations to repeat, and the later sets to keep."""
    held: Sequence[HeldResult] = ()

    @property
    def is_empty(self) -> bool:
        """Whether there is nothing to send."""
        return not (self.undone or self.changes.invalidations or self.held)


@attrs.define(eq=False, slots=False)
class Transaction:
    """One database transaction. Its integration keeps it alive, and reports its statements and its end."""

    clock: Callable[[], float]
    began_s: float | None = None
    """When its first statement began."""
    created_at: int = attrs.field(factory=tick)
    """This tick also identifies it."""
    disturbed_at: int = 0
    """The tick of its last failed statement or rollback to a savepoint."""
    written_at: int = 0
    """The tick of its last write statement."""
    has_locked: bool = False
    has_failed: bool = False
    """A statement has failed, and no rollback to a savepoint has followed."""
    is_committed: bool = False
    """It has certainly committed."""
    has_ended: bool = False
    savepoints: list[Savepoint] = attrs.field(factory=list)
    changes: Changes = attrs.field(factory=Changes)
    held: HeldResults = attrs.field(factory=HeldResults)
    discards: Counter[str] = attrs.field(factory=Counter)
    """How many results it has kept out of the cache, by function."""

    @property
    def has_sent_write(self) -> bool:
        """Whether it has run a write statement."""
        return bool(self.written_at)

    @property
    def is_open(self) -> bool:
        """Whether it may yet commit."""
        return not self.has_ended

    @property
    def affects_loads(self) -> bool:
        """Whether a loader may get data from it."""
        return self.is_open

    @property
    def is_aborted(self) -> bool:
        """Whether the database may turn its commit into a rollback."""
        return self.has_failed

    @property
    def has_uncommitted_writes(self) -> bool:
        """Whether it has sent changes that the database has not committed."""
        return self.has_sent_write and not self.is_committed

    @property
    def has_pending_changes(self) -> bool:
        """Whether its objects have changes that the database lacks."""
        return False

    @property
    def parts(self) -> Sequence["Transaction"]:
        """Itself and, for a session, the transactions of its connections."""
        return (self,)

    def enter(self) -> None:
        """Note that the calling thread or task uses this transaction."""
        own = weakref.ref(self)
        if own not in ENTERED.get():
            ENTERED.set((*map(weakref.ref, current()), own))
        for used in USED_BY_LOADERS.get():
            used.add(self)

    def note_statement(self, statement: Statement) -> None:
        """Note a statement that the calling thread or task is about to run."""
        self.enter()
        self.has_locked |= statement.locks
        if statement.control is None:
            self.changes.statement_at = tick()
        if statement.writes:
            self.written_at = tick()
            self.held.drop_all(Reason.WRITE)
        if self.began_s is None:
            self.began_s = self.clock()

    def note_failure(self) -> None:
        """Note that a statement has failed."""
        self.has_failed = True
        self._disturb()

    def note_success(self, statement: Statement) -> Outcome | None:
        """Follow the savepoints after a statement has succeeded."""
        if statement.control is Control.SAVEPOINT:
            self.savepoints.append(Savepoint(statement.savepoint, tick()))
        if statement.control not in (Control.RELEASE, Control.ROLLBACK_TO):
            return None
        while self.savepoints and self.savepoints[-1].name != statement.savepoint:
            self.savepoints.pop()
        if statement.control is Control.RELEASE:
            del self.savepoints[-1:]
            return None
        self.has_failed = False
        return self.note_rollback_to(self.savepoints[-1].at if self.savepoints else 0)

    def note_rollback_to(self, at: int) -> Outcome:
        """Note that everything since a tick has been rolled back."""
        self._disturb()
        return Outcome(self.created_at, self.changes.undo_since(at))

    def _disturb(self) -> None:
        self.disturbed_at = tick()
        self.held.drop_all(Reason.UNDONE)

    def mark_unsettled(self) -> None:
        """Note that it has invalidations or held results."""
        UNSETTLED.add(weakref.ref(self, UNSETTLED.discard))

    def end(self, *, may_have_committed: bool) -> Outcome:
        """End the transaction. If its outcome is unknown, the cache gets what is safe in either case."""
        self.has_ended = True
        UNSETTLED.discard(weakref.ref(self))
        if FAILURES.last_at > self.created_at:  # a write or a rollback may have been missed
            self.held.drop_all(Reason.UNTRACKED)
        changes = self.changes
        self.changes = Changes()
        held = [each for each in self.held.take_all() if self.created_at in each.awaited]
        if self.is_committed:
            changes.note_commit(self.written_at)
            return Outcome(self.created_at, (), changes, held)
        for each in held:
            each.drop(Reason.UNDONE)
        return Outcome(self.created_at, changes.undo_since(0), changes if may_have_committed else Changes())


def in_effect(transactions: Iterable[Transaction | None]) -> list[Transaction]:
    """Return those of some transactions, and of their parts, from which a loader may get data."""
    parts = {part: None for each in transactions if each is not None for part in each.parts}
    return [each for each in parts if each.affects_loads]


def current() -> list[Transaction]:
    """Return the transactions that the calling thread or task uses."""
    entered = ENTERED.get()
    return in_effect(ref() for ref in entered) if entered else []


def leave_all() -> None:
    """Forget the transactions that a background thread or task has inherited from its starter."""
    ENTERED.set(())
    USED_BY_LOADERS.set(())


def is_awaiting_commit(key: bytes, tags: Iterable[bytes]) -> bool:
    """Return whether any open transaction of this process has invalidated a result."""
    transactions = [ref() for ref in UNSETTLED.copy()]
    return any(each is not None and each.changes.covers(key, tags) for each in transactions)
