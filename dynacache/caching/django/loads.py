"""Runs Django's ``get_or_set`` as a load (`dynacache.caching.loading.load`).

The value is stored as ``cache.set`` stores it. As in Django's own backends, a miss returns what a hit will: the value
after pickling and unpickling.
"""

import functools
import logging
from collections.abc import Callable, Sequence
from typing import Any, Final

import attrs

from dynacache.caching.io.threads import BlockingRuntime
from dynacache.caching.loading.load import load_steps, raise_unless_harmless
from dynacache.caching.loading.policy import Policy
from dynacache.caching.results.builtin_types import storable
from dynacache.caching.results.codec import Preencoded, name_of
from dynacache.caching.transactions.enclosing import PlainValue
from dynacache.caching.transactions.tracking import INTEGRATIONS
from dynacache.client.calls import Call
from dynacache.client.io.blocking.client import Client
from dynacache.client.io.blocking.driver import perform_here
from dynacache.client.options import Duration
from dynacache.common.wire.messages import SET
from dynacache.errors import InvalidRequest, ProtocolError

_LOG: Final = logging.getLogger("dynacache.contrib.django")
_logged_types: Final[set[str]] = set()


def log_unstorable(value: Any, error: Exception) -> None:
    """Log a value that cannot be stored, once for each type. The stack shows where, because a key may be secret."""
    name = type(value).__qualname__
    if name not in _logged_types:
        _logged_types.add(name)
        _LOG.warning("a value of type %s is not cached: %s", name, error, stack_info=True)


@attrs.define(eq=False)
class _Result(Preencoded):
    """It carries its TTL, so that calls with different TTLs share one policy."""

    ttl_s: float


@functools.lru_cache(maxsize=16)
def _policy_of(timeout: Duration | None, follows_transactions: bool) -> Policy:
    policy = Policy(ttl=lambda result: 0 if result is None else result.ttl_s, timeout=timeout)
    policy.follows_transactions = follows_transactions
    return policy


@functools.lru_cache(maxsize=1024)
def _function_named(name: str) -> Callable[[Callable[[], Any]], Any]:
    """Return a function that calls its argument, and that warnings report under this name.

    A load inspects the signature of each new function, so this one is reused. It names no class as its result, because
    that class would become a tag of the stored value.
    """

    def call(load: Callable[[], Any]) -> Any:
        return load()

    call.__module__, _, call.__qualname__ = name.partition(".")
    return call


@attrs.define(eq=False)
class DefaultLoad:
    """One call of ``get_or_set``."""

    _client: Client
    _default: Any
    _ttl_s: float
    has_loaded: bool = False
    """The result is this call's default, and not a value from the cache."""
    _value: Any = None
    _fill: Call[Any] | None = None

    def run(self, name: bytes, timeout: Duration | None) -> Any:
        """Return the value of a cache key, or else the default. ``timeout`` limits each wait for the cache."""
        loader: Callable[[], Any]
        if callable(self._default):
            loader = functools.partial(_function_named(name_of(self._default)), self._load)
        else:
            loader = PlainValue(self._load)
        runtime = BlockingRuntime.of(self._client)
        policy = _policy_of(timeout, follows_transactions=bool(INTEGRATIONS))
        steps = load_steps(self._client.requests, name, loader, policy, (), runtime)
        found = perform_here(runtime.host, self._send, steps)
        return self._value if self.has_loaded else found

    @property
    def is_stored(self) -> bool:
        """Whether a node has accepted the default. It refuses it if it knows of a write during the load."""
        return self._fill is not None and not self._fill.failed and self._fill.result(0)

    def _send(self, calls: Sequence[Call[Any]]) -> None:
        if calls[0].message[0] == SET:
            self._fill = calls[0]
        self._client.run(calls)

    def _load(self) -> _Result | None:
        """Compute and encode the default. Return None if it cannot be stored."""
        self._value = self._default() if callable(self._default) else self._default
        self.has_loaded = True
        codec = self._client.requests.codec
        try:
            encoded = codec.encode(storable(self._value))
            self._value = codec.decode(*encoded)
        except (InvalidRequest, ProtocolError) as error:
            raise_unless_harmless(error)
            log_unstorable(self._value, error)
            return None
        return _Result(encoded, type(self._value), self._ttl_s)
