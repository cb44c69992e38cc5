"""Sends the requests of loads, and tells a cache that is down from a process that is busy.

A load that times out goes on without the cache, and later ones skip it until a node answers a ping. A crowd of callers
must not cause that. So only a limited number have requests in flight, and a timeout begins with the caller's turn.
"""

from collections.abc import Sequence
from typing import Any, Final

from dynacache.client.calls import Call
from dynacache.client.patterns.policy import TIMEOUT_S
from dynacache.client.requests import Requests
from dynacache.client.steps import Runtime, Sleep, Steps
from dynacache.errors import UnavailableError, UncertainError

_PING_PAUSE_S: Final = 0.2
_TURN_LIMIT_S: Final = 600.0
_ATTEMPTS_LIMIT: Final = 3


def exchange(
    runtime: Runtime, requests: Requests, calls: Sequence[Call[Any]], *, is_urgent: bool = False
) -> Steps[None]:
    """Run repeatable calls, of which the first has a timeout. Urgent ones go to the front of the queue."""
    ticket, turn = object(), None
    try:
        with runtime.lock:
            if len(runtime.sending) < runtime.sending_limit:
                runtime.sending.add(ticket)
            else:
                turn = runtime.to_send[ticket] = runtime.new_event()
                runtime.to_send.move_to_end(ticket, last=not is_urgent)
        if turn is not None:
            yield Sleep(_TURN_LIMIT_S, turn)
        for attempt in range(_ATTEMPTS_LIMIT):
            if runtime.is_down or runtime.closed:
                for call in calls:
                    call.error = UnavailableError("the client is closed" if runtime.closed else "no node answers")
                return
            for call in calls if attempt else ():
                call.reply, call.error, call.uncertain, call.attempts, call.tried = None, None, None, 0, ()
            yield calls
            if calls[0].reply is not None:
                return
            lateness = (runtime.now_s() - calls[0].deadline_s) / (calls[0].timeout_s or TIMEOUT_S)
            if lateness <= -0.5:  # a refusal is quick, so only silence is a reason to skip the cache
                return
            if lateness < 0.25 and (attempt or not runtime.to_send):  # or this process was too busy to see the reply
                break
        with runtime.lock:
            was_down, runtime.is_down = runtime.is_down, True
        if not was_down:
            runtime.start(_ping_until_answered(runtime, requests))
    finally:
        with runtime.lock:
            runtime.sending.discard(ticket)
            runtime.to_send.pop(ticket, None)
            while runtime.to_send and len(runtime.sending) < runtime.sending_limit:
                ticket, turn = runtime.to_send.popitem(last=False)
                runtime.sending.add(ticket)
                turn.set()


def _ping_until_answered(runtime: Runtime, requests: Requests) -> Steps[None]:
    try:
        while not runtime.closed:
            ping = requests.ping(timeout=TIMEOUT_S)
            yield [ping]
            if not isinstance(ping.error, UnavailableError | UncertainError):
                return
            yield Sleep(_PING_PAUSE_S)
    finally:
        runtime.is_down = False
