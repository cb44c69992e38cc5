"""The rows of `dynacache bench --application` in which Redis is used through a library, which waits for no replica.

Each function here stores what its rows read, and returns their calls. It takes the arguments of its system's client.
"""

import contextlib
import importlib
from collections.abc import Callable, Mapping
from functools import partial
from typing import Any, Final, NamedTuple

from dynacache.cli.bench.application_calls import TTL_S, CallsByName, Data, mostly_hits
from dynacache.client.io.blocking.client import Client

CACHED_LOCKED: Final = "cached function, 90% hits, against dogpile.cache"
DJANGO_GET: Final = "Django get"
DJANGO_SET: Final = "Django set"
DJANGO_MIX: Final = "Django get_or_set, 90% hits"

Prepare = Callable[[Mapping[str, Any], Data, contextlib.ExitStack], CallsByName]


class Library(NamedTuple):
    """A comparison that needs a package of the ``bench`` extra."""

    package: str
    title: str
    rows: tuple[str, ...]
    ours: Prepare
    theirs: Prepare


def _our_cached(arguments: Mapping[str, Any], data: Data, stack: contextlib.ExitStack) -> CallsByName:
    cache = stack.enter_context(Client(**arguments))
    return _cached_calls(cache.cached(ttl=TTL_S, ignore="data"), data)


def _dogpile_cached(arguments: Mapping[str, Any], data: Data, stack: contextlib.ExitStack) -> CallsByName:
    settings = {**arguments, "redis_expiration_time": 2 * TTL_S, "distributed_lock": True, "thread_local_lock": False}
    region = importlib.import_module("dogpile.cache").make_region()
    region.configure("dogpile.cache.redis", expiration_time=TTL_S, arguments=settings)
    stack.callback(region.backend.writer_client.close)
    return _cached_calls(region.cache_on_arguments(), data)


def _cached_calls(decorate: Callable[..., Any], data: Data) -> CallsByName:
    def locked_page(key: str) -> dict[str, object]:
        return data.load(key)

    return {CACHED_LOCKED: _filled_mix(decorate(locked_page), data)}


def _our_django(arguments: Mapping[str, Any], data: Data, _: contextlib.ExitStack) -> CallsByName:
    backend = importlib.import_module("dynacache.contrib.django").DynacacheCache
    return _django_calls(backend(arguments["addresses"], {}), data)


def _redis_django(arguments: Mapping[str, Any], data: Data, _: contextlib.ExitStack) -> CallsByName:
    backend = importlib.import_module("django.core.cache.backends.redis").RedisCache
    return _django_calls(backend(f"redis://{arguments['host']}:{arguments['port']}", {}), data)


def _django_calls(cache: Any, data: Data) -> CallsByName:
    def page(key: str) -> object:
        return cache.get_or_set(f"page:{key}", partial(data.load, key), TTL_S)

    for keys in data.hundreds:
        cache.set_many(data.entries(keys), TTL_S)
    return {
        DJANGO_GET: lambda: cache.get(data.next_key()),
        DJANGO_SET: lambda: cache.set(data.next_key(), data.next_value(), TTL_S),
        DJANGO_MIX: _filled_mix(page, data),
    }


def _filled_mix(function: Callable[[str], object], data: Data) -> Callable[[], object]:
    for key in data.keys:
        function(key)
    return mostly_hits(function, data)


LIBRARIES: Final = (
    Library("dogpile.cache", "dogpile.cache with its lock", (CACHED_LOCKED,), _our_cached, _dogpile_cached),
    Library("django", "Django's Redis backend", (DJANGO_GET, DJANGO_SET, DJANGO_MIX), _our_django, _redis_django),
)
LIBRARY_ROWS: Final = {row: library for library in LIBRARIES for row in library.rows}
