"""Threads and events in virtual time, for the ordinary client.

Only one thread runs at any moment. The test's thread waits by running the event heap. A background thread waits by
handing control back, until an entry of the heap resumes it. The order of all steps thus depends only on the seed.

That ends when a second thread of the application makes calls, or an event loop does. A `Pacer` then runs the heap.
"""

import math
import threading
from collections import deque
from collections.abc import Callable, Iterator
from contextlib import contextmanager, nullcontext
from functools import partial
from typing import Final

import attrs

from ..world.heap import Heap
from .pacer import Pacer

_SLICE_S: Final = 0.05
"""A thread that runs the heap lets others in after this much virtual time."""
_LEAST_WAIT_S: Final = 1e-6
"""A shorter wait could be lost to rounding, and a loop that waits for a deadline would never end."""


class _Stopped(BaseException):
    """Ends a background thread when its cluster is closed."""


@attrs.define(eq=False, repr=False)
class Scheduler:
    """The threads of all clients of one cluster."""

    heap: Heap
    run_heap: Callable[[float], None]
    """Runs the heap until a given time, or until it is halted."""
    threads: list["SimThread"] = attrs.field(factory=list)
    is_stopping: bool = False
    pacer: Pacer = attrs.field(default=attrs.Factory(lambda self: Pacer(self._step), takes_self=True))
    _local: threading.local = attrs.field(factory=threading.local)
    _lock: threading.RLock = attrs.field(factory=threading.RLock)
    """Held by the application's thread that runs or changes the world. Background threads run under its hold."""
    _posted: deque[Callable[[], object]] = attrs.field(factory=deque)
    _first_caller: threading.Thread | None = None

    @property
    def current(self) -> "SimThread | None":
        """The calling background thread; None for a thread of the test or the application."""
        return getattr(self._local, "thread", None)

    @contextmanager
    def exclusive(self) -> Iterator[None]:
        """Keep other threads out of the world during a block."""
        with self._lock if self.current is None else nullcontext():
            self._run_posted()
            yield

    def soon(self, function: Callable[..., object], *arguments: object) -> None:
        """Change the world now, or else after the step that another thread is running.

        This never waits, because the caller may hold a lock of its client that a background thread needs.
        """
        self._posted.append(partial(function, *arguments))
        if self.current is not None:
            self._run_posted()
        elif self._lock.acquire(blocking=False):
            try:
                self._run_posted()
            finally:
                self._lock.release()

    def start(self, work: Callable[[], object]) -> "SimThread":
        """Return a thread that begins when virtual time next runs."""
        thread = SimThread(self, work)
        self.threads.append(thread)
        self.wake(thread)
        return thread

    def sleep(self, seconds: float) -> None:
        """Block the calling thread."""
        SimEvent(self).wait(seconds)

    def wake(self, thread: "SimThread | None") -> None:
        """Make a waiting thread check its condition."""
        if thread is not None:
            self.soon(self.heap.after, 0.0, thread.resume)
        elif not self.pacer.is_running:
            self.heap.halted = True

    def block(self, is_done: Callable[[], bool], until_s: float) -> None:
        """Wait for a condition, at most until a given time. What makes it true must call `wake`."""
        thread = self.current
        if thread is None:
            self._note_caller()
        elif until_s < math.inf:
            self.heap.at(until_s, thread.resume)
        while not is_done() and self.heap.now_s < until_s:
            if thread is not None:
                thread.suspend()
            elif self.pacer.is_running:
                self.pacer.wait()
            else:
                self._step(_SLICE_S, until_s)

    def jump(self, until_s: float) -> None:
        """Run to a given time as fast as possible, even if virtual time follows real time."""
        self.pacer.check()
        if self.current is not None:
            self.block(lambda: False, until_s)
        while self.heap.now_s < until_s:
            self._step(_SLICE_S, until_s)

    def stop(self) -> None:
        """End every background thread."""
        self.pacer.stop()
        self.is_stopping = True
        with self.exclusive():
            while self.threads:
                self.threads[0].resume()
        self.pacer.check()

    def _note_caller(self) -> None:
        caller = threading.current_thread()
        self._first_caller = self._first_caller or caller
        if caller is not self._first_caller:
            self.pacer.start()

    def _step(self, seconds: float, until_s: float = math.inf) -> None:
        with self.exclusive():
            self.run_heap(min(self.heap.now_s + seconds, until_s))

    def _run_posted(self) -> None:
        while self._posted:
            self._posted.popleft()()


@attrs.define(eq=False, repr=False)
class SimEvent:
    """`threading.Event` in virtual time."""

    _scheduler: Scheduler
    _is_set: bool = False
    _waiting: list["SimThread | None"] = attrs.field(factory=list)

    def is_set(self) -> bool:
        """Return whether the event has been set."""
        return self._is_set

    def set(self) -> None:
        """Wake the waiting threads."""
        self._is_set = True
        for thread in list(self._waiting):
            self._scheduler.wake(thread)

    def wait(self, timeout: float | None = None) -> bool:
        """Return True once the event is set, or False after ``timeout`` virtual seconds."""
        scheduler = self._scheduler
        thread = scheduler.current
        wait_s = math.inf if timeout is None else max(timeout, _LEAST_WAIT_S)
        self._waiting.append(thread)
        try:
            scheduler.block(self.is_set, scheduler.heap.now_s + wait_s)
        finally:
            self._waiting.remove(thread)
        return self._is_set


class SimThread:
    """A real thread that runs only during `resume`."""

    def __init__(self, scheduler: Scheduler, work: Callable[[], object]) -> None:
        self.finished = SimEvent(scheduler)
        self._scheduler = scheduler
        self._thread = threading.Thread(target=self._run, args=(work,), name="simulated client", daemon=True)
        self._resumed = threading.Semaphore(0)
        self._suspended = threading.Semaphore(0)
        self._error: BaseException | None = None

    def resume(self) -> None:
        """Run the thread until it waits or ends. An exception that ends it is raised here."""
        if self.finished.is_set():
            return
        if self._thread.ident is None:
            self._thread.start()
        else:
            self._resumed.release()
        self._suspended.acquire()
        if self._error is not None:
            raise self._error

    def suspend(self) -> None:
        """Called by the thread itself: wait for the next `resume`."""
        if not self._scheduler.is_stopping:
            self._suspended.release()
            self._resumed.acquire()
        if self._scheduler.is_stopping:
            raise _Stopped

    def join(self, timeout: float | None = None) -> None:
        """Wait in virtual time for the thread to end."""
        self.finished.wait(timeout)

    def _run(self, work: Callable[[], object]) -> None:
        self._scheduler._local.thread = self
        try:
            if not self._scheduler.is_stopping:
                work()
        except _Stopped:
            pass
        except BaseException as error:
            self._error = error
        self._scheduler.threads.remove(self)
        self.finished.set()
        self._suspended.release()
