"""The machine of a simulated client: virtual clocks, seeded randomness, and sockets on the simulated network."""

import errno
import itertools
import select
import socket
from collections.abc import Callable, Sequence
from contextvars import ContextVar
from typing import Any, Final, TypeVar

import attrs

from dynacache.client.calls import Call
from dynacache.client.io.host import Host
from dynacache.client.io.lookup import Lookup
from dynacache.client.steps import Invoke, Shielded, Step, Steps

from ..world.clocks import WallClock
from ..world.network import Address, End, Network
from ..world.world import World
from .threads import Scheduler, SimEvent, SimThread

T = TypeVar("T")

PING_THREAD: Final = "dynacache-ping"
"""A client runs this thread exactly while it suspects a fault."""

_Run = Callable[[Sequence[Call[Any]]], None]


class SimHost(Host):
    """A `Host` for the client, and a receiver for the network."""

    def __init__(self, name: str, world: World, scheduler: Scheduler) -> None:
        super().__init__(lambda: world.heap.now_s)
        self.loading = ContextVar(name, default=())  # another client's call inside a loader is not a recursion
        self.reads_at_first_owner = ContextVar(name, default=False)
        self.name = name
        self.scheduler = scheduler
        self._network = world.network
        self._clock = WallClock()
        self._random = world.draws.random("client", name)
        self._descriptors = itertools.count()
        self.is_pinging: Callable[[], bool] = lambda: False
        """Whether the client still suspects a node, or an outage."""

    # For the client

    def wall_ns(self) -> int:
        return self._clock.now_ms(self.monotonic()) * 1_000_000

    def random_bytes(self, count: int) -> bytes:
        return self._random.randbytes(count)

    def lookup(self, address: Address, alias: Address | None = None) -> Lookup:
        return Lookup(address, found=[(socket.AF_INET, address)])

    def dial(self, family: int, address: Any) -> Any:
        sock = _Socket(self._network, self.scheduler, next(self._descriptors))
        self.scheduler.soon(self._network.dial, self, address, "CLIENT", sock.established)
        return sock

    def new_poller(self) -> Any:
        return _Poller(self.scheduler)

    def sleep(self, seconds: float) -> None:
        self.scheduler.sleep(seconds)

    def new_event(self) -> SimEvent:
        return SimEvent(self.scheduler)

    def start_thread(self, work: Callable[[], object], name: str) -> SimThread:
        thread = self.scheduler.start(work)
        if name == PING_THREAD:
            self.is_pinging = lambda: not thread.finished.is_set()
        return thread

    def for_task(self, run: _Run, steps: Steps[T]) -> Steps[T]:
        """Run the calls in the task itself, because worker threads would run in no fixed order."""
        resume: Callable[[Any], Step] = steps.send
        outcome: Any = None
        while True:
            try:
                step = resume(outcome)
            except StopIteration as ended:
                result: T = ended.value
                return result
            try:
                outcome = yield from self._take_in_task(run, step)
                resume = steps.send
            except BaseException as error:
                outcome = error
                resume = steps.throw

    def _take_in_task(self, run: _Run, step: Step) -> Steps[Any]:
        if isinstance(step, Sequence):
            return run(step)
        if isinstance(step, Shielded):
            return (yield Shielded(self.for_task(run, step.steps)))
        if isinstance(step, Invoke):
            outer = self.loading.get()
            self.loading.set((*outer, step.key))
            try:
                return (yield step)
            finally:
                self.loading.set(outer)
        began_s = self.monotonic()
        yield step  # a sleep takes real time too, because other tasks may be waiting for real I/O
        if step.event is None or not step.event.is_set():
            self.sleep(began_s + step.seconds - self.monotonic())
        return None

    # For the network

    def arrived(self, end: End, data: bytes | None) -> None:
        """Pass data to its socket."""
        end.state.arrived(data)

    def accept(self, end: End) -> bool:
        """Clients accept no connections."""
        return False

    def datagram(self, payload: bytes, address: Address) -> None:
        """Clients receive no datagrams."""

    def blocked(self, end: End, blocked: bool) -> None:
        """Send buffers have no limit."""


@attrs.define(eq=False, repr=False)
class _Socket:
    """The part of a non-blocking TCP socket that the client uses."""

    _network: Network
    _scheduler: Scheduler
    _descriptor: int
    changed: SimEvent | None = None
    """The event of the last poll."""
    _end: End | None = None
    _input: bytearray = attrs.field(factory=bytearray)
    _has_ended: bool = False

    @property
    def events(self) -> int:
        if self._input or self._has_ended:
            return select.POLLIN | select.POLLOUT
        return 0 if self._end is None else select.POLLOUT

    def established(self, end: End | None) -> None:
        if end is None:
            self.arrived(None)
        elif self._has_ended:
            self._network.close(end)
        else:
            self._end = end
            end.state = self
            self.arrived(b"")

    def arrived(self, data: bytes | None) -> None:
        if data is None:
            self.close()
        else:
            self._input += data
        if self.changed is not None:
            self.changed.set()

    def fileno(self) -> int:
        return self._descriptor

    def getsockopt(self, level: int, option: int) -> int:
        assert option == socket.SO_ERROR
        return errno.ECONNREFUSED if self._end is None else 0

    def setsockopt(self, level: int, option: int, value: bytes) -> None:
        """Drop the bytes that a network partition holds back, as a reset does."""
        assert option == socket.SO_LINGER
        self._scheduler.soon(self._drop_held)

    def _drop_held(self) -> None:
        if self._end is not None:
            self._end.held.clear()
            self._end.held_bytes = 0

    def getpeername(self) -> None:
        if self._end is None:
            raise OSError(errno.ENOTCONN, "not connected")

    def send(self, data: bytes | memoryview) -> int:
        if self._end is None or self._has_ended:
            raise OSError(errno.EPIPE, "broken pipe")
        self._scheduler.soon(self._network.send, self._end, bytes(data))
        return len(data)

    def recv(self, count: int) -> bytes:
        if not self._input and not self._has_ended:
            raise BlockingIOError(errno.EAGAIN, "no data")
        data = bytes(self._input[:count])
        del self._input[: len(data)]
        return data

    def close(self) -> None:
        self._has_ended = True
        self._scheduler.soon(self._close_end)

    def _close_end(self) -> None:
        if self._end is not None:
            self._network.close(self._end)


@attrs.define(eq=False, repr=False)
class _Poller:
    """`select.poll` in virtual time."""

    _scheduler: Scheduler
    _masks: dict[_Socket, int] = attrs.field(factory=dict)

    def register(self, sock: _Socket, mask: int) -> None:
        self._masks[sock] = mask

    def poll(self, timeout_ms: float) -> list[tuple[int, int]]:
        if timeout_ms:
            changed = SimEvent(self._scheduler)
            for sock in self._masks:
                sock.changed = changed
            if not self._ready():
                changed.wait(timeout_ms / 1000)
        return self._ready()

    def _ready(self) -> list[tuple[int, int]]:
        return [(sock.fileno(), sock.events & mask) for sock, mask in self._masks.items() if sock.events & mask]
