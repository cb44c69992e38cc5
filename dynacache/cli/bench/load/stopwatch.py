"""An open loop that times the server alone, for latencies too short for the ordinary generator.

The generator shares its core, so its own delays are often longer than a reply takes. They are kept out in two ways:

- A latency starts when the generator offers the request, and ends when the kernel has the reply. Only Linux records
  that time. Elsewhere, a latency ends when the reply is read.
- If the generator falls behind, the rest of the schedule slips, because catching up would send a burst.

The generator never waits for a server, so a stall cannot hide requests (coordinated omission). A request that finds no
free connection joins a queue, and its time there counts.
"""

import contextlib
import socket
import struct
import sys
import time
from collections import deque
from collections.abc import Sequence
from typing import Final, NamedTuple

import attrs

from dynacache.cli.bench.load.connect import connect
from dynacache.cli.bench.load.dialects import DIALECTS, FramesReader
from dynacache.cli.bench.load.http import HttpReader
from dynacache.cli.bench.load.job import Batch, Job
from dynacache.cli.bench.load.polling import Poller
from dynacache.cli.bench.load.resp import RespReader

_SO_TIMESTAMPNS: Final = 35
"""A socket option of Linux, for which the module ``socket`` has no name."""
_TIMESPEC: Final = struct.Struct("ll")
_RECEIVE_BYTES: Final = 16_384
_CATCH_UP_LIMIT_S: Final = 0.001
"""An ordinary sleep ends late by less than this."""


class Planned(NamedTuple):
    """One request of a schedule."""

    due_s: float
    """From the start of the run."""
    target: int
    batch: Batch
    is_read: bool


class Timed(NamedTuple):
    """An answered request. The times are those of the wall clock, which the kernel uses."""

    request: Planned
    outcome: str
    offered_ns: int
    answered_ns: int


@attrs.define
class Schedule:
    """Says when requests are due, and postpones them all when the generator has fallen behind."""

    began_s: float
    slipped_s: float = 0.0

    def wait_s(self, due_s: float, now_s: float) -> float:
        """Return how long to wait before sending a request."""
        early_s = self.began_s + self.slipped_s + due_s - now_s
        if -early_s > _CATCH_UP_LIMIT_S:
            self.slipped_s -= early_s
        return max(0.0, early_s)


@attrs.define
class _Link:
    """A connection. It carries one request at a time, so the arrival of its data is that of one reply."""

    connection: socket.socket
    reader: FramesReader | RespReader | HttpReader
    request: Planned | None = None
    offered_ns: int = 0

    def send(self, request: Planned, offered_ns: int) -> None:
        self.connection.sendall(request.batch.data)
        self.request = request
        self.offered_ns = offered_ns
        self.reader.expect(request.batch)

    def receive(self) -> Timed | None:
        """Read what has arrived. Return the request if that completes its reply."""
        data, notes, _, _ = self.connection.recvmsg(_RECEIVE_BYTES, socket.CMSG_SPACE(_TIMESPEC.size))
        if not data:
            raise ConnectionError("a server closed a connection during the run")
        for _, outcome in self.reader.feed(data):
            assert self.request is not None
            return Timed(self.request, outcome, self.offered_ns, _arrival_ns(notes))
        return None


def _arrival_ns(notes: Sequence[tuple[int, int, bytes]]) -> int:
    for _, _, timespec in notes:
        seconds, nanoseconds = _TIMESPEC.unpack(timespec)
        return int(seconds * 10**9 + nanoseconds)
    return time.time_ns()


class Stopwatch:
    """Times requests over a pool of ``job.connections`` for each target. The stack closes them."""

    def __init__(self, job: Job, stack: contextlib.ExitStack) -> None:
        self.timed: list[Timed] = []
        self._poller = stack.enter_context(contextlib.closing(Poller()))
        self._links: dict[int, _Link] = {}
        self._free: list[list[_Link]] = [[] for _ in job.targets]
        self._queued: list[deque[tuple[Planned, int]]] = [deque() for _ in job.targets]
        for target, free in enumerate(self._free):
            free += [self._open(job, target, stack) for _ in range(job.connections)]

    def _open(self, job: Job, target: int, stack: contextlib.ExitStack) -> _Link:
        connection = connect(job, target, stack)
        connection.setblocking(False)
        if sys.platform == "linux":
            connection.setsockopt(socket.SOL_SOCKET, _SO_TIMESTAMPNS, 1)
        self._poller.register(connection.fileno())
        link = self._links[connection.fileno()] = _Link(connection, DIALECTS[job.dialect].reader())
        return link

    def offer(self, request: Planned) -> None:
        """Start the clock of a request, and send it as soon as a connection is free."""
        if free := self._free[request.target]:
            free.pop().send(request, time.time_ns())
        else:
            self._queued[request.target].append((request, time.time_ns()))

    def receive(self, timeout_s: float) -> None:
        """Take the replies that are there, or wait for the first."""
        for descriptor, _ in self._poller.poll_precisely(timeout_s):
            link = self._links[descriptor]
            if (timed := link.receive()) is None:
                continue
            self.timed.append(timed)
            if queued := self._queued[timed.request.target]:
                link.send(*queued.popleft())
            else:
                self._free[timed.request.target].append(link)


def time_requests(job: Job, plan: Sequence[Planned]) -> tuple[list[Timed], float]:
    """Send a schedule. Return the requests that were answered, and the seconds by which the schedule slipped."""
    with contextlib.ExitStack() as stack:
        stopwatch = Stopwatch(job, stack)
        schedule = Schedule(time.perf_counter())
        for request in plan:
            stopwatch.receive(0.0)
            while wait_s := schedule.wait_s(request.due_s, time.perf_counter()):
                stopwatch.receive(wait_s)
            stopwatch.offer(request)
        until_s = time.perf_counter() + job.timeout_s
        while len(stopwatch.timed) < len(plan) and time.perf_counter() < until_s:
            stopwatch.receive(0.1)
    return stopwatch.timed, schedule.slipped_s
