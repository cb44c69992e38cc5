"""Ages a cache with bulk calls, and then sends it single requests on a fixed schedule."""

import asyncio
import collections
import time
from collections.abc import Sequence
from typing import Any, Final

import attrs

from dynacache.cli.bench.aged.traffic import Kind, Request, Traffic
from dynacache.cli.harness.histogram import Histogram

_BULK_CALLERS: Final = 3
_WAITING_LIMIT: Final = 5_000


@attrs.define
class Tally:
    """The outcomes of scheduled requests."""

    hits: int = 0
    latencies: Histogram = attrs.Factory(Histogram)
    """Of the gets, from when each was due."""
    errors: collections.Counter[str] = attrs.Factory(collections.Counter)


async def age(cache: Any, traffic: Traffic, requests: int, batch_size: int) -> None:
    """Apply requests as fast as the cache takes them."""
    batches = (traffic.draw(batch_size) for _ in range(0, requests, batch_size))

    async def call() -> None:
        for batch in batches:
            await _apply_batch(cache, batch)

    await asyncio.gather(*(call() for _ in range(_BULK_CALLERS)))


async def _apply_batch(cache: Any, batch: Sequence[Request]) -> None:
    found = await cache.get_many([request.key for request in batch if request.kind is Kind.GET])
    values_by_ttl: dict[int, dict[str, bytes]] = collections.defaultdict(dict)
    for request in batch:
        if request.kind is Kind.DELETE:
            await cache.delete(request.key)
        elif request.kind is Kind.SET or request.key not in found:
            values_by_ttl[request.ttl_s][request.key] = bytes(request.value_bytes)
    for ttl_s, values in values_by_ttl.items():
        await cache.set_many(values, ttl=ttl_s)


async def offer(cache: Any, traffic: Traffic, requests: int, rate: float) -> Tally:
    """Start each request when it is due, whether or not the earlier ones have finished."""
    tally = Tally()
    waiting: set[asyncio.Task[None]] = set()
    began_s = time.monotonic()
    for number in range(requests):
        (request,) = traffic.draw(1)
        due_s = began_s + number / rate
        if (early_s := due_s - time.monotonic()) > 0:
            await asyncio.sleep(early_s)
        if len(waiting) >= _WAITING_LIMIT:
            tally.errors[f"not sent, because {_WAITING_LIMIT:,} requests were waiting"] += 1
            continue
        task = asyncio.create_task(_send(cache, request, due_s, tally))
        waiting.add(task)
        task.add_done_callback(waiting.discard)
    await asyncio.gather(*waiting)
    return tally


async def _send(cache: Any, request: Request, due_s: float, tally: Tally) -> None:
    try:
        if request.kind is Kind.DELETE:
            await cache.delete(request.key)
            return
        if request.kind is Kind.GET:
            value = await cache.get(request.key)
            tally.latencies.record(time.monotonic() - due_s)
            if value is not None:
                tally.hits += 1
                return
        await cache.set(request.key, bytes(request.value_bytes), ttl=request.ttl_s)
    except Exception as error:  # The two clients' errors have no other common base.
        tally.errors[type(error).__name__] += 1
