"""The application in one zone. Each runs in a process of its own, and makes one call at a time."""

import contextlib
import itertools
import random
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from functools import partial
from typing import Any, NamedTuple

from docs.measure.zones.network import ZONES
from docs.measure.zones.servers import Cluster, RedisGroup
from dynacache.cli.harness.network_lab import enter

VALUE = random.Random(1).randbytes(1000)
_KEYS = [f"key:{number}" for number in range(1000)]
_TTL_S = 900
_CYCLE = 11
"""Ten gets and a set."""


class Cache(NamedTuple):
    """The calls of one system."""

    get: Callable[[str], Any]
    get_many: Callable[[Sequence[str]], Sequence[Any]]
    """Returns the values."""
    set: Callable[[str], object]


Opener = Callable[[str, contextlib.ExitStack], Cache]
"""Connects from a zone, until the stack is closed."""


def open_cluster(cluster: Cluster, zone: str, stack: contextlib.ExitStack) -> Cache:
    """Use the default levels."""
    client = stack.enter_context(cluster.connect(zone))
    return Cache(client.get, lambda keys: list(client.get_many(keys).values()), partial(_set, client))


def _set(client: Any, key: str) -> None:
    client.set(key, VALUE, ttl=_TTL_S)


def open_redis(servers: RedisGroup, zone: str, stack: contextlib.ExitStack, *, reads_locally: bool) -> Cache:
    """Write to the primary, and wait for a second copy as dynacache does."""
    primary = stack.enter_context(servers.connect())
    reader = stack.enter_context(servers.connect(zone if reads_locally else ZONES[0]))

    def set_and_wait(key: str) -> None:
        primary.pipeline(transaction=False).set(key, VALUE, ex=_TTL_S).wait(1, 1000).execute()

    return Cache(reader.get, reader.mget, set_and_wait)


@contextlib.contextmanager
def caller(namespace: str, zone: str, openers: Mapping[str, Opener]) -> Iterator[Callable[..., Any]]:
    """Connect to each system, and yield a function that runs a load on one of them."""
    enter(namespace)
    with contextlib.ExitStack() as stack:
        caches = {system: opener(zone, stack) for system, opener in openers.items()}
        yield lambda system, load, *arguments: load(caches[system], *arguments)


def write_share(cache: Cache, zone: str) -> None:
    """Write this zone's third of the keys."""
    for key in _KEYS[ZONES.index(zone) :: len(ZONES)]:
        cache.set(key)


def _key(number: int) -> str:
    return _KEYS[number % len(_KEYS)]


def _hit(cache: Cache, number: int) -> None:
    if cache.get(_key(number)) != VALUE:
        raise ValueError(f"{_key(number)} has lost its value")


def _miss(cache: Cache, number: int) -> None:
    if cache.get(f"absent:{number}") is not None:
        raise ValueError(f"absent:{number} has a value")


def _hit_ten(cache: Cache, number: int) -> None:
    first = 10 * number % len(_KEYS)
    if cache.get_many(_KEYS[first : first + 10]) != [VALUE] * 10:
        raise ValueError(f"one of ten keys from {_key(first)} has lost its value")


def _overwrite(cache: Cache, number: int) -> None:
    cache.set(_key(number))


def _mix(cache: Cache, number: int) -> None:
    call = _hit if number % _CYCLE else _overwrite
    call(cache, number)


GET = "get"
MISS = "get, miss"
SET = "set"
MIX = "ten gets to a set"
CALLS = {GET: _hit, MISS: _miss, "get_many of 10": _hit_ten, SET: _overwrite, MIX: _mix}
_call_numbers = itertools.count()
"""Continues from round to round, so that the rounds use different keys."""


def repeat_call(cache: Cache, name: str, seconds: float) -> tuple[int, float]:
    """Repeat one of `CALLS` in whole cycles. Return the number of calls, and the seconds that they took."""
    call = CALLS[name]
    count = 0
    began_s = time.perf_counter()
    while time.perf_counter() - began_s < seconds or not count:
        for number in itertools.islice(_call_numbers, _CYCLE):
            call(cache, number)
        count += _CYCLE
    return count, time.perf_counter() - began_s


def time_hits(cache: Cache, zone: str, rate: float, seconds: float) -> list[float]:
    """Make ten gets to each set of a new key, at random times, and return the milliseconds of every hit.

    A key that was evicted is written again.
    """
    draws = random.Random(zone)
    hits_ms = []
    due_s = time.perf_counter()
    for number in itertools.islice(_call_numbers, round(rate * seconds)):
        due_s += draws.expovariate(rate)
        time.sleep(max(0.0, due_s - time.perf_counter()))
        if not number % _CYCLE:
            cache.set(f"new:{zone}:{number}")
            continue
        key = draws.choice(_KEYS)
        began_s = time.perf_counter()
        if cache.get(key) is None:
            cache.set(key)
        else:
            hits_ms.append(1000 * (time.perf_counter() - began_s))
    return hits_ms
