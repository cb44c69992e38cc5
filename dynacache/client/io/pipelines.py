"""Pipelines: operations that are queued first and then sent together.

See `dynacache.client.ordering` for their order.
"""

import functools
from collections.abc import Awaitable, Callable, Sequence
from types import TracebackType
from typing import Any, Concatenate, Final, ParamSpec

import attrs

from dynacache.client.calls import Call
from dynacache.client.handles.base import Noted, Steps
from dynacache.client.handles.typed import Typed
from dynacache.client.requests import Requests
from dynacache.entropy import wall_ms_now
from dynacache.errors import DynacacheError, InvalidRequest

PIPELINE_LIMIT: Final = 65_536
"""The most operations in one pipeline."""

P = ParamSpec("P")


def _noted(build: Callable[Concatenate[Requests, P], Call[Any]]) -> Callable[Concatenate["_Collector", P], int]:
    """Make a pipeline method that queues a call and returns its position."""

    def operation(self: "_Collector", /, *args: P.args, **kwargs: P.kwargs) -> int:
        return self.carry(build(self.requests, *args, **kwargs))

    functools.update_wrapper(operation, build)
    return operation


@attrs.define(eq=False)
class _Collector(Typed[Noted]):
    """The queued operations."""

    requests: Requests = attrs.field(repr=False)
    _calls: list[Call[Any]] = attrs.field(factory=list, init=False)
    results: list[Any] = attrs.field(factory=list, init=False)
    """A result or a DynacacheError for each operation, once it has run."""

    def __len__(self) -> int:
        return len(self._calls)

    def carry(self, call: Call[Any]) -> int:
        """Queue a call and return the position of its result."""
        if len(self._calls) >= PIPELINE_LIMIT:
            raise InvalidRequest(f"a pipeline can hold at most {PIPELINE_LIMIT} operations")
        self._calls.append(call)
        return len(self._calls) - 1

    def carry_steps(self, steps: Steps[Any]) -> int:
        """Refuse an operation that needs several round trips."""
        raise InvalidRequest("an operation on several keys cannot be used in a pipeline")

    def _take(self) -> list[Call[Any]]:
        calls, self._calls = self._calls, []
        return calls

    def _finish(self, calls: Sequence[Call[Any]]) -> list[Any]:
        wall_ms = wall_ms_now()
        self.results = [_result_or_error(call, wall_ms) for call in calls]
        return self.results

    get = _noted(Requests.get)
    fetch = _noted(Requests.fetch)
    entry = _noted(Requests.entry)
    exists = _noted(Requests.exists)
    ttl = _noted(Requests.ttl)
    set = _noted(Requests.set)
    add = _noted(Requests.add)
    replace = _noted(Requests.replace)
    compare_and_set = _noted(Requests.compare_and_set)
    publish = _noted(Requests.publish)
    get_and_set = _noted(Requests.get_and_set)
    delete = _noted(Requests.delete)
    get_and_delete = _noted(Requests.get_and_delete)
    touch = _noted(Requests.touch)
    persist = _noted(Requests.persist)
    increment = _noted(Requests.increment)
    append = _noted(Requests.append)
    length = _noted(Requests.length)
    range = _noted(Requests.range)
    invalidate = _noted(Requests.invalidate)
    invalidate_version = _noted(Requests.invalidate_version)
    invalidate_tag = _noted(Requests.invalidate_tag)
    invalidate_pattern = _noted(Requests.invalidate_pattern)
    flush = _noted(Requests.flush)


def _result_or_error(call: Call[Any], wall_ms: int) -> Any:
    try:
        return call.result(wall_ms)
    except DynacacheError as error:
        return error


@attrs.define(eq=False)
class Pipeline(_Collector):
    """Operations sent together, from `Client.pipeline`.

    Each operation returns its position in ``results``, which will hold its result or its `DynacacheError`; these errors
    are not raised. The pipeline runs when the ``with`` block exits, unless it exits with an exception.

    Operations on one key run in the order given, even across retries, and invalidations are ordered with all
    operations. There is no order between different keys, and a pipeline is not a transaction. It holds at most 65,536
    operations.
    """

    _run: Callable[[Sequence[Call[Any]]], None] = attrs.field(repr=False)

    def run(self) -> list[Any]:
        """Send the queued operations and return their results. The pipeline can then be reused."""
        calls = self._take()
        self._run(calls)
        return self._finish(calls)

    def __enter__(self) -> "Pipeline":
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, traceback: TracebackType | None
    ) -> None:
        if kind is None and self._calls:
            self.run()


@attrs.define(eq=False)
class AsyncPipeline(_Collector):
    """Operations sent together, from `AsyncClient.pipeline`.

    Like `Pipeline`, with ``async with``; they are not awaited.
    """

    _run: Callable[[Sequence[Call[Any]]], Awaitable[None]] = attrs.field(repr=False)

    async def run(self) -> list[Any]:
        """Send the queued operations and return their results. The pipeline can then be reused."""
        calls = self._take()
        await self._run(calls)
        return self._finish(calls)

    async def __aenter__(self) -> "AsyncPipeline":
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, traceback: TracebackType | None
    ) -> None:
        if kind is None and self._calls:
            await self.run()
