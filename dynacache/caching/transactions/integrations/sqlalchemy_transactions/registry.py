"""The transactions of SQLAlchemy's connections and sessions.

Only a connection knows whether its writes are committed: a session may have several, or be joined to an outer
transaction. A session's own `Transaction` stands for its objects, and keeps its invalidations until it has connected.
"""

import weakref
from collections.abc import Sequence
from typing import Any, Final

import attrs
from sqlalchemy.engine import Connection
from sqlalchemy.orm import Session, SessionTransaction
from sqlalchemy.util import await_only

from dynacache.caching.transactions.changes import Changes
from dynacache.caching.transactions.integrations import commits
from dynacache.caching.transactions.sqlalchemy_connections import is_connected
from dynacache.caching.transactions.tracking import Outcome, Transaction


@attrs.define(eq=False, slots=False, kw_only=True)
class OfConnection(commits.DriverTransaction):
    """The transaction of a connection."""

    connection: "weakref.ref[Connection]"
    is_async: bool
    """It runs in a greenlet of an event loop."""
    has_written_in_thread: bool = False
    is_committing: bool = False
    was_healthy: bool = False
    """It was not aborted when its commit began."""

    @property
    def driver(self) -> Any:
        """The driver's connection, or None."""
        connection = self.connection()
        return connection.connection.driver_connection if connection is not None and is_connected(connection) else None

    def begin_commit(self) -> None:
        """Note that the commit, or its first phase, is about to be sent."""
        if not self.is_committing:
            self.is_committing = True
            self.was_healthy = not self.is_aborted


@attrs.define(eq=False, slots=False, kw_only=True)
class OfSession(Transaction):
    """The outermost transaction of a session."""

    session: "weakref.ref[Session]"
    connections: list[OfConnection] = attrs.field(factory=list)
    nested: "weakref.WeakKeyDictionary[SessionTransaction, int]" = attrs.field(factory=weakref.WeakKeyDictionary)
    """When each nested transaction began. Its savepoint is not sent until its first statement."""
    is_async: bool = False
    is_committing: bool = False
    has_autocommitted: bool = False
    """It has written outside any transaction of the database."""
    outcomes: list[Outcome] = attrs.field(factory=list)
    """The outcomes of the connections that it has committed. The cache must not delay the commits of the others."""

    @property
    def affects_loads(self) -> bool:
        """Without ``expire_on_commit``, a session answers with the objects of an earlier transaction."""
        session = self.session()
        if not self.has_ended or session is None:
            return session is not None
        is_latest = OF_SESSIONS.get(session) is self
        return is_latest and self.is_committed and not session.expire_on_commit and len(session.identity_map) > 0

    @property
    def has_pending_changes(self) -> bool:
        """Whether the session has changes that it has not flushed, or that were lost. Other threads may ask."""
        if any(each.has_ended and each.has_uncommitted_writes for each in self.connections):
            return True
        session = self.session()
        if self.has_ended or session is None:
            return False
        return bool(session.identity_map.check_modified() or session.new or session.deleted)

    @property
    def parts(self) -> Sequence[Transaction]:
        """Itself and the transactions of its connections."""
        return (self, *self.connections)

    def join(self, transaction: OfConnection) -> None:
        """Let the transaction of a connection repeat what the session has invalidated so far."""
        if transaction not in self.connections:
            self.connections.append(transaction)
            transaction.changes.include(self.changes)
            if self.changes.invalidations:
                transaction.mark_unsettled()

    def defer(self, outcome: Outcome) -> None:
        """Keep the outcome of one of its connections until `finish`."""
        self.outcomes.append(outcome)
        self.changes.later_sets = {}  # only the connection knows which of them were rolled back

    def finish(self) -> None:
        """End the transaction, and send what follows from it."""
        for outcome in self.outcomes:  # an after_commit listener may have set values
            outcome.changes.later_sets |= self.changes.later_sets
        if self.connections and not self.has_autocommitted:
            self.changes = Changes()  # the connections have them too
        outcomes = [self.end(may_have_committed=self.is_committing), *self.outcomes]
        self.outcomes = []
        settle(outcomes, is_async=self.is_async)


OF_CONNECTIONS: Final["weakref.WeakKeyDictionary[Connection, OfConnection]"] = weakref.WeakKeyDictionary()
"""Only open transactions."""
OF_SESSIONS: Final["weakref.WeakKeyDictionary[Session, OfSession]"] = weakref.WeakKeyDictionary()
"""The latest transaction of each session."""
USERS: Final["weakref.WeakKeyDictionary[Connection, OfSession]"] = weakref.WeakKeyDictionary()
"""The last session that has taken each connection."""


def transaction_of(resource: Session | Connection) -> Transaction | None:
    """Return the transaction of a session or connection."""
    return OF_SESSIONS.get(resource) if isinstance(resource, Session) else OF_CONNECTIONS.get(resource)


def user_of(connection: Connection) -> OfSession | None:
    """Return the transaction of the session that is using a connection."""
    user = USERS.get(connection)
    return user if user is not None and user.is_open else None


def settle(outcomes: Sequence[Outcome | None], *, is_async: bool) -> None:
    """Send what follows a commit or rollback, from a thread or from a greenlet of an event loop."""
    due = [each for each in outcomes if each is not None and not each.is_empty]
    if due and is_async:
        await_only(commits.settle_in_task(due))
        return
    for each in due:
        commits.settle(each)
