"""How the client's operations run without doing I/O.

What takes several round trips is a generator that yields steps. A driver performs each step, sends back its result, and
throws in any exception. There is one driver for threads, one for tasks and one in the simulator.
"""

from collections import OrderedDict
from collections.abc import Callable, Generator, Hashable, Sequence
from contextlib import AbstractContextManager
from contextvars import ContextVar
from random import Random
from typing import Any, Protocol, TypeVar

import attrs

from dynacache.client.calls import Call

T = TypeVar("T")


class Event(Protocol):
    """An event of the runtime's own kind."""

    def set(self) -> None:
        """Wake everything that sleeps on this event."""


@attrs.define
class Sleep:
    """Wait for some time, or until an event is set."""

    seconds: float
    event: Any = None


class CachedCall:
    """Marks the function of an `Invoke` as the call of a cached function, whose caller takes whatever it returns."""

    __slots__ = ()


@attrs.define
class Invoke:
    """Call a function, such as the application's loader. A task awaits the result if it is awaitable."""

    function: Callable[[], Any]
    key: bytes = b""
    """The key that it loads."""
    blocks: bool = False
    """It may block, so a task calls it in a thread."""


@attrs.define
class Shielded:
    """Run steps, which must have a time limit, to their end even if the task is cancelled."""

    steps: "Steps[Any]"


Step = Sequence[Call[Any]] | Sleep | Invoke | Shielded
"""Calls are run until each has a reply or an error."""
Steps = Generator[Step, Any, T]
NextPage = Callable[[], Steps[list[T] | None]]
"""Returns the steps that read the next page of a result, or None after the last."""
Exceptions = tuple[type[Exception], ...]


def perform(steps: Steps[T], take: Callable[[Step], Any]) -> T:
    """Run steps to their end with a function that blocks for each, and return their result.

    The steps also get an exception that a signal handler raises between two of them.
    """
    resume: Callable[[Any], Step] = steps.send
    outcome: Any = None
    while True:
        try:
            while True:
                resume, outcome = steps.send, take(resume(outcome))
        except BaseException as error:
            if steps.gi_suspended:  # type: ignore[attr-defined]
                resume, outcome = steps.throw, error
            elif isinstance(error, StopIteration):
                return error.value  # type: ignore[no-any-return]
            else:
                raise


def within(variable: ContextVar[tuple[Any, ...]], item: object, steps: Steps[T]) -> Steps[T]:
    """Run steps with one more item in a context variable."""
    outer = variable.get()
    inner = (*outer, item)
    variable.set(inner)
    try:
        return (yield from steps)
    finally:
        if variable.get() is inner:  # abandoned steps may be collected in any context
            variable.set(outer)


class Runtime:
    """What the caching patterns of one client share in one process."""

    in_task = False
    """Whether its steps are performed in tasks, which can await."""

    def __init__(self, lock: AbstractContextManager[Any], random: Random) -> None:
        self.lock = lock
        """Never held across a step."""
        self.random = random
        self.renewals: dict[bytes, Any] = {}
        """The leases of running loaders, by holder."""
        self.is_renewing = False
        self.pollers: dict[bytes, Event] = {}
        """The keys for which one caller polls the cluster on behalf of the others."""
        self.sending: set[object] = set()
        self.sending_limit = 256
        self.to_send: OrderedDict[object, Event] = OrderedDict()
        """The loads that have requests in flight, their limit, and those that wait for their turn."""
        self.refreshes = 0
        """Loaders that run in the background."""
        self.local_loads: dict[Any, Any] = {}
        """The running loads that callers share while the cache is unavailable."""
        self.logged_once: set[str] = set()
        """Warnings that are not repeated."""
        self.discarding: dict[str, set[int]] = {}
        """For each function, the database transactions that have discarded its results since one was stored."""
        self.queues: dict[Any, Any] = {}
        """The write-behind queues, by the backed cache that they belong to."""

    @property
    def closed(self) -> bool:
        """Whether the client has been closed."""
        raise NotImplementedError

    def now_s(self) -> float:
        """Return the monotonic time."""
        raise NotImplementedError

    def wall_ns(self) -> int:
        """Return the nanoseconds since 1970."""
        raise NotImplementedError

    def new_event(self) -> Event:
        """Return an event for `Sleep`."""
        raise NotImplementedError

    def start(self, steps: Steps[Any]) -> None:
        """Run steps in the background."""
        raise NotImplementedError

    def start_renewing(self, steps: Steps[None]) -> None:
        """Run steps in the background that call no code of the application, and end once ``closed`` is true."""
        self.start(steps)

    def start_writing(self, steps: Steps[None]) -> None:
        """Run steps in the background that must go on while the client shuts down."""
        self.start(steps)

    def is_loading(self, key: bytes) -> bool:
        """Return whether the caller is inside a loader of this key."""
        raise NotImplementedError

    def caller(self) -> Hashable:
        """Return what identifies the calling task or thread."""
        return None

    def protected(self, steps: Steps[T], loaders: Sequence[object], key: bytes, hidden: Exceptions = ()) -> Steps[T]:
        """Return the steps that run a loader, inside savepoints of the caller's database transactions.

        ``hidden`` are the exceptions that an old result will hide.
        """
        return steps

    def group(self, keys: list[bytes]) -> list[list[bytes]]:
        """Return the keys for which each node is the first to ask. It may leave keys out."""
        return []

    def add_queue(self, owner: object, queue: Any) -> Any:
        """Register a write-behind queue unless its owner has one, and return the one in use."""
        return self.queues.setdefault(owner, queue)

    def warn_once(self, text: str, advice: str) -> None:
        """Report a problem of the application, unless that has been done before."""

    def warn(self, text: str, error: BaseException, key: object = None) -> None:
        """Report an error that no caller sees. ``text`` is a constant, and ``key`` that of a row that is lost."""
        raise NotImplementedError
