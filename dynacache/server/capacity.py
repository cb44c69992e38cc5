"""Shares the process's open files among clients, monitoring, peers and the node's own files.

A client needs a *slot* to use the cache. A native or HTTP connection without one can still ask for reports and probes,
so these work however many clients there are. Its other requests fail with `Overloaded` until a slot is free.

Slots take at most three quarters of the open files. The rest is for peers, for the node's own files, and for
connections without a slot. When sockets run short, the quietest of those connections are closed.

A small node has fewer slots, because its store can give up only half of its memory for them.
"""

import ctypes
import heapq
import resource
import sys
from collections.abc import Callable, Collection
from contextlib import suppress
from typing import Final

import attrs

from dynacache.common.wire.messages import DENIED, PING, REPORT, STAMP
from dynacache.core.events import Message
from dynacache.errors import Overloaded
from dynacache.server.connections import Connection

SPARE_SOCKETS: Final = 4096
"""Sockets beyond the slots, if the limit on open files allows them."""
MEMORY_PER_CLIENT_BYTES: Final = 16 * 1024
"""An idle client without TLS takes 7 KiB."""
INTERPRETER_BYTES: Final = 64 * 1024 * 1024
LEAST_CLIENTS: Final = 1024
_ASSURED_SLOTS: Final = 256
"""Memory never denies these, so that HTTP clients cannot lock out the others, or the reverse."""
_BATCH_LIMIT: Final = 256
_MANY_FILES: Final = 1 << 20
_MACOS_OPEN_MAX: Final = 10_240
_NEED_NO_SLOT: Final = (REPORT, PING, STAMP, DENIED)


def raise_open_files_limit() -> None:
    """Raise the soft limit as far as possible. macOS reports no hard limit, but may refuse a large soft one."""
    _, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    for files in (hard, 65_536, 24_576, _MACOS_OPEN_MAX):
        if files > open_files_limit():
            with suppress(OSError, ValueError):
                resource.setrlimit(resource.RLIMIT_NOFILE, (files, hard))


def open_files_limit() -> int:
    """Return how many files this process can have open."""
    soft, _ = resource.getrlimit(resource.RLIMIT_NOFILE)
    files = _MANY_FILES if soft == resource.RLIM_INFINITY else soft
    return min(files, _macos_files_limit()) if sys.platform == "darwin" else files


def _macos_files_limit() -> int:
    """Return what macOS enforces whatever the soft limit says, or its smallest default if it does not tell."""
    files = ctypes.c_int(_MACOS_OPEN_MAX)
    size = ctypes.c_size_t(ctypes.sizeof(files))
    read_setting = getattr(ctypes.CDLL(None), "sysctlbyname", None)
    if read_setting is not None:  # A failed call leaves the value unchanged.
        read_setting(b"kern.maxfilesperproc", ctypes.byref(files), ctypes.byref(size), None, ctypes.c_size_t(0))
    return files.value


@attrs.define(eq=False)
class Slots:
    """The clients that one option limits."""

    limit: int
    refusal: str
    holders: set[Connection] = attrs.field(factory=set, init=False)


class Capacity:
    """The connections that one node has room for."""

    def __init__(self, client_limit: int) -> None:
        self.open_files = open_files_limit()
        self.clients = Slots(client_limit, f"too many clients: network.client_limit is {client_limit}")
        """Native and Redis clients."""
        self.http = Slots(0, "HTTP is off")
        self._affordable_count = _MANY_FILES

    def fit_in(self, memory_limit_bytes: int) -> None:
        """Limit the clients of all protocols together by the memory limit, unless it is 0."""
        if memory_limit_bytes:
            count = (memory_limit_bytes - INTERPRETER_BYTES) // MEMORY_PER_CLIENT_BYTES
            self._affordable_count = max(count, LEAST_CLIENTS)

    @property
    def client_limit(self) -> int:
        """The most native and Redis clients that the setting, the memory and the open files allow."""
        return min(self.clients.limit, self._affordable_count, self.open_files * 3 // 4)

    @property
    def batch_count(self) -> int:
        """How many connections to accept at once, so that none is displaced before it has been read."""
        return min(_BATCH_LIMIT, max(1, self.open_files // 32))

    def take_slot(self, slots: Slots, connection: Connection) -> Overloaded | None:
        """Give a connection a slot unless it has one. Return the error if none is free."""
        if connection in slots.holders:
            return None
        if len(slots.holders) >= slots.limit:
            return Overloaded(slots.refusal)
        count = len(self.clients.holders) + len(self.http.holders)
        if count >= self._affordable_count and len(slots.holders) >= _ASSURED_SLOTS:
            return Overloaded(f"this node has room for {self._affordable_count} clients; to allow more, raise --memory")
        if count >= self.open_files * 3 // 4:
            return Overloaded(f"too many clients for this node's limit of {self.open_files} open files (ulimit -n)")
        slots.holders.add(connection)
        connection.lacks_slot = False
        return None

    def runs_short(self, slots: Slots) -> bool:
        """Return whether half of these slots, or of all, are taken. The rest is for a burst of new clients."""
        count = len(self.clients.holders) + len(self.http.holders)
        most_count = min(self._affordable_count, self.open_files * 3 // 4)
        return 2 * len(slots.holders) >= slots.limit or 2 * count >= most_count

    def release(self, connection: Connection) -> None:
        """Free the slot of a connection that is closing."""
        self.clients.holders.discard(connection)
        self.http.holders.discard(connection)

    def admit_native(self, connection: Connection, log: Callable[[Overloaded], None]) -> None:
        """Give a native client a slot, or restrict it to reports until it gets one."""
        refusal = self.take_slot(self.clients, connection)
        if refusal is not None:
            log(refusal)
            connection.traffic.refused += 1
            connection.lacks_slot = True
            feed = connection.feed
            connection.feed = lambda data: [self._screen(connection, message) for message in feed(data)]

    def _screen(self, connection: Connection, message: Message) -> Message:
        refusal = None if message[0] in _NEED_NO_SLOT else self.take_slot(self.clients, connection)
        if refusal is None:
            return message
        rid = message[1] if len(message) > 1 else None
        return [DENIED, rid, refusal.code, str(refusal)]

    def displaced(self, connections: Collection[Connection]) -> list[Connection]:
        """Return the connections to close before one more is accepted. They come in batches, to spread the search."""
        # An HTTP connection takes its slot only with its first request.
        wanted_count = min(len(self.clients.holders) + self.http.limit, self._affordable_count) + SPARE_SOCKETS
        if len(connections) < min(wanted_count, self.open_files * 7 // 8):
            return []
        without_slot = set(connections) - self.clients.holders - self.http.holders
        candidates = [each for each in without_slot if each.node_id is None and not each.outbound]
        return heapq.nsmallest(self.batch_count, candidates, key=lambda each: (each.closing_s is None, each.heard_s))
