"""Reports a client's invalidations and writes to the transactions of their caller."""

import contextlib
import weakref
from collections.abc import Callable, Iterator, Sequence
from contextvars import ContextVar
from typing import Any, Final

from dynacache.client.calls import Call
from dynacache.client.patterns.transactions.changes import target_of, tick
from dynacache.client.patterns.transactions.tracking import ADOPTERS, Transaction, current, in_effect
from dynacache.wire.messages import BATCH, DELETE, INCREMENT, INVALIDATE, SET, WRITE_MANY
from dynacache.wire.requests import KEY_AT, RESULT_AT, field_of, single_writes

_adopted: Final["ContextVar[tuple[weakref.ref[Transaction], ...]]"] = ContextVar("dynacache.adopted", default=())
"""The transactions that got the caller's last invalidation, although it has not used them."""
_is_reporting: Final = ContextVar("dynacache.is_reporting", default=True)


def listener_of(client: object) -> Callable[[Call[Any]], None]:
    """Return the ``on_invalidation`` of a client's requests. It does not keep the client alive."""
    ref = weakref.ref(client)
    return lambda call: _note_invalidation(ref(), call)


def _note_invalidation(client: object, call: Call[Any]) -> None:
    if ADOPTERS:
        _adopted.set(tuple(weakref.ref(each) for adopters in ADOPTERS for each in adopters()))
    for each in _recipients():
        each.mark_unsettled()
        each.changes.note_invalidation(client, call)


def _recipients() -> list[Transaction]:
    return [each for each in in_effect([*current(), *(ref() for ref in _adopted.get())]) if each.is_open]


@contextlib.contextmanager
def unreported() -> Iterator[None]:
    """Keep what is sent after one commit from counting as writes of the caller's other transactions."""
    token = _is_reporting.set(False)
    try:
        yield
    finally:
        _is_reporting.reset(token)


def note_writes(client: object, calls: Sequence[Call[Any]]) -> None:
    """Report the writes among some finished calls."""
    writes = [call for call in calls if call.changes]
    for transaction in _recipients() if writes and _is_reporting.get() else ():
        for call in writes:
            _note_write(transaction, client, call)


def _note_write(transaction: Transaction, client: object, call: Call[Any]) -> None:
    changes = transaction.changes
    if call.message[0] == INVALIDATE:  # a pipeline has built it before its earlier sets were sent
        changes.targets.add(target_of(call), tick())
        return
    result = None if call.reply is None or call.failed else call.reply[RESULT_AT]
    is_refused = {SET: not result, BATCH: bool(result)}.get(call.message[0], False)  # a batch lists what it refused
    if is_refused and not call.failed:
        return
    for message in _single_writes(call):
        kind = message[0]
        key = message[KEY_AT]
        transaction.held.drop(client, key)
        if kind == SET and not call.failed:
            changes.note_set(client, key, message)
        elif kind == INCREMENT and isinstance(result, int | float):
            changes.note_sum(key, message, result)
        else:
            changes.later_sets.pop(key, None)


def _single_writes(call: Call[Any]) -> list[list[Any]]:
    messages = [call.message]
    if call.message[0] == WRITE_MANY:
        messages = single_writes(call.message)
    elif call.message[0] == BATCH:
        messages = [[kind, 0, *fields] for kind, *fields in field_of(call.message, "requests")]
    return [each for each in messages if each[0] in (DELETE, INCREMENT) or _is_set(each)]


def _is_set(message: list[Any]) -> bool:
    return message[0] == SET and field_of(message, "fill") is None
