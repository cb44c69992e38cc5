"""The node's end of one socket pair: the handshake, framing and unsent output."""

import socket
from collections.abc import Sequence
from typing import Final

import attrs

from dynacache.common.wire.codec import frame_of_messages
from dynacache.common.wire.framing import FrameReader
from dynacache.common.wire.handshake import Acceptor
from dynacache.common.wire.messages import STAMP
from dynacache.core.events import Message

_RECEIVE_BYTES: Final = 96 * 1024


@attrs.define(eq=False, repr=False)
class Connection:
    """A client's connection. No method waits."""

    number: int
    sock: socket.socket
    handshake: Acceptor
    output: bytearray = attrs.field(factory=bytearray, init=False)
    unanswered: set[int] = attrs.field(factory=set, init=False)
    """The ids of the requests that wait for a reply."""
    has_ended: bool = attrs.field(default=False, init=False)
    _reader: FrameReader = attrs.field(factory=FrameReader, init=False)

    def receive(self) -> list[Message]:
        """Return the requests that have arrived. Raises a DynacacheError if the client breaks the protocol.

        Send times are dropped. No network can delay a write here, and after a jump of either clock it would look late.
        """
        try:
            data = self.sock.recv(_RECEIVE_BYTES)
        except BlockingIOError:
            return []
        except OSError:
            data = b""
        if not data:
            self.has_ended = True
            return []
        requests = []
        for message in self._reader.feed(data):
            if not self.handshake.done:
                self.send(self.handshake.receive(message))
            elif message[0] != STAMP:
                self.unanswered.add(message[1])
                requests.append(message)
        return requests

    def send(self, messages: Sequence[Message]) -> None:
        """Queue messages, and send as much as the socket takes."""
        if messages:
            self.unanswered.difference_update(message[1] for message in messages)
            self.output += frame_of_messages(messages)
            self.flush()

    def flush(self) -> None:
        """Send as much of the queued output as the socket takes."""
        try:
            del self.output[: self.sock.send(self.output, getattr(socket, "MSG_NOSIGNAL", 0))]
        except BlockingIOError:
            pass
        except OSError:
            self.has_ended = True
