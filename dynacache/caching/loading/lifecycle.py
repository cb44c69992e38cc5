"""The life cycle of a cached result: the states that a caller can find, and what follows from a load in each.

A loader that succeeds has the same effect in every state: its result is stored and returned. `AFTER` has the rest.
"""

import enum
from typing import Final, NamedTuple

from dynacache.common.wire.leases import FAILED, PAUSE, SHARE


class State(enum.Enum):
    """What a caller finds under its key. In every state but the first, the caller that gets the lease loads."""

    FRESH = enum.auto()
    STALE = enum.auto()
    """Within ``stale_while_revalidate`` or ``early_refresh``."""
    FALLBACK = enum.auto()
    """Within ``stale_if_error`` only."""
    FAILING = enum.auto()
    """The same, after a loader has failed to replace it."""
    ABSENT = enum.auto()


SERVED: Final = (State.FRESH, State.STALE, State.FAILING)
"""In these states a caller without the lease returns the result. In the others it waits."""


class Ending(enum.Enum):
    """How a loader ended without a result."""

    FAILED = enum.auto()
    """With an exception that an old result may hide."""
    RAISED = enum.auto()
    """With any other exception."""
    CANCELLED = enum.auto()


class Reaction(NamedTuple):
    """What the loader's caller does."""

    lease_flags: int
    returns_old: bool = False


RELEASE: Final = 0
_DATABASE_ERRORS: Final = ("DatabaseError", "InterfaceError", "DBAPIError", "PostgresError")
"""The names of base classes: those of PEP 249, SQLAlchemy's and asyncpg's."""

AFTER: Final = {
    (State.STALE, Ending.FAILED): Reaction(PAUSE | FAILED, returns_old=True),
    (State.STALE, Ending.RAISED): Reaction(PAUSE),
    (State.STALE, Ending.CANCELLED): Reaction(PAUSE),
    (State.FALLBACK, Ending.FAILED): Reaction(PAUSE | FAILED, returns_old=True),
    (State.FALLBACK, Ending.RAISED): Reaction(SHARE),
    (State.FALLBACK, Ending.CANCELLED): Reaction(RELEASE),
    (State.FAILING, Ending.FAILED): Reaction(PAUSE | FAILED, returns_old=True),
    (State.FAILING, Ending.RAISED): Reaction(SHARE),
    (State.FAILING, Ending.CANCELLED): Reaction(PAUSE),
    (State.ABSENT, Ending.FAILED): Reaction(SHARE),
    (State.ABSENT, Ending.RAISED): Reaction(SHARE),
    (State.ABSENT, Ending.CANCELLED): Reaction(RELEASE),
}


def is_cancellation(error: BaseException) -> bool:
    """Return whether an exception asks the caller to stop. Celery's soft time limit is an ordinary `Exception`."""
    if not isinstance(error, Exception):
        return True
    return any(kind.__name__ == "SoftTimeLimitExceeded" for kind in type(error).__mro__)


def causes_of(error: BaseException) -> list[BaseException]:
    """Return an exception and those that it was raised from."""
    causes = [error]
    while (cause := causes[-1].__cause__) is not None and cause not in causes:
        causes.append(cause)
    return causes


def is_failed_query(error: BaseException) -> bool:
    """Return whether an exception is a database driver's."""
    return any(kind.__name__ in _DATABASE_ERRORS for kind in type(error).__mro__)


def is_database_error(error: BaseException | None) -> bool:
    """Return whether an exception is a failed query, or was raised after one."""
    seen = []
    while error is not None and error not in seen:
        if is_failed_query(error):
            return True
        seen.append(error)
        error = error.__cause__ or error.__context__
    return False


class TransactionLost(Exception):
    """Carries an error that no old result may hide, because the caller's database transaction cannot commit."""

    def __init__(self, error: BaseException) -> None:
        super().__init__(error)
        self.error = error


def raise_carried(error: Exception) -> None:
    """If an exception is a `TransactionLost`, raise the one that it carries, with its own chain of causes."""
    if isinstance(error, TransactionLost):
        context = error.error.__context__
        try:
            raise error.error
        finally:
            error.error.__context__ = context
