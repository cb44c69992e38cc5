"""Shields and timeouts that also hold under asyncio's own cancellation.

``Task.cancel``, which ``asyncio.timeout``, ``wait_for`` and ``TaskGroup`` use, ignores a shielded cancel scope. It is
also delivered only once, so a cancel scope that expires in the same pass of the loop swallows it.
"""

import asyncio
import contextlib
from collections.abc import Awaitable, Callable, Iterator
from typing import TypeVar

import anyio

from dynacache.client.io.asynchronous.loops import in_trio_run

T = TypeVar("T")


async def uninterrupted(work: Callable[[], Awaitable[T]]) -> T:
    """Run ``work``, which must have a time limit, to its end. A cancellation is raised after that, over any error."""
    with anyio.CancelScope(shield=True):
        if in_trio_run():
            return await work()
        task, cancellation = asyncio.ensure_future(work()), None
        while not task.done():
            try:
                await asyncio.wait([task])
            except asyncio.CancelledError as error:
                cancellation = error
    if cancellation is not None:
        raise cancellation from (None if task.cancelled() else task.exception())
    return task.result()


@contextlib.contextmanager
def move_on_after(seconds: float) -> Iterator[None]:
    """Leave the block after some time. Use it instead of anyio's wherever the task is the application's."""
    task = None if in_trio_run() else asyncio.current_task()
    requested = task.cancelling() if task else 0
    with anyio.move_on_after(seconds) as scope:
        yield
    if scope.cancelled_caught and task and task.cancelling() > requested:
        raise asyncio.CancelledError
