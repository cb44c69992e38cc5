"""Reports a node's state to systemd, for a unit with ``Type=notify``. See sd_notify(3).

A node has started once it listens and has loaded its data directory. It need not be in a cluster yet, or the start of
the first founder would wait for the others. Until then, each change of its state extends the start timeout, so systemd
waits for a load of any length, but not for one that hangs. The wait before a stop extends the stop timeout likewise.

A worker sends the same messages to its supervisor, which reports for all of them.
"""

import os
import socket
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from enum import Enum
from typing import Final, NamedTuple, Self

import attrs
import trio

from dynacache.common.entropy import monotonic_now
from dynacache.core.events import Note
from dynacache.core.node.health.stop_wait import StopWait
from dynacache.server.server import Server

Send = Callable[[bytes], object]
"""Sends one message without blocking. Raises OSError."""

MESSAGE_LIMIT_BYTES: Final = 2048
SERVING: Final = "serving"
_TEXT_LIMIT: Final = 400
_STARTING_INTERVAL_S: Final = 0.05
_INTERVAL_S: Final = 1.0


class Phase(Enum):
    """What systemd acts on, and the assignment that announces it."""

    STARTING = "EXTEND_TIMEOUT_USEC=90000000"
    STARTED = "READY=1"
    WAITING_TO_STOP = "STOPPING=1\nEXTEND_TIMEOUT_USEC=60000000"
    STOPPING = "STOPPING=1"


class State(NamedTuple):
    """A phase, and the line that ``systemctl status`` shows."""

    phase: Phase
    text: str

    def encode(self) -> bytes:
        """Return the message. A newline in the text would begin another assignment."""
        line = " ".join(self.text.split())[:_TEXT_LIMIT]
        return f"{self.phase.value}\nSTATUS={line}".encode(errors="replace")

    @classmethod
    def decode(cls, message: bytes) -> Self:
        """Read the result of `encode`."""
        phase, _, text = message.decode().partition("\nSTATUS=")
        return cls(Phase(phase), text)


STOPPING: Final = State(Phase.STOPPING, "stopping")


@contextmanager
def notification_socket() -> Iterator[Send | None]:
    """Yield the way to send to systemd, or None if it expects no messages."""
    address = os.environ.get("NOTIFY_SOCKET")
    if not address:
        yield None
        return
    if address.startswith("@"):  # the abstract namespace
        address = "\0" + address[1:]
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as sender:
        sender.setblocking(False)
        yield lambda message: sender.sendto(message, address)


@attrs.define(eq=False)
class Reporter:
    """Sends each change of a state. It is a `Service` of a server."""

    send: Send
    current: Callable[[], State]
    note: Callable[[Note], None]
    _sent: State | None = attrs.field(default=None, init=False)
    _has_failed: bool = attrs.field(default=False, init=False)

    @classmethod
    def of_server(cls, send: Send, server: Server) -> Self:
        """Report the state of one node."""
        return cls(send, lambda: _state_of(server), server.log.write)

    async def run(self) -> None:
        """Report until cancelled."""
        while True:
            state = self.update()
            await trio.sleep(_STARTING_INTERVAL_S if state.phase is Phase.STARTING else _INTERVAL_S)

    async def drain(self) -> None:
        """Report the stop at once."""
        self.update()

    def update(self) -> State:
        """Send the state if it has changed, and return it. After a failure, the next call tries again."""
        state = self.current()
        if state == self._sent:
            return state
        try:
            self.send(state.encode())
        except (BlockingIOError, ConnectionError):  # the receiver is busy, or has exited
            return state
        except OSError as error:
            if not self._has_failed:
                self.note(Note("systemd.unreachable", {"reason": error.strerror or str(error)}, "warning"))
            self._has_failed = True
        else:
            self._sent = state
        return state


def _state_of(server: Server) -> State:
    if server.is_stopping:
        return STOPPING if server.node is None else _state_in_stop(server.node.stop_wait)
    if server.disk is not None and server.disk.is_loading:
        return State(Phase.STARTING, server.disk.progress)
    if server.node is None:
        return State(Phase.STARTED, server.bootstrap.waiting() or "starting")
    report = server.node.reports.ready()
    if not report["ready"]:
        return State(Phase.STARTED, f"not serving: {report['reason']}")
    if warming := report["warming_partitions"]:
        return State(Phase.STARTED, f"{SERVING}, partitions warming: {warming}")
    return State(Phase.STARTED, SERVING)


def _state_in_stop(wait: StopWait) -> State:
    """The text changes every second of a wait, so the timeout is extended again and again."""
    if wait.asked_s is None or not wait.needed_by:
        return STOPPING
    waited_s = monotonic_now() - wait.asked_s
    return State(Phase.WAITING_TO_STOP, f"stopping after the refill of {', '.join(wait.needed_by)} ({waited_s:.0f} s)")
