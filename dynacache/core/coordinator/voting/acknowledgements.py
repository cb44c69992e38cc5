"""Lets a node act when one of its own writes has reached its consistency level, or has failed to."""

from collections.abc import Callable

import attrs

from dynacache.common.wire.messages import ERROR
from dynacache.core.coordinator.request.key_order import ITSELF as ITSELF
from dynacache.core.events import Message
from dynacache.core.runtime.turn import Turn


@attrs.define(eq=False)
class Acknowledgements:
    """Passes the replies on ``ITSELF`` to their callbacks."""

    turn: Turn
    awaited: dict[int, Callable[[Message], bool]] = attrs.field(factory=dict)
    _last_rid: int = 0

    def expect(self, callback: Callable[[Message], bool]) -> int:
        """Return a request id whose replies go to ``callback``, until it returns True."""
        self._last_rid += 1
        self.awaited[self._last_rid] = callback
        return self._last_rid

    def end_turn(self) -> None:
        """Handle this turn's replies."""
        for message in self.turn.effects.sends.pop(ITSELF, ()):
            kind, rid = message[:2]
            callback = self.awaited.pop(rid, None)
            if callback is None:
                continue
            is_done = self.turn.attempt(callback, message)
            if is_done is None:  # after a bug, ``node.health.orphans`` sends it an error
                is_done = kind == ERROR
            if not is_done:
                self.awaited[rid] = callback
        if ITSELF in self.turn.effects.sends:  # a callback has answered another
            self.turn.at_end(self.end_turn)
