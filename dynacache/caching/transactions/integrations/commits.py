"""What the integrations with Django and SQLAlchemy share: whether a commit is certain, and what follows it."""

import logging
from collections.abc import Sequence
from functools import partial
from typing import TYPE_CHECKING, Any, Final, cast

import attrs

from dynacache.caching.transactions import repeats
from dynacache.caching.transactions.savepoints.for_psycopg import ABORTED, IN_TRANSACTION
from dynacache.caching.transactions.statements import Statement
from dynacache.caching.transactions.tracking import Outcome, Transaction
from dynacache.caching.transactions.writes import unreported
from dynacache.client.calls import Call
from dynacache.client.io.blocking.session import BlockingSession
from dynacache.client.steps import Steps
from dynacache.common.imports import IMPORTING
from dynacache.errors import DynacacheError

if TYPE_CHECKING:
    from dynacache.client.io.asynchronous.session import AsyncSession

_LOG: Final = logging.getLogger("dynacache")


def _psycopg_status(driver: Any) -> int | None:
    return getattr(getattr(driver, "info", None), "transaction_status", None)


def has_aborted(driver: Any) -> bool:
    """Return whether a driver's connection says that a failure has aborted its transaction."""
    return _psycopg_status(driver) == ABORTED


def can_commit(driver: Any) -> bool | None:
    """Return whether a driver's connection has a healthy transaction, or None if it does not say. Sends nothing."""
    try:
        status = _psycopg_status(driver)
        if status is not None:
            return bool(status == IN_TRANSACTION)
        return True if getattr(driver, "in_transaction", None) is True else None  # SQLite
    except Exception:  # it has been closed
        return False


def _is_outside_transaction(driver: Any) -> bool:
    try:
        return getattr(driver, "in_transaction", None) is False
    except Exception:  # it has been closed
        return False


@attrs.define(eq=False, slots=False, kw_only=True)
class DriverTransaction(Transaction):
    """The transaction of one connection."""

    @property
    def driver(self) -> Any:
        """The driver's connection, or None if there is none. This never connects."""
        raise NotImplementedError

    def in_transaction(self) -> bool:
        """Stand for the driver's connection, if one of its statements could not be tracked."""
        return not self.has_ended

    def note_driver_statement(self, statement: Statement) -> None:
        """Note a statement that may have bypassed the library."""
        self.note_statement(statement)

    @property
    def is_aborted(self) -> bool:
        """The driver also knows of the failures on its own cursors, and of those that the database survives."""
        if not (self.has_failed or self.has_sent_write):
            return False
        driver = self.driver
        has_not_begun = not self.has_sent_write and _is_outside_transaction(driver)
        if has_not_begun:  # SQLite's driver begins at the first write, so there is nothing to abort
            return False
        is_healthy = False if driver is None else can_commit(driver)
        return self.has_failed if is_healthy is None else not is_healthy


def settle(outcome: Outcome | None) -> None:
    """Send what follows a transaction, from this thread. Failures are logged, because it has already ended."""
    if outcome is None or outcome.is_empty:
        return
    with unreported():
        for client, calls in repeats.settle(outcome, _log):
            try:
                if isinstance(client, BlockingSession):
                    client.run(calls)
                else:
                    asynchronous = cast("AsyncSession", client)
                    asynchronous.blocking.run(calls)
                    asynchronous.shortcuts.wrote(calls)
            except DynacacheError as error:
                _fail(calls, error)


async def settle_in_task(outcomes: Sequence[Outcome]) -> None:
    """Like `settle`, without blocking the event loop. A cancellation waits for it."""
    # Only a program with tasks pays for Trio and AnyIO.
    with IMPORTING:
        from dynacache.client.io.asynchronous.cancellation import uninterrupted

    await uninterrupted(partial(_settle_in_task, outcomes))


async def _settle_in_task(outcomes: Sequence[Outcome]) -> None:
    with IMPORTING:
        from dynacache.caching.io.tasks import LoopRuntime

    with unreported():
        for client, calls in (each for outcome in outcomes for each in repeats.settle(outcome, _log)):
            try:
                if isinstance(client, BlockingSession):
                    await LoopRuntime.of(client).perform(client.run, _sending(calls))
                else:
                    await client.run(calls)
            except DynacacheError as error:
                _fail(calls, error)


def _sending(calls: Sequence[Call[Any]]) -> Steps[None]:
    yield calls


def _fail(calls: Sequence[Call[Any]], error: DynacacheError) -> None:
    for call in calls:
        call.error = error


def _log(errors: Sequence[DynacacheError]) -> None:
    text = "%d invalidations failed after a commit or rollback, so old results may stay until they expire: %r"
    _LOG.error(text, len(errors), errors[0])
