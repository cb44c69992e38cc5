"""Gives cached functions and patterns the keys that Django's backend would make, such as a tenant's."""

import functools
import hashlib
import logging
import re
from collections.abc import Callable
from typing import Any, Final

import attrs
from asgiref.sync import sync_to_async

from dynacache.client.io.blocking.client import Client
from dynacache.client.io.patterns import blocking
from dynacache.client.patterns.annotations import is_async
from dynacache.client.patterns.decorator import Driver, Start
from dynacache.client.patterns.results.codec import name_of
from dynacache.client.values import Key
from dynacache.errors import InvalidRequest
from dynacache.wire.messages import USER_KEY_LIMIT_BYTES

_LOG: Final = logging.getLogger("dynacache")
_GLOB_SYNTAX: Final = re.compile(r"[*?\[\\]")
_UNSCOPED: Final = (
    "cache.client.cached ignores KEY_FUNCTION, so all tenants share the results of %s; use cache.cached instead"
)
_THREAD_BOUND: Final = (
    "%s is not cached, because KEY_FUNCTION gives another key in the event loop than in the request's thread; cache a"
    " function that is not async, and call it with sync_to_async"
)


class BackendClient(Client):
    """The client of the aliases that have one location and the same options."""

    has_key_function = False
    """One of the aliases makes its own keys."""
    _has_warned = False

    def _driver_for(self, function: object) -> Driver:
        if self.has_key_function and not self._has_warned:
            self._has_warned = True
            _LOG.warning(_UNSCOPED, name_of(function))
        return blocking.driver_for(self, function)


def fitted(key: str) -> bytes:
    """Return the cache key. Django allows any length, so the end of a long one is replaced by a digest."""
    name = key.encode(errors="surrogatepass")
    if len(name) < USER_KEY_LIMIT_BYTES:
        return name
    return name[: USER_KEY_LIMIT_BYTES - 64] + hashlib.sha256(name).hexdigest().encode()


def scoped(make_key: Callable[[str], str], name: object) -> Key:
    """Return a key or tag as a backend's ``make_key`` names it. Raises InvalidRequest."""
    if not isinstance(name, str | bytes) or not name:
        raise InvalidRequest(f"got {name!r:.80} as a key or tag, expected str or bytes that is not empty")
    key = fitted(make_key(name.decode(errors="surrogateescape") if isinstance(name, bytes) else name))
    try:
        return key.decode()
    except UnicodeDecodeError:
        return key


def scoped_pattern(make_key: Callable[[str], str], pattern: str) -> str:
    """Return a glob as ``make_key`` names it. Whatever that adds, such as a tenant's name, matches only itself.

    A wildcard belongs to the pattern if it disappears from the key when the pattern has a letter in its place.
    """
    key = make_key(pattern)
    with_letters = make_key(_GLOB_SYNTAX.sub("x", pattern))
    keeps_wildcards = len(key) == len(with_letters)

    def escape_if_added(found: re.Match[str]) -> str:
        is_from_pattern = keeps_wildcards and with_letters[found.start()] != found[0]
        return found[0] if is_from_pattern else "\\" + found[0]

    return _GLOB_SYNTAX.sub(escape_if_added, key)


def driver_for(client: Client, function: object, make_key: Callable[[str], str], *, has_key_function: bool) -> Driver:
    """Return the driver of a function whose keys and tags pass through ``make_key``."""
    driver = blocking.driver_for(client, function)
    driver = attrs.evolve(driver, scope=functools.partial(scoped, make_key), allows_background=not has_key_function)
    return _with_thread_check(driver, function, make_key) if has_key_function and is_async(function) else driver


def _with_thread_check(driver: Driver, function: object, make_key: Callable[[str], str]) -> Driver:
    """Run an async function uncached if its key would not be that of the thread in which its queries run.

    django-tenants keeps the tenant on that thread's connection. In the event loop, all tenants have the same keys.
    """
    warn_once = functools.cache(lambda: _LOG.warning(_THREAD_BOUND, name_of(function)))

    async def load(start: Start) -> Any:
        if make_key("key") == await sync_to_async(make_key)("key"):
            return await driver.load(start)
        warn_once()
        return await driver.load(lambda runtime: start(None))

    return attrs.evolve(driver, load=load, wrap=lambda key_of, near, load: driver.wrap(key_of, None, load))
