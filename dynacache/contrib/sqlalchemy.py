"""Makes cached functions follow SQLAlchemy's transactions: call `track_transactions` once, at start-up."""

from dynacache.caching.transactions.integrations.sqlalchemy_transactions import listeners, ownership, savepoints
from dynacache.caching.transactions.savepoints.for_sqlalchemy import TRACKERS
from dynacache.caching.transactions.tracking import ADOPTERS, FINDERS, INTEGRATIONS

__all__ = ["track_transactions"]


def track_transactions() -> None:
    """Make every client of this process follow the transactions of all sessions and engines, async or not.

    An invalidation is then repeated after its transaction commits, and a result that was loaded after a write is stored
    only then. A result is not stored if its transaction began before an invalidation of that result.
    """
    if "sqlalchemy" in INTEGRATIONS:
        return
    INTEGRATIONS.add("sqlalchemy")
    FINDERS.append(ownership.among)
    ADOPTERS.append(ownership.begun_elsewhere)
    TRACKERS.append(savepoints.of_loader)
    listeners.install()
