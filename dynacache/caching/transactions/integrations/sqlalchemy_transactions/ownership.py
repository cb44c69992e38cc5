"""Finds the transactions that a call belongs to, although its own thread or task has run no statement in them.

An invalidation belongs to the sessions that its thread or task has created, inherited or used. If none of them has
written, every transaction of the process that has written repeats it, unless the caller itself has committed or has
created an open transaction.
"""

import weakref
from collections.abc import Hashable, Iterable, Iterator, Sequence
from contextvars import ContextVar
from typing import Any, Final, NamedTuple

from sqlalchemy.engine import Connection
from sqlalchemy.orm import Session

from dynacache.caching.io.callers import current_caller, current_task
from dynacache.caching.transactions.integrations.sqlalchemy_transactions.registry import (
    OF_CONNECTIONS,
    OF_SESSIONS,
    OfConnection,
    transaction_of,
)
from dynacache.caching.transactions.savepoints.for_sqlalchemy import resources_in
from dynacache.caching.transactions.tracking import Transaction, current, in_effect

_KNOWN_LIMIT: Final = 32


class _Known(NamedTuple):
    resource: "weakref.ref[Session | Connection]"
    caller: Hashable


_known: Final[ContextVar[tuple[_Known, ...]]] = ContextVar("dynacache.known", default=())
"""The latest sessions and connections that the calling thread or task has created or committed, or has inherited."""
_committer: Final[ContextVar[Hashable]] = ContextVar("dynacache.committer", default=None)


def among(objects: Sequence[Any]) -> Iterator[Transaction]:
    """Yield the transactions of the sessions and connections among a call's arguments."""
    for resource, _ in resources_in(objects):
        if (transaction := transaction_of(resource)) is not None:
            yield transaction


def remember(resource: Session | Connection) -> None:
    """Note that the calling thread or task has created or committed a session or connection."""
    others = [each for each in _known.get() if each.resource() not in (None, resource)]
    _known.set((*others[-_KNOWN_LIMIT:], _Known(weakref.ref(resource), current_caller())))


def note_commit(resource: Session | Connection) -> None:
    """Note that the calling thread or task makes its own commits."""
    remember(resource)
    _committer.set(current_caller())


def _open(resources: Iterable["weakref.ref[Any]"]) -> list[Transaction]:
    found = in_effect(transaction_of(each) for ref in resources if (each := ref()) is not None)
    return [each for each in found if each.is_open]


def begun_elsewhere() -> Sequence[Transaction]:
    """Return the other transactions that an invalidation may belong to. One too many costs only a repeat.

    A statement may have run in a child task, as under ``asyncio.wait_for``, or in a worker thread. The caller has then
    usually created the session. If it has not, as after a dependency of FastAPI, any writer may be its own. What it
    has merely inherited, such as a connection from start-up, proves nothing.
    """
    for each in _open(known.resource for known in _known.get()):
        each.enter()
    if any(each.is_open and (each.has_uncommitted_writes or each.has_pending_changes) for each in current()):
        return ()
    caller = current_caller()
    has_own = bool(_open(known.resource for known in _known.get() if known.caller == caller))
    everything = _open([*OF_CONNECTIONS.keyrefs(), *OF_SESSIONS.keyrefs()])
    writers = [each for each in everything if isinstance(each, OfConnection) and each.has_uncommitted_writes]
    if has_own or _committer.get() == caller:  # a task can still have given work to a thread
        writers = [each for each in writers if each.has_written_in_thread] if current_task() else []
    # No event reports a changed attribute.
    return [*writers, *(each for each in everything if not has_own and each.has_pending_changes)]
