"""Sends the requests of loads, so that a busy process does not take the cache for unavailable.

A load that times out goes on without the cache. A crowd of callers must not cause that. So only a limited number have
requests in flight, a timeout begins with the caller's turn, and a request is repeated if this process was late.
"""

from collections.abc import Sequence
from typing import Any, Final, Protocol, TypeVar

from dynacache.caching.loading.policy import TIMEOUT_S
from dynacache.client.calls import BATCH_LIMIT_CALLS, Call
from dynacache.client.steps import Runtime, Sleep, Steps
from dynacache.errors import UnavailableError

T = TypeVar("T")

_TURN_LIMIT_S: Final = 600.0
_ATTEMPTS_LIMIT: Final = 3


class Exchange(Protocol):
    """How a load sends its calls: `exchange`, or `deferred` in a batch."""

    def __call__(self, runtime: Runtime, calls: Sequence[Call[Any]], *, is_urgent: bool = False) -> Steps[None]: ...


def deferred(runtime: Runtime, calls: Sequence[Call[Any]], *, is_urgent: bool = False) -> Steps[None]:
    """Leave calls to `together`."""
    yield calls


def together(runtime: Runtime, operations: Sequence[Steps[T]], *, is_urgent: bool = False) -> Steps[list[T]]:
    """Run operations that yield only calls, with one round trip for a step of each. Return their results."""
    results: list[Any] = [None] * len(operations)
    running = dict(enumerate(operations))
    while running:
        calls: list[Call[Any]] = []
        for index, steps in list(running.items()):
            try:
                step = next(steps)
            except StopIteration as end:
                results[index] = end.value
                del running[index]
            else:
                assert isinstance(step, Sequence)
                calls += step
        for start in range(0, len(calls), BATCH_LIMIT_CALLS):
            yield from exchange(runtime, calls[start : start + BATCH_LIMIT_CALLS], is_urgent=is_urgent)
    return results


def exchange(
    runtime: Runtime, calls: Sequence[Call[Any]], *, is_urgent: bool = False, attempts: int = 0
) -> Steps[None]:
    """Run repeatable calls, of which the first has a timeout. Urgent ones go to the front of the queue."""
    first = calls[0]
    try:
        if len(runtime.sending) < runtime.sending_limit and not runtime.to_send:
            runtime.sending.add(first)  # without the lock: threads that race may pass the limit, which is harmless
        else:
            yield from _wait_for_turn(runtime, first, is_urgent)
        while not runtime.closed:
            yield calls
            attempts += 1
            if first.reply is not None or not _should_repeat(runtime, first, attempts):
                return
            calls = [call for call in calls if call.reply is None]
            for call in calls:
                call.reply = call.error = call.uncertain = None
                call.attempts = 0
                call.tried = ()
        for call in calls:
            call.error = UnavailableError("the client is closed")
    finally:
        runtime.sending.discard(first)
        if runtime.to_send:
            admit_waiting(runtime)


def repeat_if_late(runtime: Runtime, call: Call[Any]) -> Steps[None]:
    """Continue as `exchange` would with a new call that holds the outcome and the deadline of a first attempt."""
    if call.reply is None and _should_repeat(runtime, call, attempts=1):
        call.error = None
        yield from exchange(runtime, (call,), attempts=1)


def _wait_for_turn(runtime: Runtime, ticket: object, is_urgent: bool) -> Steps[None]:
    try:
        with runtime.lock:
            turn = runtime.to_send[ticket] = runtime.new_event()
            runtime.to_send.move_to_end(ticket, last=not is_urgent)
        admit_waiting(runtime)  # another thread may have finished before it could see this ticket
        if ticket not in runtime.sending:
            yield Sleep(_TURN_LIMIT_S, turn)
    finally:
        with runtime.lock:
            runtime.to_send.pop(ticket, None)


def admit_waiting(runtime: Runtime) -> None:
    """Let as many waiting callers send as the limit allows."""
    with runtime.lock:
        while runtime.to_send and len(runtime.sending) < runtime.sending_limit:
            ticket, turn = runtime.to_send.popitem(last=False)
            runtime.sending.add(ticket)
            turn.set()


def _should_repeat(runtime: Runtime, call: Call[Any], attempts: int) -> bool:
    """Return whether an unanswered call gets another attempt, because this process may have been too busy for it."""
    lateness = (runtime.now_s() - call.deadline_s) / (call.timeout_s or TIMEOUT_S)
    was_refused = lateness <= -0.5  # by a node or by the circuit breaker
    if was_refused or attempts >= _ATTEMPTS_LIMIT:
        return False
    return lateness >= 0.25 or (attempts == 1 and bool(runtime.to_send))
