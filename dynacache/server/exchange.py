"""One question to one node over a connection of its own: connect, hello, ask, take the answer, close.

What: the start of a node asks seeds for their birth record this way, and `ready` asks a node for its state. Everything
that lasts uses the data loop instead.

Invariant: an exchange ends with one message or one error of the tree, and its socket is closed either way. The caller
sets the deadline, with one of Trio's timeouts.
"""

import os
import ssl

import trio

from dynacache.errors import ConnectionLost, DynacacheError, ProtocolError, TlsFailed, error_from_code
from dynacache.events import Address, Message
from dynacache.parsing import format_address
from dynacache.security.tls.session import TlsSession
from dynacache.server.tls_stream import TlsStream
from dynacache.wire.codec import frame_of_messages
from dynacache.wire.framing import FrameReader
from dynacache.wire.handshake import Initiator
from dynacache.wire.messages import ERROR

__all__ = ["ask", "dial"]

_RECEIVE_BYTES = 65_536


async def dial(address: Address) -> trio.SocketStream:
    """Connect; raises ConnectionLost with the reason in words."""
    host, port = address
    try:
        return await trio.open_tcp_stream(host, port)
    except (OSError, UnicodeError) as error:
        raise ConnectionLost(f"cannot connect to {format_address(host, port)}: {_reason(error)}") from error


async def ask(
    address: Address,
    hello: Initiator,
    question: Message,
    answer_kind: int,
    tls: ssl.SSLContext | None = None,
    name: str = "",
) -> Message:
    """Return the first message of ``answer_kind`` that the node at ``address`` sends after ``question``.

    Raises the error that the node answers, the error its hello fails with, or ConnectionLost. ``name`` is the DNS
    name that led to the address, which the certificate must then be valid for.
    """
    async with await dial(address) as stream:
        try:
            if tls is None:
                return await _converse(stream, hello, question, answer_kind)
            secured = TlsStream(stream, TlsSession(tls, name or address[0]))
            await secured.shake_hands()
            return await _converse(secured, hello, question, answer_kind)
        except trio.BrokenResourceError as error:
            if isinstance(error.__cause__, TlsFailed):
                raise error.__cause__ from None
            raise ConnectionLost(f"{format_address(*address)} closed the connection") from error


async def _converse(stream: trio.abc.Stream, hello: Initiator, question: Message, answer_kind: int) -> Message:
    await stream.send_all(frame_of_messages([hello.first()]))
    reader = FrameReader()
    while True:
        data = await stream.receive_some(_RECEIVE_BYTES)
        if not data:
            raise ConnectionLost("the peer closed the connection without a reply")
        for message in reader.feed(bytes(data)):
            if not hello.done:
                await stream.send_all(frame_of_messages(hello.receive(message)) + frame_of_messages([question]))
            elif message[0] == answer_kind:
                return message
            elif message[0] == ERROR:
                raise _error_of(message)


def _error_of(message: Message) -> DynacacheError:
    if len(message) < 4 or type(message[2]) is not int or type(message[3]) is not str:
        return ProtocolError("malformed ERROR message: expected a request id, a code and a text")
    return error_from_code(message[2], message[3])


def _reason(error: OSError | UnicodeError) -> str:
    """The plain reason; Trio wraps what each address of a name said in a group, and repeats the address."""
    cause: BaseException | None = error.__cause__
    while isinstance(cause, BaseExceptionGroup):
        cause = cause.exceptions[0]
    for each in (cause, error):
        if isinstance(each, OSError) and each.errno is not None and each.errno > 0:
            return os.strerror(each.errno)
    return str(error)
