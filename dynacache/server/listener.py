"""Binds a node's TCP and UDP sockets to one port, and accepts connections.

TCP uses SO_REUSEADDR, so that a restart need not wait out TIME_WAIT. UDP does not, because there the option would let
two processes share the port.
"""

import errno
import socket
from contextlib import ExitStack
from socket import socket as Socket
from typing import Final

import attrs

from dynacache.common.parsing import format_address
from dynacache.errors import AddressInUse
from dynacache.server.dual_stack import is_dual_stack
from dynacache.server.gossip import GossipSocket

BACKLOG: Final = 16_384
"""The kernel lowers it to its own limit, ``somaxconn``."""
FREE_PORT_TRIES: Final = 20
GOSSIP_BUFFER_BYTES: Final = 1024 * 1024
KEEPALIVE_IDLE_S: Final = 15
KEEPALIVE_INTERVAL_S: Final = 5
KEEPALIVE_COUNT: Final = 3
UNACKNOWLEDGED_LIMIT_MS: Final = 30_000
"""The kernel closes a connection whose data stays unacknowledged for this long."""
_OUT_OF_DESCRIPTORS: Final = frozenset({errno.EMFILE, errno.ENFILE, errno.ENOBUFS, errno.ENOMEM})


def prepare_stream(stream: Socket, unacknowledged_limit_ms: int = UNACKNOWLEDGED_LIMIT_MS) -> None:
    """Make a data socket non-blocking, and enable TCP_NODELAY and keepalive."""
    stream.setblocking(False)
    if stream.family == socket.AF_UNIX:
        return
    stream.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    stream.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
    for name, value in (
        ("TCP_KEEPIDLE", KEEPALIVE_IDLE_S),
        ("TCP_KEEPALIVE", KEEPALIVE_IDLE_S),  # its name on macOS
        ("TCP_KEEPINTVL", KEEPALIVE_INTERVAL_S),
        ("TCP_KEEPCNT", KEEPALIVE_COUNT),
        ("TCP_USER_TIMEOUT", unacknowledged_limit_ms),
    ):
        option = getattr(socket, name, None)
        if option is not None:
            stream.setsockopt(socket.IPPROTO_TCP, option, value)


@attrs.define(eq=False)
class Listener:
    """A bound, non-blocking TCP socket."""

    socket: Socket
    accept_limit: int = 64
    """The most connections accepted in one turn."""
    descriptor: int = attrs.field(init=False)
    paused: bool = attrs.field(default=False, init=False)
    """Descriptors ran out (see `accepting`)."""

    def __attrs_post_init__(self) -> None:
        """Keep the descriptor, which is needed after closing."""
        self.socket.setblocking(False)
        self.descriptor = self.socket.fileno()

    @property
    def address(self) -> tuple[str, int]:
        """The bound host and port."""
        host, port = self.socket.getsockname()[:2]
        return str(host), int(port)

    @property
    def local_address(self) -> tuple[str, int]:
        """Where this machine reaches the socket. A container may lack ``::1`` although it can listen on ``::``."""
        host, port = self.address
        if host == "0.0.0.0" or is_dual_stack(self.socket):
            return "127.0.0.1", port
        return "::1" if host == "::" else host, port

    def listen(self) -> None:
        """Stop refusing connections. Raises AddressInUse.

        Call it only when they will be accepted. A client moves on from a refusal at once, but waits in the backlog.
        """
        try:
            self.socket.listen(BACKLOG)
        except OSError as error:
            raise _cannot_listen(*self.address, error) from error

    def accept(self) -> list[Socket]:
        """Accept and prepare the waiting connections."""
        accepted: list[Socket] = []
        for _ in range(self.accept_limit):
            try:
                stream, _ = self.socket.accept()
                prepare_stream(stream)
            except BlockingIOError:
                break
            except OSError as error:
                if error.errno in _OUT_OF_DESCRIPTORS:
                    self.paused = True
                    break
                continue
            accepted.append(stream)
        return accepted

    def close(self) -> None:
        """Stop listening."""
        self.socket.close()


def bind(host: str, port: int) -> tuple[Listener, GossipSocket]:
    """Bind TCP and UDP to ``host:port`` (0: any free port), without `Listener.listen`. Raises AddressInUse."""
    tries = FREE_PORT_TRIES if port == 0 else 1
    while True:
        tries -= 1
        try:
            return _bind_once(host, port)
        except (OSError, UnicodeError) as error:
            if tries and isinstance(error, OSError) and error.errno == errno.EADDRINUSE:
                continue
            raise _cannot_listen(host, port, error) from error


def bind_stream(host: str, port: int) -> Socket:
    """Listen on TCP only; raises AddressInUse."""
    try:
        with ExitStack() as on_error:
            stream = on_error.enter_context(_bound_stream(host, port))
            stream.listen(BACKLOG)
            on_error.pop_all()
    except (OSError, UnicodeError) as error:
        raise _cannot_listen(host, port, error) from error
    return stream


def _bound_stream(host: str, port: int) -> Socket:
    family, _, _, _, address = socket.getaddrinfo(host, port, type=socket.SOCK_STREAM, flags=socket.AI_PASSIVE)[0]
    try:
        stream = Socket(family, socket.SOCK_STREAM)
    except OSError as error:
        if host == "::" and error.errno == errno.EAFNOSUPPORT:  # every address of a kernel without IPv6
            return _bound_stream("0.0.0.0", port)
        raise
    try:
        stream.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        stream.bind(address)
    except OSError:
        stream.close()
        raise
    return stream


def _bind_once(host: str, port: int) -> tuple[Listener, GossipSocket]:
    stream = _bound_stream(host, port)
    datagrams = Socket(stream.family, socket.SOCK_DGRAM)
    try:
        datagrams.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, GOSSIP_BUFFER_BYTES)
        datagrams.bind(stream.getsockname())
    except OSError:
        stream.close()
        datagrams.close()
        raise
    return Listener(stream), GossipSocket(datagrams)


def _cannot_listen(host: str, port: int, error: OSError | UnicodeError) -> AddressInUse:
    return AddressInUse(f"cannot listen on {format_address(host, port)}: {_reason(error)}")


def _reason(error: OSError | UnicodeError) -> str:
    if isinstance(error, OSError):
        if error.errno == errno.EADDRINUSE:
            return "another process is using that address"
        if error.errno == errno.EADDRNOTAVAIL:
            return "that is not an address of this machine"
        if error.strerror:
            return error.strerror
    return str(error)
