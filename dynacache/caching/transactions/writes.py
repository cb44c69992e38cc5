"""Records a client's invalidations and writes in the database transactions that its caller has open.

Suppose that an application updates a row and calls ``cache.delete("user:7")`` inside a Django or SQLAlchemy
transaction. Until the commit, another process can still read the old row and cache it again. The delete is therefore
recorded here, and repeated after the commit (``repeats.py``). Sets and increments are recorded too, so that the commit
can tell the transaction's own value from such a stale one.

The client reports an invalidation when it builds the request (`note_invalidation`), and a write when the call has
finished (`note_writes`). The *caller* is the current thread or task. ``tracking.py`` finds its transactions, and
``changes.py`` holds what is recorded for each.
"""

import contextlib
import weakref
from collections.abc import Iterator, Sequence
from contextvars import ContextVar
from typing import Any, Final

from dynacache.caching.transactions.changes import target_of, tick
from dynacache.caching.transactions.rounds import TrackedClient
from dynacache.caching.transactions.tracking import ADOPTERS, Transaction, current, in_effect
from dynacache.client.calls import Call
from dynacache.common.wire.messages import BATCH, DELETE, INCREMENT, INVALIDATE, SET, WRITE_MANY
from dynacache.common.wire.requests import KEY_AT, RESULT_AT, field_of, single_writes

_adopted: Final["ContextVar[tuple[weakref.ref[Transaction], ...]]"] = ContextVar("dynacache.adopted", default=())
"""Transactions that the caller has not used, but to which its last invalidation may belong (``ADOPTERS``).

They also record the writes that follow the invalidation.
"""
_is_reporting: Final = ContextVar("dynacache.is_reporting", default=True)


def note_invalidation(client: TrackedClient, call: Call[Any]) -> None:
    """Record an invalidation in the caller's open transactions."""
    if ADOPTERS:
        _adopted.set(tuple(weakref.ref(each) for adopters in ADOPTERS for each in adopters()))
    for each in _recipients():
        each.mark_unsettled()
        each.changes.note_invalidation(client, call)


def _recipients() -> list[Transaction]:
    """Return the open transactions that record the caller's cache operations."""
    return [each for each in in_effect([*current(), *(ref() for ref in _adopted.get())]) if each.is_open]


@contextlib.contextmanager
def unreported() -> Iterator[None]:
    """Do not record the cache writes of a commit hook in the caller's other open transactions."""
    token = _is_reporting.set(False)
    try:
        yield
    finally:
        _is_reporting.reset(token)


def note_writes(client: TrackedClient, calls: Sequence[Call[Any]]) -> None:
    """Record the writes among some finished calls in the caller's open transactions."""
    writes = [call for call in calls if call.changes]
    if not writes or not _is_reporting.get():
        return
    for transaction in _recipients():
        for call in writes:
            _note_write(transaction, client, call)


def _note_write(transaction: Transaction, client: TrackedClient, call: Call[Any]) -> None:
    changes = transaction.changes
    if call.message[0] == INVALIDATE:
        # Date it again. In a pipeline it was recorded when it was queued, before the sets ahead of it had run.
        changes.targets.add(target_of(call), tick())
        return
    result = None if call.reply is None or call.failed else call.reply[RESULT_AT]
    if not call.failed and _is_refused(call.message[0], result):
        return
    for message in _single_writes(call):
        kind = message[0]
        key = message[KEY_AT]
        transaction.held.drop(client, key)  # a loaded value that waits for the commit is now outdated
        if kind == SET and not call.failed:
            changes.note_set(client, key, message)
        elif kind == INCREMENT and isinstance(result, int | float):
            changes.note_sum(key, message, result)
        else:  # the key is deleted, or its value is unknown
            changes.later_sets.pop(key, None)


def _is_refused(kind: int, result: object) -> bool:
    """Return whether a write changed nothing because its condition did not hold."""
    if kind == BATCH:
        return bool(result)  # the positions of the refused operations
    return kind == SET and not result


def _single_writes(call: Call[Any]) -> list[list[Any]]:
    """Return the sets, deletes and increments of a call, as one message each."""
    messages = [call.message]
    if call.message[0] == WRITE_MANY:
        messages = single_writes(call.message)
    elif call.message[0] == BATCH:
        messages = [[kind, 0, *fields] for kind, *fields in field_of(call.message, "requests")]
    return [each for each in messages if each[0] in (DELETE, INCREMENT) or _is_set(each)]


def _is_set(message: list[Any]) -> bool:
    """Return whether a message is the application's own set, and not a fill that stores a loader's result."""
    return message[0] == SET and field_of(message, "fill") is None
