"""Reports the events of SQLAlchemy's sessions and connections to their transactions.

No listener opens a connection or raises an error of its own. Two public methods are wrapped, because no event reports
a new session, or that the commit of a connection has returned.
"""

import weakref
from collections.abc import Callable
from typing import Any, Final

from sqlalchemy import event, inspect
from sqlalchemy.engine import Connection, Engine, ExceptionContext, RootTransaction
from sqlalchemy.orm import Session, SessionTransaction

from dynacache.caching.io.callers import current_task
from dynacache.caching.transactions.changes import tick
from dynacache.caching.transactions.failures import FAILURES
from dynacache.caching.transactions.held import Reason
from dynacache.caching.transactions.integrations import driver_statements
from dynacache.caching.transactions.integrations.commits import can_commit
from dynacache.caching.transactions.integrations.hooks import guarded, wrap
from dynacache.caching.transactions.integrations.sqlalchemy_transactions import ownership, savepoints
from dynacache.caching.transactions.integrations.sqlalchemy_transactions.registry import (
    OF_CONNECTIONS,
    OF_SESSIONS,
    USERS,
    OfConnection,
    OfSession,
    settle,
    user_of,
)
from dynacache.caching.transactions.sqlalchemy_connections import is_autocommit
from dynacache.caching.transactions.statements import READ, Control, Statement, classify
from dynacache.client.io.memory.clock import real_s

_UNKNOWN_AGE_S: Final = 1e9

# Sessions.


@guarded
def _on_session_begin(session: Session, begun: SessionTransaction) -> None:
    if begun.nested and session in OF_SESSIONS:
        OF_SESSIONS[session].nested[begun] = tick()
    if begun.parent is not None:
        return
    transaction = OfSession(clock=real_s, session=weakref.ref(session))
    earlier = OF_SESSIONS.get(session)
    if earlier is not None and earlier.affects_loads:
        transaction.began_s = real_s() - _UNKNOWN_AGE_S if earlier.has_pending_changes else earlier.began_s
    OF_SESSIONS[session] = transaction
    transaction.enter()


@guarded
def _on_session_connection(session: Session, begun: SessionTransaction, connection: Connection) -> None:
    user = OF_SESSIONS.get(session)
    if user is None or begun.parent is not None:
        return
    user.is_async = connection.dialect.is_async
    USERS[connection] = user
    if (transaction := OF_CONNECTIONS.get(connection)) is not None:
        user.join(transaction)


@guarded
def _on_attach(session: Session, instance: Any) -> None:
    if (transaction := OF_SESSIONS.get(session)) is not None:
        transaction.enter()
        if inspect(instance).has_identity:  # a detached object, which may be older than any invalidation
            transaction.began_s = real_s() - _UNKNOWN_AGE_S


@guarded
def _before_session_commit(session: Session) -> None:
    if (transaction := OF_SESSIONS.get(session)) is not None and not session.in_nested_transaction():
        transaction.is_committing = True
        ownership.note_commit(session)


@guarded
def _after_session_commit(session: Session) -> None:
    if (transaction := OF_SESSIONS.get(session)) is None:
        return
    if (nested := session.get_nested_transaction()) is None:
        transaction.is_committed = True
    else:
        transaction.nested.pop(nested, None)


@guarded
def _on_session_end(session: Session, ended: SessionTransaction) -> None:
    if ended.parent is None:
        FAILURES.note_end(session)
    if (transaction := OF_SESSIONS.get(session)) is None:
        return
    if ended.parent is None:
        savepoints.note_end(transaction)
        transaction.finish()
        return
    savepoints.note_flush(transaction)
    if (at := transaction.nested.pop(ended, None)) is not None:
        savepoints.note_undone(at)
        settle([each.note_rollback_to(at) for each in transaction.parts], is_async=transaction.is_async)


# Connections.


class _OfConnection(OfConnection):
    def note_driver_statement(self, statement: Statement) -> None:
        if not self.is_committing and (connection := self.connection()) is not None:
            savepoints.before_statement(self, connection, statement)  # none can be set from inside the driver
            self.note_statement(statement)


def _begin(connection: Connection) -> OfConnection:
    transaction = _OfConnection(clock=real_s, connection=weakref.ref(connection), is_async=connection.dialect.is_async)
    OF_CONNECTIONS[connection] = transaction
    transaction.enter()
    if (user := user_of(connection)) is not None:
        user.join(transaction)
    driver_statements.follow(transaction)
    return transaction


@guarded
def _end(connection: Connection, *_: object, has_commit_returned: bool = False) -> None:
    FAILURES.note_end(connection)
    transaction = OF_CONNECTIONS.pop(connection, None)
    if transaction is None:
        return
    transaction.is_committed = has_commit_returned and transaction.was_healthy
    savepoints.note_end(transaction)
    outcome = transaction.end(may_have_committed=transaction.is_committing)
    if (user := user_of(connection)) is not None and user.is_committing:
        user.defer(outcome)
    else:
        settle([outcome], is_async=transaction.is_async)


@guarded
def _on_begin(connection: Connection, *_: object) -> None:
    if connection not in OF_CONNECTIONS and not is_autocommit(connection):
        _begin(connection)


def _before_statement(connection: Connection, cursor: object, text: str, *_: object) -> None:
    for set_savepoint in _note_statement(connection, text) or ():
        set_savepoint()  # its error is the database's, and the statement would have met it too


@guarded
def _note_statement(connection: Connection, text: str) -> list[Callable[[], None]]:
    statement = classify(text)
    transaction = _transaction_for(connection, statement)
    if (user := user_of(connection)) is not None:
        user.note_statement(READ)
        if statement.writes and not (transaction and transaction.is_committing):
            user.has_autocommitted |= transaction is None
            user.held.drop_all(Reason.WRITE)
    if transaction is None or transaction.is_committing:  # two-phase commits consist of statements
        return []
    due = savepoints.before_statement(transaction, connection, statement)
    transaction.note_statement(statement)
    transaction.has_written_in_thread |= statement.writes and current_task() is None
    if statement.control is Control.COMMIT:
        transaction.was_healthy = not transaction.is_aborted
    return due


def _transaction_for(connection: Connection, statement: Statement) -> OfConnection | None:
    """Return the transaction in which a statement is about to run, if any."""
    transaction = OF_CONNECTIONS.get(connection)
    if transaction is not None and transaction.began_s is not None:
        return transaction
    if statement.control is Control.BEGIN or not is_autocommit(connection):
        if transaction is not None:  # it may have connected only since it began
            driver_statements.follow(transaction)
        return transaction or _begin(connection)
    _end(connection)  # it began without a connection, so its mode was not known
    return None


@guarded
def _after_statement(connection: Connection, cursor: object, text: str, *_: object) -> None:
    transaction = OF_CONNECTIONS.get(connection)
    if transaction is None or transaction.is_committing or (statement := classify(text)).control is None:
        return
    if not statement.ends_transaction:
        settle([transaction.note_success(statement)], is_async=transaction.is_async)
        return
    transaction.is_committing = statement.control is Control.COMMIT
    _end(connection, has_commit_returned=transaction.is_committing)
    if not is_autocommit(connection) or can_commit(transaction.driver):
        _begin(connection).note_statement(READ)


def _on_error(context: ExceptionContext) -> None:
    if context.connection is not None:
        _note_error(context.connection, context.statement)


@guarded
def _note_error(connection: Connection, text: str | None) -> None:
    if (transaction := OF_CONNECTIONS.get(connection)) is None:
        return
    transaction.note_failure()
    is_commit = classify(text).control is Control.COMMIT
    transaction.is_committing |= is_commit
    has_failed_to_begin = not connection.in_transaction()
    if is_commit or has_failed_to_begin:
        _end(connection)


@guarded
def _before_commit(connection: Connection, *_: object) -> None:
    ownership.note_commit(connection)
    if (transaction := OF_CONNECTIONS.get(connection)) is not None:
        transaction.begin_commit()


_remember: Final = guarded(ownership.remember)

LISTENERS: Final[list[tuple[type, str, Callable[..., None]]]] = [
    (Session, "after_transaction_create", _on_session_begin),
    (Session, "after_begin", _on_session_connection),
    (Session, "after_attach", _on_attach),
    (Session, "before_commit", _before_session_commit),
    (Session, "after_commit", _after_session_commit),
    (Session, "after_transaction_end", _on_session_end),
    (Engine, "engine_connect", _remember),
    (Engine, "begin", _on_begin),
    (Engine, "begin_twophase", _on_begin),
    (Engine, "before_cursor_execute", _before_statement),
    (Engine, "after_cursor_execute", _after_statement),
    (Engine, "handle_error", _on_error),
    (Engine, "commit", _before_commit),
    (Engine, "prepare_twophase", _before_commit),
    (Engine, "commit_twophase", _before_commit),
    (Engine, "rollback", _end),
    (Engine, "rollback_twophase", _end),
]


def _construct(original: Callable[..., None], session: Session, /, *args: Any, **kwargs: Any) -> None:
    original(session, *args, **kwargs)
    _remember(session)


def _commit(original: Callable[..., None], root: RootTransaction) -> None:
    is_current = root.is_active
    has_returned = False
    try:
        original(root)
        has_returned = True
    finally:
        if is_current:
            _end(root.connection, has_commit_returned=has_returned)


def install() -> None:
    """Follow every session and connection, from now on."""
    wrap(Session, "__init__", _construct)
    wrap(RootTransaction, "commit", _commit)
    for target, name, listener in LISTENERS:
        event.listen(target, name, listener)
