"""How a caching pattern runs without doing I/O.

A pattern is a generator that yields steps. The synchronous client, the asynchronous client and the simulator each have
a `Runtime` that performs them, sends back the result of an `Invoke`, and throws in any exception.
"""

from collections import OrderedDict
from collections.abc import Callable, Generator, Sequence
from contextlib import AbstractContextManager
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


@attrs.define
class Invoke:
    """Call the application's code. An asynchronous runtime awaits the result if it is awaitable."""

    function: Callable[[], Any]
    key: bytes = b""
    """The key that it loads."""
    blocks: bool = False
    """It may block, so an asynchronous runtime calls it in a thread."""


Step = Sequence[Call[Any]] | Sleep | Invoke
"""Calls are run until each has a reply or an error."""
Steps = Generator[Step, Any, T]


def perform(steps: Steps[T], take: Callable[[Step], Any]) -> T:
    """Run steps to their end with a function that blocks for each, and return their result."""
    resume: Callable[[Any], Step] = steps.send
    outcome: Any = None
    while True:
        try:
            step = resume(outcome)
        except StopIteration as ended:
            result: T = ended.value
            return result
        try:
            resume, outcome = steps.send, take(step)
        except BaseException as error:
            resume, outcome = steps.throw, error


class Runtime:
    """What the patterns of one client share in one process."""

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
        self.is_down = False
        """A request went unanswered, and no node has answered a ping since."""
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

    def start_writing(self, steps: Steps[None]) -> None:
        """Run steps in the background that must go on while the client shuts down."""
        self.start(steps)

    def is_loading(self, key: bytes) -> bool:
        """Return whether the caller is inside a loader of this key."""
        raise NotImplementedError

    def add_queue(self, owner: object, queue: Any) -> Any:
        """Register a write-behind queue unless its owner has one, and return the one in use."""
        return self.queues.setdefault(owner, queue)

    def warn(self, text: str, error: BaseException, key: object = None) -> None:
        """Report an error that no caller sees. ``text`` is a constant, and ``key`` that of a row that is lost."""
        raise NotImplementedError
