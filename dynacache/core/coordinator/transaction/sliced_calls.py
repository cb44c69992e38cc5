"""Runs a large collection operation in slices, so that other requests are served in between.

Each slice is a write of its own, acknowledged on the connection ``ITSELF``, and has the client's full timeout. The
next slice starts after that acknowledgement. The client gets one reply with the sum of all results. An error after
the first slice is never definite, because part of the operation has been applied.
"""

from collections.abc import Callable

import attrs

from dynacache.common.wire.messages import ERROR, RESULT
from dynacache.core.coordinator.request.parse import Request
from dynacache.core.coordinator.transaction.context import TransactionContext
from dynacache.core.coordinator.voting.acknowledgements import ITSELF
from dynacache.core.datatypes.members import Operate
from dynacache.core.events import ConnectionId, Message
from dynacache.core.runtime.jobs import Event, Job, Pause
from dynacache.errors import UncertainError, error_from_code


@attrs.define(eq=False)
class SlicedCall:
    """An operation whose first slice has been applied."""

    context: TransactionContext
    write_slice: Callable[[ConnectionId, Request, "SlicedCall"], None]
    """Starts the write of the next slice, which updates ``rest``."""
    connection: ConnectionId
    request: Request
    rest: Operate | None
    _acknowledgement: Event[Message] = attrs.field(init=False)

    def expect_slice(self) -> int:
        """Return the request id under which the next slice is acknowledged."""
        acknowledgement = self._acknowledgement = Event[Message]()

        def acknowledged(reply: Message) -> bool:
            acknowledgement.set(reply)
            return True

        return self.context.acknowledgements.expect(acknowledged)

    def finish(self) -> Job[None]:
        """Write the remaining slices, and answer the client."""
        total = 0
        while True:
            kind, _, *fields = yield from self._acknowledgement.wait()
            if kind == ERROR:
                code, text = fields
                self._answer_error(code, text, total)
                return
            count, *metadata = fields
            total += count
            if self.rest is None:
                self.context.turn.effects.send(self.connection, (RESULT, self.request.rid, total, *metadata))
                return
            yield Pause()
            self.write_slice(ITSELF, attrs.evolve(self.request, rid=self.expect_slice()), self)

    def _answer_error(self, code: int, text: str, total: int) -> None:
        if error_from_code(code, text).definite:
            code = UncertainError.code
            text = f"{total} members were processed, the rest was refused: {text}"
        self.context.turn.effects.send(self.connection, (ERROR, self.request.rid, code, text))
