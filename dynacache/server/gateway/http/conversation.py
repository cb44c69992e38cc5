"""Where an HTTP connection stands: its unparsed input, its current request, and what that waits for.

The connection (``connection``) and its general path (``step_runner``) share this. The state names the wait:

=========== ======================================= ==================================================================
State       Waits for                               Leads to
=========== ======================================= ==================================================================
IDLE        A request, and empty output             REPLIES or SHORT_BODY for a shortcut, or else the first step.
                                                    SENDING for input that cannot be parsed.
SHORT_BODY  The body of a possible shortcut, which  REPLIES. The first step if the body is a second late, or the
            many clients send after the head        request takes no shortcut after all.
REPLIES     The node's replies to native requests   IDLE after a shortcut's usual reply, or else the next step.
BODY        The request's body                      The next step, with an error if the body is late or too large.
                                                    SENDING if it is malformed or cut short.
SKIM        The end of a body that is too large     The next step, also if a piece is a second late.
TURN        The next turn of the data loop          The next step.
ROOM        Buffer memory                           The next step.
TASK        The result of a Trio task               The next step.
SKIP        The end of an unwanted body, so that    SENDING, also if the body is a second late.
            the connection can be used again
SENDING     The socket, to take the next piece      IDLE.
STREAMING   The end of the task that writes a       IDLE, or SENDING if the task fails before it has sent the head.
            stream
=========== ======================================= ==================================================================

A step leads to REPLIES, BODY, SKIM, TURN, ROOM or TASK. The last one gives the response, and leads to SKIP, SENDING
or STREAMING. The connection can close in any state.
"""

import enum
from collections import deque
from typing import Final

import attrs

from dynacache.core.events import Message
from dynacache.server.gateway.http.messages import Request
from dynacache.server.gateway.http.parser import SLICE_BYTES, Parser


class State(enum.Enum):
    """What a connection waits for. See the table above."""

    IDLE = enum.auto()
    SHORT_BODY = enum.auto()
    REPLIES = enum.auto()
    BODY = enum.auto()
    SKIM = enum.auto()
    TURN = enum.auto()
    ROOM = enum.auto()
    TASK = enum.auto()
    SKIP = enum.auto()
    SENDING = enum.auto()
    STREAMING = enum.auto()


READING: Final = (State.BODY, State.SKIM, State.SKIP)


@attrs.define(eq=False)
class Conversation:
    """The requests of one connection."""

    parser: Parser = attrs.field(factory=Parser)
    unread: deque[bytes] = attrs.field(factory=deque)
    has_hung_up: bool = False
    is_retiring: bool = False
    """It closes once it has answered the requests that it has read, or else the next one."""
    is_last: bool = False
    """No further request is served."""
    progress: int = 0
    """Grows with every request and every piece of output, which each get their own time limit."""

    state: State = State.IDLE
    request: Request | None = None
    outgoing: list[Message] = attrs.field(factory=list)
    """Native requests that the data loop has not taken yet."""
    last_id: int = 0
    """The id of the latest native request."""
    started_s: float = 0.0
    """When that request was made."""

    def keep_unread(self, data: bytes | memoryview) -> None:
        """Keep input for later, in slices that are quick to parse."""
        self.unread += [bytes(data[at : at + SLICE_BYTES]) for at in range(0, len(data), SLICE_BYTES)]

    def has_work(self) -> bool:
        """Return whether there is more to do after the current request."""
        return bool(self.unread or self.parser.requests or self.parser.failure or self.is_last or self.has_hung_up)

    def has_input_ended(self) -> bool:
        """Return whether the parser will take nothing more, because it has failed or has had the last byte."""
        return bool(self.parser.failure) or (self.has_hung_up and not self.unread)
