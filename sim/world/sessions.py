"""Users of the cache, each with a session whose token goes from client to client.

What: ``SimSessions`` keeps the tokens of a run. An operation that belongs to a session takes it from here as text, as
another process would from a cookie, and leaves the new one when it has ended.

Invariant: a session does one thing after the other, so that its history has one order. An operation that comes while
another of its session is under way is done outside of it.

Why at the level of the session: what a session promises holds for calls that leave the choice to it.
"""

from typing import Any

import attrs

from dynacache.client.calls import Call
from dynacache.client.sessions import Opened, SessionMemory, parse_token
from dynacache.types import Level

from ..recording.history import OperationKind
from ..workload.operations import Operation
from .recorder import Recorder

__all__ = ["SimSession", "SimSessions"]


@attrs.define(eq=False, repr=False)
class SimSession:
    """A session while one of its operations is under way."""

    number: int
    memory: SessionMemory
    opened: list[Opened] = attrs.field(factory=list)

    def begin(self, call: Call[Any]) -> None:
        """Let the request say what the session has seen."""
        self.opened = self.memory.begin((call,))

    def level(self, kind: OperationKind) -> int:
        """Return what an operation promises to others than the session: one copy may have answered a read."""
        return (Level.ONE if kind is OperationKind.GET else Level.STRICT_QUORUM).value


@attrs.define(eq=False, repr=False)
class SimSessions:
    """The tokens of a run."""

    recorder: Recorder
    _tokens: dict[int, tuple[str, int]] = attrs.field(factory=dict)
    """By session: its token, and the client that left it."""
    _busy: set[int] = attrs.field(factory=set)

    def take(self, operation: Operation) -> SimSession | None:
        """Return the session of an operation; None if it has none, or that is at something else."""
        number = operation.arguments.get("session")
        if number is None or number in self._busy:
            return None
        self._busy.add(number)
        token, client = self._tokens.get(number, (None, operation.client))
        if client != operation.client:
            self.recorder.coverage["a session went on at another client"] += 1
        return SimSession(number, SessionMemory() if token is None else parse_token(token))

    def leave(self, session: SimSession, client: int) -> None:
        """Keep what a session has learnt from the operation that has ended."""
        session.memory.end(session.opened)
        self._tokens[session.number] = session.memory.token(), client
        self._busy.discard(session.number)
