"""Keeps the calls on one key in order, across routing and retries.

A node runs one connection's requests on a key in arrival order, so `route` sends them all to one endpoint. After a
failure, `keep_order` applies two rules:

- A call is not retried if a later write on its key may have been applied, because it would run after that write. The
  exception is a plain set or delete whose later writes can all be repeated, with no answered read before them.
- When a call is retried, the calls after it on its key are sent again behind it, even those that succeeded.
"""

from collections.abc import Sequence
from operator import attrgetter
from typing import Final

from dynacache.client.calls import Call
from dynacache.client.routing.health.endpoints import Endpoint
from dynacache.client.routing.router import Router
from dynacache.client.strong import is_strong
from dynacache.common.wire.messages import DELETE, SET
from dynacache.common.wire.requests import OPERATION_ID_AT, field_of
from dynacache.errors import UncertainError

_IS_PREFERRED: Final = attrgetter("is_preferred")


def route(calls: Sequence[Call[object]], router: Router, now_s: float) -> dict[Endpoint, list[Call[object]]]:
    """Choose an endpoint for each call, and return the calls of each endpoint in their original order."""
    if len(calls) == 1:
        call = calls[0]
        call.endpoint, call.patient = router.choose_for(call, now_s), False
        return {call.endpoint: [call]}
    # While nothing fails, the router keeps the reads of a key together by itself, unless they are meant to be spread.
    is_failing = bool(calls and calls[0].tried) or not all(map(_IS_PREFERRED, router.nodes))
    sequences = _sequences(calls, is_failing)
    if not sequences:
        return router.choose_all(calls, now_s)
    for key, sequence in sequences.items():
        first = sequence[0]
        if first.seeks_owners and first.tried:
            endpoint = router.choose_after_refusal(key, sequence, now_s)
        else:
            endpoint = router.choose(key, False, now_s, first.tried, all(call.repeatable for call in sequence))
        has_write = any(call.changes for call in sequence)
        last_write = max((index for index, call in enumerate(sequence) if call.changes), default=0)
        retryable = sequence[last_write].repeatable and all(map(_overwrites, sequence[:last_write]))
        for call in sequence:
            call.endpoint = endpoint
            call.patient = not retryable
            if endpoint.is_slow:
                router.steering.note(key, call)
            if has_write:  # a read cannot be repeated after a later write
                router.raise_level(key, call, endpoint)
            else:
                router.note_choice(call, endpoint)
    groups: dict[Endpoint, list[Call[object]]] = {}
    for call in calls:
        if call.endpoint is None or call.key not in sequences:
            call.endpoint, call.patient = router.choose_for(call, now_s), False
        groups.setdefault(call.endpoint, []).append(call)
    return groups


def keep_order(calls: Sequence[Call[object]], retries: set[Call[object]], now_s: float) -> None:
    """Change the set of calls to send again so that the order on each key holds. Failed calls have ``error`` set."""
    for sequence in _sequences(calls, True).values():
        _drop_overtaken(sequence, retries, now_s)
        is_behind = False
        for call in sequence:
            if is_behind and (call.error is None or call in retries):
                _repeat_as_new(call)
                retries.add(call)
            is_behind = is_behind or call in retries


def _sequences(calls: Sequence[Call[object]], with_reads: bool) -> dict[bytes, list[Call[object]]]:
    """Return the calls of each key that has several. Keys that are only read count ``with_reads``."""
    keys = {call.key for call in calls if call.changes or with_reads}
    if not keys or len(keys) == len(calls):
        return {}
    by_key: dict[bytes, list[Call[object]]] = {}
    for call in calls:
        if call.key is not None and call.key in keys:
            by_key.setdefault(call.key, []).append(call)
    return {key: sequence for key, sequence in by_key.items() if len(sequence) > 1}


def _drop_overtaken(sequence: Sequence[Call[object]], retries: set[Call[object]], now_s: float) -> None:
    changed = changed_for_good = False
    for call in reversed(sequence):
        if changed_for_good or (changed and not _overwrites(call)):
            retries.discard(call)
        if call.changes and (call.error is None or call.uncertain is not None):
            repeats = call.repeatable and (call in retries or (call.error is None and now_s < call.deadline_s))
            changed, changed_for_good = True, changed_for_good or not repeats
        elif changed and call.error is None:
            changed_for_good = True  # a read that was answered: repeated, it could see the write that follows it


def _overwrites(call: Call[object]) -> bool:
    """Return whether a call leaves its key in the same state whatever the key held before."""
    kind = call.message[0]
    if is_strong(call):  # repeating the calls behind it would apply them twice
        return False
    return call.repeatable and kind in (SET, DELETE) and field_of(call.message, "context") is None


def _repeat_as_new(call: Call[object]) -> None:
    """Make a call take effect again. A node would recognise its old operation id and keep the earlier position."""
    if call.changes and call.error is None and call.uncertain is None:
        call.uncertain = UncertainError("the write was applied, but an earlier write to its key was retried after it")
    position = OPERATION_ID_AT.get(call.message[0])
    if position is not None and call.repeatable:
        old = call.message[position]
        # An id is random, or has a counter whose top byte is this one.
        call.message[position] = old[:8] + bytes([(old[8] + 1) % 256]) + old[9:]
