"""Atomic batches: writes that are queued first and then applied together or not at all."""

import functools
from collections.abc import Awaitable, Callable
from types import TracebackType
from typing import Any, Concatenate, ParamSpec

import attrs

from dynacache.client.batches import batch_call
from dynacache.client.calls import Call
from dynacache.client.options import Duration
from dynacache.client.requests import LevelName, Requests
from dynacache.entropy import wall_ms_now
from dynacache.errors import InvalidRequest

P = ParamSpec("P")


def _noted(build: Callable[Concatenate[Requests, P], Call[Any]]) -> Callable[Concatenate["_Gathering", P], int]:
    """Make a batch method that queues a call and returns its position."""

    def operation(self: "_Gathering", /, *args: P.args, **kwargs: P.kwargs) -> int:
        for name in ("level", "timeout"):
            if kwargs.get(name) is not None:
                raise InvalidRequest(f"{name}: applies to the whole batch; use atomic({name}=...)")
        self._calls.append(build(self._requests, *args, **kwargs))
        return len(self._calls) - 1

    functools.update_wrapper(operation, build)
    return operation


@attrs.define(eq=False)
class _Gathering:
    """The queued writes."""

    _requests: Requests = attrs.field(repr=False)
    _level: LevelName | None = None
    _timeout: Duration | None = None
    _calls: list[Call[Any]] = attrs.field(factory=list, init=False, repr=False)
    results: list[Any] = attrs.field(factory=list, init=False)
    """The result of each operation, once the batch has run."""

    def __len__(self) -> int:
        return len(self._calls)

    def _take(self) -> Call[list[Any]]:
        calls, self._calls, self.results = self._calls, [], []
        return batch_call(self._requests.options, calls, self._level, self._timeout)

    set = _noted(Requests.set)
    add = _noted(Requests.add)
    replace = _noted(Requests.replace)
    compare_and_set = _noted(Requests.compare_and_set)
    get_and_set = _noted(Requests.get_and_set)
    delete = _noted(Requests.delete)
    get_and_delete = _noted(Requests.get_and_delete)
    touch = _noted(Requests.touch)
    persist = _noted(Requests.persist)
    increment = _noted(Requests.increment)
    append = _noted(Requests.append)


@attrs.define(eq=False)
class Batch(_Gathering):
    """An atomic batch of writes, from `Client.atomic`.

    Each operation returns its position in ``results``. The batch is applied when the ``with`` block exits, unless it
    exits with an exception. If the batch fails, one error is raised for all of it.
    """

    _run: Callable[[tuple[Call[Any]]], None] = attrs.field(repr=False, kw_only=True)

    def run(self) -> list[Any]:
        """Apply the queued writes, all or none, and return their results."""
        if self._calls:
            call = self._take()
            self._run((call,))
            self.results = call.result(wall_ms_now())
        return self.results

    def __enter__(self) -> "Batch":
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, traceback: TracebackType | None
    ) -> None:
        if kind is None:
            self.run()


@attrs.define(eq=False)
class AsyncBatch(_Gathering):
    """An atomic batch of writes, from `AsyncClient.atomic`.

    Like `Batch`, with ``async with``; operations are not awaited.
    """

    _run: Callable[[tuple[Call[Any]]], Awaitable[None]] = attrs.field(repr=False, kw_only=True)

    async def run(self) -> list[Any]:
        """Apply the queued writes, all or none, and return their results."""
        if self._calls:
            call = self._take()
            await self._run((call,))
            self.results = call.result(wall_ms_now())
        return self.results

    async def __aenter__(self) -> "AsyncBatch":
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, traceback: TracebackType | None
    ) -> None:
        if kind is None:
            await self.run()
