"""Runs a large collection operation in slices, so that other requests are served in between.

Each slice is a write of its own, acknowledged on the connection ``ITSELF``, and has the client's full timeout. The
next slice starts after that acknowledgement. The client gets one reply with the sum of all results. An error after
the first slice is never definite, because part of the operation has been applied.
"""

from collections.abc import Callable
from dataclasses import dataclass, field, replace
from functools import partial
from typing import Final

from dynacache.coordinator.dispatch.requests import Request
from dynacache.coordinator.in_flight import InFlight
from dynacache.coordinator.turn import Turn
from dynacache.datatypes.members import Operate
from dynacache.errors import UncertainError, error_from_code
from dynacache.events import ConnectionId, Message
from dynacache.wire.messages import ERROR, RESULT

ITSELF: Final = -(1 << 62)
"""The connection on which a node answers itself."""


@dataclass(eq=False, slots=True)
class _Begun:
    """An operation with slices left."""

    number: int
    connection: ConnectionId
    request: Request
    rest: Operate | None = None
    done: int = 0


@dataclass(eq=False, slots=True)
class InParts:
    """The sliced operations of one node. ``resume`` runs the next slice."""

    turn: Turn
    in_flight: InFlight
    resume: Callable[[ConnectionId, Request, Operate], None]
    _begun: dict[int, _Begun] = field(default_factory=dict)
    _last: int = 0

    def answer(
        self, connection: ConnectionId, request: Request, reply: Message, rest: Operate | None
    ) -> tuple[ConnectionId, Message]:
        """Return the connection and message that acknowledge a write: ``ITSELF`` if it is one slice of several."""
        if connection == ITSELF:
            self._begun[request.rid].rest = rest
        elif rest is not None:
            self._last += 1
            self._begun[self._last] = _Begun(self._last, connection, request, rest)
            return ITSELF, (reply[0], self._last, *reply[2:])
        return connection, reply

    def end_turn(self) -> None:
        """Handle the acknowledgements of slices."""
        for message in self.turn.effects.sends.pop(ITSELF, ()):
            begun = self._begun[message[1]]
            if message[0] == ERROR:
                self._end(begun, _uncertain(message, begun.done))
                continue
            begun.done += message[2]
            if begun.rest is None:
                self._end(begun, (RESULT, begun.number, begun.done, *message[3:]))
            else:
                self.in_flight.defer(ITSELF, begun.number, partial(self._go_on, begun))

    def _go_on(self, begun: _Begun) -> None:
        assert begun.rest is not None, "there is something left to do"
        self.resume(ITSELF, replace(begun.request, rid=begun.number), begun.rest)

    def _end(self, begun: _Begun, reply: Message) -> None:
        del self._begun[begun.number]
        self.turn.effects.send(begun.connection, (reply[0], begun.request.rid, *reply[2:]))


def _uncertain(refusal: Message, done: int) -> Message:
    """Turn a definite error into an uncertain one."""
    kind, number, code, text = refusal
    if not error_from_code(code, text).definite:
        return refusal
    return kind, number, UncertainError.code, f"{done} members were processed, the rest was refused: {text}"
