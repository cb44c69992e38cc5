"""Operations on collections that would keep this node for too long: carried out in parts, one a turn.

What: an operation that has more to do than a turn allows returns what is left of it (``Outcome.rest``). ``InParts``
replicates what has been done as a write of its own, under ``ITSELF`` for a client, and goes on with the rest when that
write has been acknowledged. The client is answered after the last part, with the sum of what all have returned.

Invariant: the client is answered once. After the first part nothing is refused as if nothing had been changed: what
ends such an operation early is uncertain. A client that no longer waits does not end it; each part has the time that
the client gave.

Why parts are writes: each means the same whatever comes between two of them, so nothing has to be kept, locked or
undone; other requests are served in between, here and at the replicas.
"""

from collections.abc import Callable
from functools import partial
from typing import Final

import attrs

from dynacache.coordinator.dispatch.requests import Request
from dynacache.coordinator.in_flight import InFlight
from dynacache.coordinator.turn import Turn
from dynacache.datatypes.members import Operate
from dynacache.errors import UncertainError, error_from_code
from dynacache.events import ConnectionId, Message
from dynacache.wire.messages import ERROR, RESULT

__all__ = ["ITSELF", "InParts"]

ITSELF: Final = -(1 << 62)
"""The connection on which a node answers itself."""


@attrs.define(eq=False)
class _Begun:
    """One operation that is not done yet."""

    number: int
    connection: ConnectionId
    request: Request
    rest: Operate | None = None
    done: int = 0


@attrs.define(eq=False)
class InParts:
    """The operations of one node that are carried out in parts. ``resume`` carries out the next part: (connection,
    request, the rest of the operation); it may raise errors of the tree."""

    turn: Turn
    in_flight: InFlight
    resume: Callable[[ConnectionId, Request, Operate], None]
    _begun: dict[int, _Begun] = attrs.field(factory=dict)
    _last: int = 0

    def answer(
        self, connection: ConnectionId, request: Request, reply: Message, rest: Operate | None
    ) -> tuple[ConnectionId, Message]:
        """Return to whom the answer of a write goes, and the answer: to this node itself, if it is one part of several.
        ``rest`` is what is left to do."""
        if connection == ITSELF:
            self._begun[request.rid].rest = rest
        elif rest is not None:
            self._last += 1
            self._begun[self._last] = _Begun(self._last, connection, request, rest)
            return ITSELF, (reply[0], self._last, *reply[2:])
        return connection, reply

    def end_turn(self) -> None:
        """Take what this node has answered itself."""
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
        """Carry out the next part."""
        assert begun.rest is not None, "there is something left to do"
        self.resume(ITSELF, attrs.evolve(begun.request, rid=begun.number), begun.rest)

    def _end(self, begun: _Begun, reply: Message) -> None:
        del self._begun[begun.number]
        self.turn.effects.send(begun.connection, (reply[0], begun.request.rid, *reply[2:]))


def _uncertain(refusal: Message, done: int) -> Message:
    """Return an error that does not say that nothing was changed."""
    kind, number, code, text = refusal
    if not error_from_code(code, text).definite:
        return refusal
    return kind, number, UncertainError.code, f"{done} are done, the rest was refused: {text}"
