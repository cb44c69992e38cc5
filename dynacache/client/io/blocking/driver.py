"""Performs steps in a thread."""

import contextlib
import inspect
import threading
import time
from collections.abc import Callable, Sequence
from functools import partial
from typing import Any, TypeVar

from dynacache.client.bindings import Function
from dynacache.client.calls import Call
from dynacache.client.io.patterns.runtime import LOADING
from dynacache.client.steps import Invoke, Shielded, Sleep, Step, Steps, perform
from dynacache.errors import InvalidRequest

T = TypeVar("T")

Run = Callable[[Sequence[Call[Any]]], None]


def perform_here(run: Run, steps: Steps[T]) -> T:
    """Run steps to their end, and return their result."""
    return perform(steps, partial(_take_step, run))


def blocking(build: Function) -> Function:
    """Make a method from a definition by steps. Its object runs calls with ``_run``."""

    def method(self: Any, /, *args: Any, **kwargs: Any) -> Any:
        return perform_here(self._run, build(self, *args, **kwargs))

    return method


def _take_step(run: Run, step: Step) -> Any:
    if isinstance(step, Invoke):
        return _invoke(step)
    if isinstance(step, Sleep):
        return (time.sleep if step.event is None else step.event.wait)(step.seconds)
    return perform_here(run, step.steps) if isinstance(step, Shielded) else run(step)


def _invoke(step: Invoke) -> Any:
    token = LOADING.set((*LOADING.get(), step.key))
    try:
        result = step.function()
    finally:
        LOADING.reset(token)
    if inspect.iscoroutine(result):
        result.close()
        raise InvalidRequest("an async function needs the asynchronous client, from dynacache.connect")
    return result


class _Stopped(BaseException):
    """What cancellation is to a task."""


class Worker:
    """Runs steps in a daemon thread until they end or are stopped."""

    def __init__(self, run: Run, steps: Steps[None], name: str) -> None:
        self._run, self._stopping = run, threading.Event()
        self.thread = threading.Thread(target=self._work, args=(steps,), name=name, daemon=True)
        self.thread.start()

    def stop(self) -> None:
        """End a sleep at once, and from now on raise an exception after every step. Does not wait."""
        self._stopping.set()

    def _work(self, steps: Steps[None]) -> None:
        with contextlib.suppress(_Stopped):
            perform(steps, self._take)

    def _take(self, step: Step) -> Any:
        if isinstance(step, Sleep):
            step = Sleep(min(step.seconds, threading.TIMEOUT_MAX), self._stopping)
        outcome = _take_step(self._run, step)
        if self._stopping.is_set():
            raise _Stopped
        return outcome
