"""What a client needs from its machine: clocks, randomness, sockets and threads.

``memory://`` clients and the simulator replace parts of it, and so run the ordinary client. Everything in
`dynacache.client.io` must therefore go through the host, or a simulated run would not repeat.
"""

import contextlib
import errno
import os
import random
import select
import socket
import threading
import time
from collections.abc import Callable, Iterator, Sequence
from contextvars import ContextVar
from functools import partial
from typing import Any, Final, Protocol, TypeVar

from dynacache.client.calls import Call
from dynacache.client.io.lookup import Lookup
from dynacache.client.io.memory import registry
from dynacache.client.io.memory.clock import real_s
from dynacache.client.io.pollers import new_poller
from dynacache.client.routing.router import Router
from dynacache.client.settings import Settings
from dynacache.client.shortcuts import Shortcuts
from dynacache.client.steps import Steps
from dynacache.common.parsing import Address

T = TypeVar("T")

LOADING: Final[ContextVar[tuple[bytes, ...]]] = ContextVar("dynacache.loading", default=())
"""The keys whose loaders the current thread or task is inside."""
_AT_FIRST_OWNER: Final[ContextVar[bool]] = ContextVar("dynacache.at_first_owner", default=False)
_ID_BYTES: Final = 16


class Event(Protocol):
    """The part of `threading.Event` that clients use."""

    def set(self) -> None: ...

    def is_set(self) -> bool: ...

    def wait(self, timeout: float | None = None) -> bool: ...


class Thread(Protocol):
    """The part of `threading.Thread` that clients use."""

    def join(self, timeout: float | None = None) -> None: ...


class Host:
    """This machine, or what stands for it."""

    wall: Callable[[], float] | None = None
    """Returns seconds that also pass while the machine is suspended. None if it never is."""

    def __init__(self, monotonic: Callable[[], float]) -> None:
        self.monotonic = monotonic
        """Returns seconds. It is not a method, which would cost each request a Python call."""
        self.new_id: Callable[[], bytes] = partial(self.random_bytes, _ID_BYTES)
        """Returns the id of a write, a lease or a lock's owner.

        Each is drawn afresh. Copies of a snapshot would share a prefix or a counter, and have no sign that they are
        copies. Nodes would then take their writes for retries.
        """
        self.loading = LOADING
        self.reads_at_first_owner = _AT_FIRST_OWNER

    def attach(self, router: Router, shortcuts: Shortcuts) -> None:
        """Called for each new client."""

    @contextlib.contextmanager
    def at_first_owner(self) -> Iterator[None]:
        """Read at the first owner within this block, because the caller stores the results or acts on them."""
        token = self.reads_at_first_owner.set(True)
        try:
            yield
        finally:
            self.reads_at_first_owner.reset(token)

    def needs_first_owner(self) -> bool:
        """Return whether the caller is inside `at_first_owner`, or a loader, whose result is kept for its whole TTL."""
        return self.reads_at_first_owner.get() or bool(self.loading.get())

    def wall_ns(self) -> int:
        """Return the nanoseconds since 1970."""
        return time.time_ns()

    def random_bytes(self, count: int) -> bytes:
        """Return unpredictable bytes."""
        return os.urandom(count)

    def new_random(self) -> random.Random:
        """Return an independent random number generator."""
        return random.Random(self.random_bytes(32))

    def lookup(self, address: Address, alias: Address | None = None) -> Lookup:
        """Begin to resolve an address, or its alias if it has one."""
        return Lookup(address, alias)

    def dial(self, family: int, address: Any) -> socket.socket:
        """Return a non-blocking socket that has begun to connect to a result of `lookup`. Raises OSError."""
        sock = socket.socket(family, socket.SOCK_STREAM)
        try:
            sock.setblocking(False)
            sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            if (code := sock.connect_ex(address)) not in (0, errno.EINPROGRESS, errno.EINTR):
                raise OSError(os.strerror(code))
        except BaseException:
            sock.close()
            raise
        return sock

    def new_poller(self) -> "select.poll":
        """Return an object that waits for sockets."""
        return new_poller()

    def sleep(self, seconds: float) -> None:
        """Block this thread."""
        time.sleep(seconds)

    def new_event(self) -> Event:
        """Return an event that threads can wait for."""
        return threading.Event()

    def start_thread(self, work: Callable[[], object], name: str) -> Thread:
        """Run a function in a daemon thread. Raises RuntimeError if none can be started."""
        thread = threading.Thread(target=work, name=name)
        with contextlib.suppress(RuntimeError):  # an isolated subinterpreter allows only threads that it waits for
            thread.daemon = True
        thread.start()
        return thread

    def for_task(self, run: Callable[[Sequence[Call[Any]]], None], steps: Steps[T]) -> Steps[T]:
        """Return the steps that a task performs for a synchronous client, whose calls ``run`` sends."""
        return steps


class MemoryHost(Host):
    """Leads every connection to an in-process node. Timeouts use real time even while a test freezes the clock."""

    def __init__(self, name: str) -> None:
        super().__init__(real_s)
        self._name = name

    def attach(self, router: Router, shortcuts: Shortcuts) -> None:
        """Start the node, and let its resets reach the client."""
        registry.attach(self._name, router, shortcuts)

    def lookup(self, address: Address, alias: Address | None = None) -> Lookup:
        """Resolve nothing."""
        return Lookup(address, found=[(socket.AF_UNIX, address)])

    def dial(self, family: int, address: Any) -> socket.socket:
        """Return one end of a socket pair."""
        return registry.connect(self._name)

    def sleep(self, seconds: float) -> None:
        """Block this thread, even while a test has replaced ``time.sleep``."""
        threading.Event().wait(seconds)


class _RealHost(Host):
    """Keeps no random state, because a snapshot of the process may be resumed many times."""

    def __init__(self) -> None:
        super().__init__(time.monotonic)
        self.new_id = partial(os.urandom, _ID_BYTES)
        self.wall = time.time

    def new_random(self) -> random.Random:
        return random.SystemRandom()


THIS_MACHINE: Host = _RealHost()


def host_of(settings: Settings) -> Host:
    """Return the host on which a client runs."""
    if settings.memory is not None:
        return MemoryHost(settings.memory)
    return settings.host or THIS_MACHINE
