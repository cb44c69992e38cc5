"""The load of one round. Calls start on a schedule, as a web server's do, however slow the earlier ones are."""

import asyncio
import logging
import time
from collections.abc import Callable
from typing import Final

import attrs

from dynacache.bench.overload.figures import Call, Spike
from dynacache.bench.overload.senders import Sender, Target, Workload
from dynacache.bench.running import run_isolated
from dynacache.harness.processes import StartFailed

PEAK_LOAD: Final = 3.0
_USUAL_LOAD: Final = 0.5
_READS_PER_S: Final = 100
_STEP_S: Final = 0.005
_CATCH_UP_S: Final = 0.25
"""A generator that is later than this leaves calls out, which lowers the offered load that is reported."""

# The other phases, as shares of the spike's duration.
_WARM_UP: Final = 0.2
_CAPACITY: Final = 0.4
_BEFORE: Final = 0.1
AFTER: Final = 1.4


@attrs.frozen
class Round:
    """Finds the capacity with ``callers`` concurrent writes, and then exceeds it for ``seconds``."""

    target: Target
    workload: Workload
    callers: int
    seconds: float

    def run(self) -> tuple[Spike, list[Call]]:
        """Return the writes and the reads. The writer has its own process, so that its event loop delays no read."""
        try:
            return asyncio.run(self._read_beside_writer())
        except* OSError as errors:
            raise StartFailed(f"the reader lost its connection: {errors.exceptions[0]!r}") from errors

    async def _read_beside_writer(self) -> tuple[Spike, list[Call]]:
        async with self.target.open(attrs.evolve(self.workload, is_read=True)) as reader:
            writer = asyncio.create_task(asyncio.to_thread(run_isolated, _run_writer, self, gc=False))
            await _offer(reader, _READS_PER_S, writer.done)
        return writer.result(), reader.calls

    async def write(self) -> Spike:
        """Go through the phases. Raises StartFailed if there is no capacity."""
        capacity = await self._find_capacity()
        async with self.target.open(self.workload) as writer:
            began_s = await _offer_for(writer, _USUAL_LOAD * capacity, _BEFORE * self.seconds)
            ended_s = await _offer_for(writer, PEAK_LOAD * capacity, self.seconds)
            watched_until_s = await _offer_for(writer, _USUAL_LOAD * capacity, AFTER * self.seconds)
        return Spike(capacity, began_s, ended_s, watched_until_s, writer.calls)

    async def _find_capacity(self) -> float:
        async with self.target.open(self.workload) as writer:
            writer.on_end = writer.start
            for _ in range(self.callers):
                writer.start()
            await asyncio.sleep(_WARM_UP * self.seconds)
            writer.calls.clear()
            began_s = time.monotonic()
            await asyncio.sleep(_CAPACITY * self.seconds)
            while len(writer.calls) < self.callers:  # noqa: ASYNC110 - only a very short round waits here
                await asyncio.sleep(_STEP_S)
            capacity = sum(call.succeeded for call in writer.calls) / (time.monotonic() - began_s)
            writer.on_end = None
        if not capacity:
            raise StartFailed("no write succeeded before the spike")
        return capacity


def _run_writer(plan: Round) -> Spike:
    logging.disable()
    try:
        return asyncio.run(plan.write())
    except* OSError as errors:
        raise StartFailed(f"the writer lost its connection: {errors.exceptions[0]!r}") from None


async def _offer_for(sender: Sender, calls_per_s: float, seconds: float) -> float:
    """Return the time at which the phase really ended."""
    end_s = time.monotonic() + seconds
    await _offer(sender, calls_per_s, lambda: time.monotonic() >= end_s)
    return time.monotonic()


async def _offer(sender: Sender, calls_per_s: float, is_done: Callable[[], bool]) -> None:
    owed = 0.0
    last_s = time.monotonic()
    while not is_done():
        await asyncio.sleep(_STEP_S)
        now_s = time.monotonic()
        owed += calls_per_s * min(now_s - last_s, _CATCH_UP_S)
        last_s = now_s
        for _ in range(int(owed)):
            sender.start()
        owed %= 1
