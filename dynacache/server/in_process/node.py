"""Runs a one-node cluster inside the application's process.

Clients reach it over socket pairs, which have no address but can be waited for like TCP connections. A daemon thread
runs the core while any is open. Nothing here changes a setting of the process or measures its memory: the store has the
fixed size ``storage.limit_bytes``.
"""

import contextlib
import itertools
import logging
import math
import os
import select
import socket
import threading
from collections.abc import Mapping
from contextlib import AbstractContextManager
from typing import Any, Final

from dynacache.client.io.memory.clock import NodeClock
from dynacache.client.io.pollers import new_poller
from dynacache.common.entropy import draw_nonce, draw_random
from dynacache.common.parsing import DEFAULT_PORT
from dynacache.common.wire.handshake import Acceptor, refusal_of
from dynacache.common.wire.messages import ERROR
from dynacache.config import Config
from dynacache.core.cluster.bootstrap.core import Bootstrap
from dynacache.core.cluster.bootstrap.outcome import Founded
from dynacache.core.events import Close, Connected, Disconnected, Effects, Input, Received
from dynacache.core.node import Node
from dynacache.errors import DynacacheError, NotReady
from dynacache.server.in_process.connection import Connection
from dynacache.types import Role

_NODE_ID: Final = "memory"
_LOG: Final = logging.getLogger("dynacache")


class MemoryNode:
    """A node and its connections. Callers hold ``lock``, which the node's thread takes for each turn."""

    def __init__(self, lock: AbstractContextManager[Any]) -> None:
        self._lock = lock
        self._process = os.getpid()
        self._numbers = itertools.count(1)
        self._connections: dict[int, Connection] = {}
        self._inputs: list[Input] = []
        self._wakeup: tuple[socket.socket, socket.socket] | None = None
        """The reading and the writing end that interrupt the thread's wait; None while there is no thread."""
        self._start_core()

    @property
    def is_connected(self) -> bool:
        """Whether any client has a connection."""
        return bool(self._connections)

    def connect(self) -> socket.socket:
        """Return the client's end of a new connection. Raises OSError if the process is out of sockets or threads."""
        self.check_fork()
        self._wake()
        ours, theirs = _socket_pair()
        number = next(self._numbers)
        self._connections[number] = Connection(number, ours, Acceptor(self._cluster_id, _NODE_ID, None, draw_nonce()))
        return theirs

    def advance(self, seconds: float) -> None:
        """Move the node's clock forward."""
        self._clock.skip(seconds)
        if self.is_connected:
            self._wake()

    def reset(self) -> None:
        """Replace the core by an empty one. Connections stay open, so that no client's next call fails."""
        self._start_core()
        self._inputs = [_connected(each) for each in self._connections.values() if each.handshake.done]
        for connection in self._connections.values():
            connection.send([(ERROR, each, NotReady.code, "the node was reset") for each in connection.unanswered])
        if self.is_connected:
            self._wake()

    def check_fork(self) -> None:
        """In a forked child, keep the data but let go of the parent's connections and thread."""
        if self._process != os.getpid():
            self._process = os.getpid()
            self._close_all()

    def _start_core(self) -> None:
        # A constant incarnation gives a constant cluster id, so clients accept the node after a reset.
        bootstrap = Bootstrap(node_id=_NODE_ID, incarnation=1, host=_NODE_ID, port=DEFAULT_PORT, founders=1)
        founded = bootstrap.outcome
        assert isinstance(founded, Founded)
        self._cluster_id = bootstrap.cluster_id
        self._clock = NodeClock()
        self._core = Node(
            Config(),
            _NODE_ID,
            founded.entry.generation,
            bootstrap,
            founded.table,
            founded.complete,
            draw_random(),
            self._clock.now(),
        )
        self._core.handle(self._clock.now(), ())

    def _wake(self) -> None:
        """Make the thread take a turn, starting it if there is none."""
        if self._wakeup is not None:
            with contextlib.suppress(BlockingIOError):
                self._wakeup[1].send(b"\0")
            return
        self._wakeup = _socket_pair()
        thread = threading.Thread(target=self._run, args=(self._wakeup[0],), name="dynacache-memory", daemon=True)
        thread.pydev_do_not_trace = True  # type: ignore[attr-defined]  # asks IDE debuggers not to suspend it
        try:
            thread.start()
        except RuntimeError as error:
            self._close_all()
            raise OSError(str(error)) from error

    def _run(self, wakeup: socket.socket) -> None:
        ready: dict[int, int] = {}
        while True:
            with self._lock:
                try:
                    self._turn(ready)
                except Exception:
                    _LOG.exception("the memory:// node failed, and restarts without its data")
                    self._close_all()
                    self.reset()
                    return
                if not self._connections:
                    self._close_all()
                    return
                poller = new_poller()
                poller.register(wakeup, select.POLLIN)
                for each in self._connections.values():
                    poller.register(each.sock, select.POLLIN | (select.POLLOUT if each.output else 0))
                wait_s = 0.0 if self._inputs else self._core.next_deadline() - self._clock.now().monotonic_s
            ready = dict(poller.poll(math.ceil(max(wait_s, 0.0) * 1000)))
            if wakeup.fileno() in ready:
                wakeup.recv(4096)

    def _turn(self, ready: Mapping[int, int]) -> None:
        """Serve the connections that have poll events, by descriptor, and run the core's timers."""
        if ready:  # not for timers alone, or chance would decide which of a test's clock changes the node sees
            self._clock.follow_application()
        if self._clock.is_exhausted:
            _LOG.warning("the clock of the memory:// node has jumped by centuries, so it restarts without its data")
            self.reset()
        received: list[Received] = []
        for connection in self._connections.values():
            if connection.sock.fileno() in ready:
                self._serve(connection, received)
        inputs = self._inputs
        self._inputs = []
        now = self._clock.now()
        if received and now.monotonic_s >= self._core.next_deadline():
            self._perform(self._core.handle(now, ()))  # timers that were due during a jump or a pause come first
        self._perform(self._core.handle(now, received, inputs))
        for connection in [each for each in self._connections.values() if each.has_ended]:
            self._close(connection)

    def _serve(self, connection: Connection, received: list[Received]) -> None:
        if connection.output:
            connection.flush()
        was_open = connection.handshake.done
        try:
            if requests := connection.receive():
                received.append((connection.number, requests))
        except DynacacheError as error:
            connection.send([refusal_of(error)])
            connection.has_ended = True
        if connection.handshake.done and not was_open:
            self._inputs.append(_connected(connection))

    def _perform(self, effects: Effects) -> None:
        """Send replies and close connections. The other effects concern peers, the log and the process."""
        for numbers, message in effects.shared:
            for number in numbers:
                effects.send(number, message)
        for number, messages in effects.sends.items():
            if number in self._connections:
                self._connections[number].send(messages)
        for other in effects.others:
            if isinstance(other, Close) and other.connection in self._connections:
                self._connections[other.connection].has_ended = True

    def _close(self, connection: Connection) -> None:
        del self._connections[connection.number]
        connection.sock.close()
        if connection.handshake.done:
            self._inputs.append(Disconnected(connection.number))

    def _close_all(self) -> None:
        for connection in list(self._connections.values()):
            self._close(connection)
        for end in self._wakeup or ():
            end.close()
        self._wakeup = None


def _connected(connection: Connection) -> Connected:
    return Connected(connection.number, Role.CLIENT, None, outbound=False)


def _socket_pair() -> tuple[socket.socket, socket.socket]:
    pair = socket.socketpair()
    for end in pair:
        end.setblocking(False)
    return pair
