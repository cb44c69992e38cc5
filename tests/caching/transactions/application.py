"""A small application on SQLAlchemy, for the tests of transactions."""

import contextlib
import contextvars

from sqlalchemy import event, text
from sqlalchemy.orm import DeclarativeBase, Mapped, Session, mapped_column

from dynacache.caching.transactions import tracking
from dynacache.caching.transactions.integrations.sqlalchemy_transactions.listeners import LISTENERS
from dynacache.caching.transactions.savepoints.for_sqlalchemy import TRACKERS
from dynacache.contrib.sqlalchemy import track_transactions

URL = "memory://transactions"
OPTIONS = {"ttl": 3600, "timeout": 60}


class Base(DeclarativeBase):
    pass


class User(Base):
    __tablename__ = "users"
    id: Mapped[int] = mapped_column(primary_key=True)
    role: Mapped[str]


def load_role(number, db):
    if isinstance(db, Session):
        return db.get(User, number).role
    return db.scalar(text("SELECT role FROM users WHERE id = :id"), {"id": number})


def elsewhere(function, *arguments):
    """Call a function as another request would."""
    return contextvars.Context().run(function, *arguments)


def demote(db):
    db.execute(text("UPDATE users SET role = 'guest' WHERE id = 1"))


def touch(db):
    """Write a row that nothing caches."""
    db.execute(text("UPDATE users SET role = role WHERE id = 0"))


@contextlib.contextmanager
def tracked():
    """Turn transaction tracking on for one test."""
    track_transactions()
    try:
        yield
    finally:
        for listener in LISTENERS:
            event.remove(*listener)
        for registry in (tracking.INTEGRATIONS, tracking.FINDERS, tracking.ADOPTERS, TRACKERS):
            registry.clear()
        tracking.leave_all()
    assert not tracking.UNSETTLED
