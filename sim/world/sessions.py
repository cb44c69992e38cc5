"""Sessions whose tokens move between clients as text, as they would in a cookie.

A session runs one operation at a time, so that its history has one order. An overlapping operation runs outside the
session. Operations use the session's level, because its guarantees hold only then.
"""

from typing import Any

import attrs

from dynacache.client.calls import Call
from dynacache.client.sessions import Opened, SessionMemory, parse_token
from dynacache.types import Level

from ..recording.history import OperationKind
from ..workload.operations import Operation
from .recorder import Recorder


@attrs.define(eq=False, repr=False)
class SimSession:
    """A session while one of its operations is under way."""

    number: int
    memory: SessionMemory
    opened: list[Opened] = attrs.field(factory=list)

    def begin(self, call: Call[Any]) -> None:
        """Attach the session's state to the request."""
        self.opened = self.memory.begin((call,))

    def level(self, kind: OperationKind) -> int:
        """Return the level that the operation guarantees outside the session. One replica may have answered a read."""
        return (Level.ONE if kind is OperationKind.GET else Level.STRICT_QUORUM).value


@attrs.define(eq=False, repr=False)
class SimSessions:
    """The tokens of a run."""

    recorder: Recorder
    _tokens: dict[int, tuple[str, int]] = attrs.field(factory=dict)
    """By session: its token, and the client that left it."""
    _busy: set[int] = attrs.field(factory=set)

    def take(self, operation: Operation) -> SimSession | None:
        """Return an operation's session, or None if it has none or the session is busy."""
        number = operation.arguments.get("session")
        if number is None or number in self._busy:
            return None
        self._busy.add(number)
        token, client = self._tokens.get(number, (None, operation.client))
        if client != operation.client:
            self.recorder.coverage["a session went on at another client"] += 1
        return SimSession(number, SessionMemory() if token is None else parse_token(token))

    def leave(self, session: SimSession, client: int) -> None:
        """Store the session's token after an operation."""
        session.memory.end(session.opened)
        self._tokens[session.number] = session.memory.token(), client
        self._busy.discard(session.number)
