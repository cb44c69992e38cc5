"""TLS over a Trio socket stream, for connections outside the data loop."""

import contextlib
from typing import Final

import trio

from dynacache.common.tls.session import TlsSession
from dynacache.errors import TlsFailed

HANDSHAKE_LIMIT_BYTES: Final = 32 * 1024
"""The most that the other side may send before it is authenticated."""
_GOODBYE_S: Final = 0.1


class TlsStream(trio.abc.HalfCloseableStream):
    """Behaves like the socket stream. One task may send while another receives."""

    def __init__(self, stream: trio.SocketStream, session: TlsSession) -> None:
        self.socket = stream.socket
        self._stream = stream
        self.session = session
        self._plain = b""
        self._is_sending = False

    async def shake_hands(self) -> None:
        """Complete the handshake. Raises TlsFailed or BrokenResourceError; the caller sets the deadline."""
        session = self.session
        received_bytes = 0
        await self._flush()
        while not session.is_established:
            if not (data := await self._stream.receive_some(HANDSHAKE_LIMIT_BYTES)):
                raise trio.BrokenResourceError("closed during the TLS handshake")
            received_bytes += len(data)
            try:
                self._plain += session.decrypt(data)
            finally:
                await self._flush()
            if received_bytes > HANDSHAKE_LIMIT_BYTES and not session.is_established:
                raise TlsFailed(f"TLS: no handshake within {HANDSHAKE_LIMIT_BYTES} bytes")

    async def receive_some(self, max_bytes: int | None = None) -> bytes:
        """Return some plaintext, or nothing at the end. A TLS error is the cause of a BrokenResourceError."""
        if self._plain or self.session.is_closed:
            await trio.lowlevel.checkpoint()
        while not self._plain and not self.session.is_closed:
            if not (data := await self._stream.receive_some()):
                break
            try:
                self._plain = self.session.decrypt(data)
            except TlsFailed as error:
                raise trio.BrokenResourceError(str(error)) from error
        end = max_bytes or len(self._plain)
        plain = self._plain[:end]
        self._plain = self._plain[end:]
        return plain

    async def send_all(self, data: bytes | bytearray | memoryview) -> None:
        """Encrypt and send."""
        if self._is_sending:
            raise trio.BusyResourceError("another task is sending")
        try:
            encrypted = self.session.encrypt(memoryview(data))
        except TlsFailed as error:
            raise trio.BrokenResourceError(str(error)) from error
        self._is_sending = True
        try:
            await self._stream.send_all(encrypted)
        finally:
            self._is_sending = False

    async def wait_send_all_might_not_block(self) -> None:
        """Wait until the socket has room."""
        await self._stream.wait_send_all_might_not_block()

    async def send_eof(self) -> None:
        """End this side's data."""
        await self._say_goodbye()
        await self._stream.send_eof()

    async def aclose(self) -> None:
        """Close the socket."""
        try:
            await self._say_goodbye()
        finally:
            await self._stream.aclose()

    async def _say_goodbye(self) -> None:
        if not self._is_sending and (data := self.session.goodbye()):
            errors = trio.BrokenResourceError, trio.ClosedResourceError, trio.BusyResourceError
            with trio.move_on_after(_GOODBYE_S), contextlib.suppress(*errors):
                await self._stream.send_all(data)

    async def _flush(self) -> None:
        if data := self.session.outgoing():
            with contextlib.suppress(trio.BrokenResourceError):  # the next read reports it
                await self._stream.send_all(data)
