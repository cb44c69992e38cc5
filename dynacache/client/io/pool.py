"""The part of a connection pool that does not depend on how a client waits."""

import itertools
import os
import random
import threading
import time
from collections.abc import Container, Iterator, Sequence
from typing import Any, Final

import attrs

from dynacache.client.calls import Call, chunks
from dynacache.client.endpoints import Endpoint
from dynacache.client.io.link import Link
from dynacache.client.near import NearStore
from dynacache.client.ordering import route
from dynacache.client.requests import CLIENT_ID_BYTES, Requests
from dynacache.client.retries import give_up, settle_all
from dynacache.client.routing import Router
from dynacache.client.settings import Settings
from dynacache.errors import DynacacheError, ProtocolError, UnavailableError
from dynacache.security.tls.contexts import context_of
from dynacache.wire.messages import ERROR

CLOSED: Final = "the client is closed"


@attrs.define(eq=False)
class OperationIds:
    """Unique ids for writes. A forked process draws a new prefix: nodes would take its writes for retries."""

    _process: int = 0
    _prefix: bytes = b""
    _sequence: Iterator[int] = attrs.field(factory=itertools.count)

    def __call__(self) -> bytes:
        """Return a new id. Threads that race after a fork each set a good prefix."""
        if self._process != (process := os.getpid()):
            self._prefix = os.urandom(CLIENT_ID_BYTES)
            self._process = process
        return self._prefix + next(self._sequence).to_bytes(8, "big")


def requests_for(settings: Settings, router: Router, near: NearStore | None = None) -> Requests:
    """Return the request builder of a new client."""
    return Requests(
        settings.options,
        OperationIds(),
        settings.namespace,
        router.compressions,
        settings.codec,
        router.strong,
        near_store=near,
    )


def connect_error(links: Sequence[Link]) -> DynacacheError:
    """Return the error for links of which none became ready. A refusal comes first: it says what to change."""
    for link in links:
        if isinstance(link.failure, ProtocolError):
            return link.failure
    problems = (str(link.failure or f"{link.endpoint}: timed out") for link in links)
    return UnavailableError("no node can be reached: " + "; ".join(problems))


def _with_tls_context(settings: Settings) -> Settings:
    return settings if settings.tls is None else attrs.evolve(settings, tls=context_of(settings.tls))


@attrs.define(eq=False, repr=False, on_setattr=attrs.setters.NO_OP)
class Pool:
    """Routes and retries calls, with the router behind a lock. Each client adds its way of holding links."""

    settings: Settings = attrs.field(converter=_with_tls_context)
    router: Router
    lock: threading.RLock = attrs.field(factory=threading.RLock, init=False)
    closed: bool = attrs.field(default=False, init=False)
    runtime: Any = attrs.field(default=None, init=False)
    """The state of the caching patterns (`dynacache.client.io.patterns`), from their first use."""
    _random: random.Random = attrs.field(factory=random.Random, init=False)

    def start(self, calls: Sequence[Call[Any]]) -> Iterator[Sequence[Call[Any]]]:
        """Start the timeouts of calls, and return the batches to send one after another."""
        now_s, timeout_s = time.monotonic(), self.settings.options.timeout_s
        for call in calls:
            call.deadline_s = now_s + (call.timeout_s or timeout_s)
        return iter((calls,)) if len(calls) == 1 else chunks(calls)

    def route(self, calls: Sequence[Call[Any]], now_s: float) -> dict[Endpoint, list[Call[Any]]]:
        """Return the calls to send to each endpoint."""
        with self.lock:
            return route(calls, self.router, now_s)

    def settle(self, calls: Sequence[Call[Any]]) -> tuple[Sequence[Call[Any]], float]:
        """After an attempt of each call, return those to send again and the delay before that."""
        for call in calls:
            if call.reply is None or call.reply[0] == ERROR:
                with self.lock:
                    addresses = len(self.router.endpoints)
                    return settle_all(calls, self.settings.policy, time.monotonic(), self._random, addresses)
        return (), 0.0

    def abandon(self, calls: Sequence[Call[Any]]) -> None:
        """Fail calls because the client is closed."""
        for call in calls:
            give_up(call, UnavailableError(CLOSED))

    def connect_schedule(self) -> Iterator[tuple[Endpoint, float]]:
        """Yield each seed with the time until which to wait before trying the next one as well."""
        seeds, timeout_s = self.router.seeds, self.settings.options.timeout_s
        deadline_s = time.monotonic() + timeout_s
        for seed in seeds[:-1]:
            yield seed, time.monotonic() + min(self.settings.policy.attempt_timeout_s, timeout_s / len(seeds))
        yield seeds[-1], deadline_s

    def nodes(self) -> tuple[Endpoint, ...]:
        """Return every member of the cluster."""
        with self.lock:
            return self.router.nodes

    def group(self, hot: Container[int], keys: list[bytes]) -> list[list[bytes]]:
        """Return the keys for which each node is the first to ask, apart from the hot ones."""
        with self.lock:
            return self.router.group(keys, hot)

    def owners_of(self, partition: int) -> list[tuple[Endpoint, bool]]:
        """Return the owners of a partition, each with whether it seems healthy."""
        now_s = time.monotonic()
        with self.lock:
            return [(endpoint, endpoint.usable(now_s)) for endpoint in self.router.owners_of(partition)]
