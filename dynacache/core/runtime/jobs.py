"""Runs work that takes several turns, so that other requests are served in between.

A *job* is a generator. It does one slice of work, and then yields a `Pause`, an `Event` or an `Until`::

    def pack(listing):
        while not listing.pack():
            yield Pause(memory_bytes=listing.size_bytes)
        send(listing)

`Jobs` resumes it, reserves its working memory and enforces its deadline. However a job ends, its generator is closed,
so it can hold locks in ``with`` blocks. A paused job counts as a request in flight, and a stopping node waits for it.
"""

from collections.abc import Callable, Generator
from contextlib import closing, nullcontext
from typing import Any, Final, Generic, TypeVar

import attrs

from dynacache.core.events import ConnectionId
from dynacache.core.runtime.in_flight import InFlight, Pending
from dynacache.core.runtime.turn import NO_CLIENT, Turn
from dynacache.core.storage.memory.workspace import Reservation, Use, Workspace
from dynacache.errors import DynacacheError

T = TypeVar("T")

_PAUSE_MS: Final = 1
"""The time from the start of one slice to the start of the next."""


@attrs.frozen
class Deadline:
    """A monotonic time, and the error of a job that is still paused after it."""

    at_s: float
    error_type: type[DynacacheError]
    text: str


@attrs.frozen(kw_only=True)
class Pause:
    """Ends a slice. The job resumes in a later turn."""

    memory_bytes: int | None = None
    """All the working memory that the job needs now. It resumes once the node has made room for that."""
    is_urgent: bool = False
    """The job resumes even without that room, because it blocks reads."""
    deadline: Deadline | None = None


@attrs.define(eq=False)
class Event(Generic[T]):
    """A result that one job waits for."""

    value: T | None = None
    resume: Callable[[], None] | None = None

    def set(self, value: T) -> None:
        """Store the result, and resume the job in this turn."""
        self.value = value
        resume = self.resume
        self.resume = None
        if resume is not None:
            resume()

    def wait(self) -> "Job[T]":
        """Return the result once there is one."""
        while self.value is None:
            yield self
        return self.value


@attrs.frozen
class Until:
    """Waits for a condition, which is tested at the end of each turn, but not beyond a monotonic time."""

    is_met: Callable[[], bool]
    limit_s: float


Step = Pause | Event[Any] | Until
Job = Generator[Step, None, T]
"""A job, or a part of one that returns a ``T``."""


def run_at_once(job: Generator[object, None, T]) -> T:
    """Run all slices of a job that waits for nothing in this turn, and return its result."""
    try:
        while True:
            next(job)
    except StopIteration as stop:
        result: T = stop.value
        return result


@attrs.define(eq=False)
class Jobs:
    """The job runner of one node."""

    turn: Turn
    in_flight: InFlight
    workspace: Workspace
    waiting: Final[dict["Task", Until]] = attrs.field(factory=dict, init=False)

    def start(self, job: Job[None], *, use: Use | None = None) -> "Task":
        """Run a job's first slice now, and the others later. A job that needs working memory names its ``use``."""
        task = Task(self, self._run(job, use, NO_CLIENT))
        task.resume()
        return task

    def start_request(
        self, connection: ConnectionId, rid: int, job: Job[None], *, use: Use | None = None, **log_fields: object
    ) -> None:
        """Like `start`, for a job that answers a client's request. If the job raises, the client gets the error."""

        def fail(error: Exception) -> None:
            self.turn.fail_after(error, connection, rid, **log_fields)

        Task(self, self._run(job, use, connection), fail).resume()

    def resume_waiting(self) -> bool:
        """Resume the jobs whose `Until` has ended, and return whether there were any."""
        turn = self.turn
        has_resumed = False
        for task, until in list(self.waiting.items()):
            if turn.now_s >= until.limit_s or turn.attempt(until.is_met):
                self.waiting.pop(task, None)
                turn.attempt(task.resume)
                has_resumed = True
            else:
                turn.wake_by(until.limit_s)
        return has_resumed

    def _run(self, job: Job[None], use: Use | None, connection: ConnectionId) -> Job[None]:
        queued = nullcontext() if use is None else self.workspace.queued(use, connection)
        with queued as reservation, closing(job):
            for step in job:
                if isinstance(step, Pause):
                    yield from self._pause(step, reservation)
                else:
                    yield step

    def _pause(self, pause: Pause, reservation: Reservation | None) -> Job[None]:
        """Let one turn pass, or as many as it takes to get the memory."""
        if pause.memory_bytes is None:
            yield from self._next_turn(pause)
            return
        assert reservation is not None, "a job that needs memory names its use"
        reservation.reserve(pause.memory_bytes)  # the store shrinks during the pause
        yield from self._next_turn(pause)
        while not (pause.is_urgent or reservation.reserve(pause.memory_bytes)):
            yield from self._next_turn(pause)

    def _next_turn(self, pause: Pause) -> Job[None]:
        yield pause
        deadline = pause.deadline
        if deadline is not None and self.turn.now_s > deadline.at_s:
            raise deadline.error_type(deadline.text)


@attrs.define(eq=False)
class Task(Pending):
    """A job that has started."""

    jobs: Jobs
    steps: Job[None]
    fail: Callable[[Exception], None] | None = None
    """Answers the job's request with an error. Without a request, the error is raised."""

    def resume(self) -> None:
        """Run one slice, and schedule the next."""
        try:
            step = next(self.steps, None)
            if isinstance(step, Pause):
                self.jobs.in_flight.add(self, _PAUSE_MS)
            elif isinstance(step, Until):
                self.jobs.waiting[self] = step
            elif step is not None:
                step.resume = self.resume
        except Exception as error:
            self.steps.close()
            if self.fail is None:
                raise
            self.fail(error)

    overdue = resume

    def cancel(self) -> None:
        """End the job where it waits, unless it has finished."""
        self.jobs.waiting.pop(self, None)
        self.steps.close()
