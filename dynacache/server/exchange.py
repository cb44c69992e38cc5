"""Sends one request on a connection of its own, for bootstrap and `dynacache ready`. The caller sets the timeout."""

import os
import ssl
from collections.abc import Awaitable, Callable
from typing import Final

import trio

from dynacache.common.parsing import format_address
from dynacache.common.tls.session import TlsSession
from dynacache.common.wire.codec import frame_of_messages
from dynacache.common.wire.framing import FrameReader
from dynacache.common.wire.handshake import Initiator
from dynacache.common.wire.messages import ERROR
from dynacache.common.wire.positions import ERROR_CODE_AT, ERROR_TEXT_AT
from dynacache.core.events import Address, Message
from dynacache.errors import ConnectionLost, DynacacheError, ProtocolError, TlsFailed, error_from_code
from dynacache.server.tls_stream import TlsStream

_RECEIVE_BYTES: Final = 65_536

Dial = Callable[[Address], Awaitable[trio.SocketStream]]


async def dial(address: Address) -> trio.SocketStream:
    """Connect, or raise ConnectionLost with a readable reason."""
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
    dial: Dial = dial,
) -> Message:
    """Send ``question``, and return the first reply of ``answer_kind``.

    Raises the node's error, the handshake's error, or ConnectionLost. ``name`` is the DNS name that led to the address,
    for which the certificate must be valid.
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
    if (
        len(message) <= ERROR_TEXT_AT
        or type(message[ERROR_CODE_AT]) is not int
        or type(message[ERROR_TEXT_AT]) is not str
    ):
        return ProtocolError("malformed ERROR message: expected a request id, a code and a text")
    return error_from_code(message[ERROR_CODE_AT], message[ERROR_TEXT_AT])


def _reason(error: OSError | UnicodeError) -> str:
    """Return the plain reason. Trio wraps the errors of a name's addresses in a group, and repeats the address."""
    cause: BaseException | None = error.__cause__
    while isinstance(cause, BaseExceptionGroup):
        cause = cause.exceptions[0]
    for each in (cause, error):
        if isinstance(each, OSError) and each.errno is not None and each.errno > 0:
            return os.strerror(each.errno)
    return str(error)
