"""The synchronous client. Its operations are defined in `dynacache.client.requests` and `dynacache.client.many`."""

import functools
import os
import ssl
import time
import weakref
from collections.abc import Callable, Iterable, Iterator, Sequence
from typing import Any, Concatenate, Literal, ParamSpec, TypeVar, cast

from dynacache.client import many, many_reads
from dynacache.client.calls import Call
from dynacache.client.channels import Message, listening
from dynacache.client.handles.base import AtOnce, Steps
from dynacache.client.handles.typed import Typed
from dynacache.client.io.batches import Batch
from dynacache.client.io.blocking.near_feed import NearFeed
from dynacache.client.io.blocking.session import BlockingSession
from dynacache.client.io.blocking.subscription import Subscription
from dynacache.client.io.locks import Lock
from dynacache.client.io.patterns import blocking as patterns
from dynacache.client.io.pipelines import Pipeline
from dynacache.client.near import NearCache, NearCacheStatistics
from dynacache.client.options import Duration, checked_timeout_s
from dynacache.client.patterns import cache_aside
from dynacache.client.requests import LevelName, Requests
from dynacache.client.retries import RetryPolicy
from dynacache.client.scanning import ScanWalk, selection
from dynacache.client.serializers import Serializer
from dynacache.client.sessions import SessionMemory, parse_token, requests_of_session
from dynacache.client.settings import parse_settings
from dynacache.client.values import Key
from dynacache.client.watching import KeyEvent, watch
from dynacache.entropy import wall_ms_now
from dynacache.types import KeyChange, Level

P = ParamSpec("P")
R = TypeVar("R")

_ABSENT = object()
_CONNECTIONS, _CONNECTIONS_LIMIT = 16, 1024


def _carried_out(
    build: Callable[Concatenate[Requests, P], Call[R]],
) -> Callable[Concatenate["Operations", P], R]:
    """Make a client method from a function that builds one call."""

    def operation(self: "Operations", /, *args: P.args, **kwargs: P.kwargs) -> R:
        return self.carry(build(self.requests, *args, **kwargs))

    functools.update_wrapper(operation, build)
    return operation


def _near_first(build: Callable[Concatenate[Requests, P], Call[R]]) -> Callable[Concatenate["Operations", P], R]:
    """Make ``get``, whose hits in the near cache build no call."""

    def operation(self: "Operations", /, key: Key, default: Any = None, **options: Any) -> Any:
        requests = self.requests
        if requests.near is not None and not options and (value := requests.near.peek(key, _ABSENT)) is not _ABSENT:
            return value
        return self.carry(requests.get(key, default, **options) if options else requests.get(key, default))

    return cast(Any, functools.update_wrapper(operation, build))  # type: ignore[no-any-return]


def _bulk(build: Callable[Concatenate[Requests, P], many.Bulk[R]]) -> Callable[Concatenate["Operations", P], R]:
    """Make a client method from a function that builds several calls."""

    def operation(self: "Operations", /, *args: P.args, **kwargs: P.kwargs) -> R:
        calls, result = build(self.requests, *args, **kwargs)
        self.run(calls)
        return result(wall_ms_now())

    functools.update_wrapper(operation, build)
    return operation


def _in_two_rounds(
    build: Callable[Concatenate[Requests, P], many_reads.ManyReads],
) -> Callable[Concatenate["Operations", P], dict[Key, Any]]:
    """Make ``get_many``."""

    def operation(self: "Operations", /, *args: P.args, **kwargs: P.kwargs) -> dict[Key, Any]:
        reads, carrier = build(self.requests, *args, **kwargs), self.carrier
        if calls := reads.first(functools.partial(carrier.pool.group, carrier.shortcuts.spreader.hot)):
            self.run(calls)
        if calls := reads.second(time.monotonic()):
            self.run(calls)
        return reads.result(wall_ms_now())

    functools.update_wrapper(operation, build)
    return operation


class Operations(Typed[AtOnce]):
    """The operations shared by clients, namespaces and sessions."""

    __slots__ = ()

    requests: Requests

    @property
    def carrier(self) -> BlockingSession:
        """The object that holds the connections."""
        raise NotImplementedError

    def run(self, calls: Sequence[Call[Any]]) -> None:
        """Run calls until each has a reply or an error."""
        raise NotImplementedError

    def carry(self, call: Call[R]) -> R:
        """Run one call and return its result."""
        self.run((call,))
        return call.result(wall_ms_now())

    def carry_steps(self, steps: Steps[R]) -> R:
        """Run an operation that needs several round trips, and return its result."""
        results: Any = None
        while True:
            try:
                calls = steps.send(results)
            except StopIteration as ended:
                result: R = ended.value
                return result
            self.run(calls)
            results = [call.result(wall_ms_now()) for call in calls]

    get = _near_first(Requests.get)
    fetch = _carried_out(Requests.fetch)
    entry = _carried_out(Requests.entry)
    exists = _carried_out(Requests.exists)
    ttl = _carried_out(Requests.ttl)
    set = _carried_out(Requests.set)
    add = _carried_out(Requests.add)
    replace = _carried_out(Requests.replace)
    compare_and_set = _carried_out(Requests.compare_and_set)
    get_and_set = _carried_out(Requests.get_and_set)
    delete = _carried_out(Requests.delete)
    get_and_delete = _carried_out(Requests.get_and_delete)
    touch = _carried_out(Requests.touch)
    persist = _carried_out(Requests.persist)
    increment = _carried_out(Requests.increment)
    append = _carried_out(Requests.append)
    length = _carried_out(Requests.length)
    range = _carried_out(Requests.range)
    invalidate = _carried_out(Requests.invalidate)
    invalidate_version = _carried_out(Requests.invalidate_version)
    invalidate_tag = _carried_out(Requests.invalidate_tag)
    invalidate_pattern = _carried_out(Requests.invalidate_pattern)
    flush = _carried_out(Requests.flush)
    publish = _carried_out(Requests.publish)
    owners = _carried_out(Requests.owners)
    ping = _carried_out(Requests.ping)
    report = _carried_out(Requests.report)
    command = _carried_out(Requests.command)
    settings = _carried_out(Requests.settings)
    configure = _carried_out(Requests.configure)
    status = _carried_out(Requests.status)
    scan_page = _carried_out(Requests.scan_page)
    get_many = _in_two_rounds(many_reads.get_many)
    set_many = _bulk(many.set_many)
    delete_many = _bulk(many.delete_many)
    get_or_load = cache_aside.get_or_load
    cached = cache_aside.cached
    _driver_for = patterns.driver_for
    carry_load = patterns.carry_load
    backed_by = patterns.backed_by

    def scan(
        self,
        prefix: Key = b"",
        *,
        pattern: Key | None = None,
        level: LevelName | None = None,
        count: int | None = None,
        timeout: Duration | None = None,
    ) -> Iterator[bytes]:
        """Iterate over the namespace's keys, as bytes, in arbitrary order.

        ``prefix`` and a glob ``pattern`` (``*``, ``?``, ``[a-z]``, as in Redis) filter the keys. A key that exists
        throughout the scan is returned exactly once. One that is added or removed meanwhile may or may not be.

        ``level="one"`` asks one replica of each partition; "quorum" and "all" merge the keys of a majority or of all.
        ``count`` is the page size, and ``timeout`` applies to each page.
        """
        wanted, pool = selection(self.requests.head, prefix, pattern, count), self.carrier.pool
        walk = ScanWalk.of(wanted, level, timeout, pool.owners_of, pool.router.numbers_of)
        return self._walk(walk)

    def _walk(self, walk: ScanWalk) -> Iterator[bytes]:
        if walk.level != Level.ONE and self.carrier.pool.router.table is None:
            self.ping(timeout=walk.timeout)  # a lazy client learns the topology when it connects
        while calls := walk.calls():
            self.run(calls)
            yield from walk.take(calls, wall_ms_now())

    def subscribe(
        self,
        prefix: Key = b"",
        *,
        changes: Sequence[KeyChange | str] | None = None,
        timeout: Duration | None = None,
    ) -> Subscription[KeyEvent]:
        """Subscribe to changes of the keys with a prefix. The namespace must have key events enabled.

        Use it as ``with client.subscribe("user:") as events:`` and iterate. Each item is a `KeyEvent`, or an
        `EventsLost` if some were missed. ``changes`` selects among "set", "delete", "expire" and "evict"; the default
        is all. ``timeout`` limits the wait for the subscription to start. Raises Overloaded if a node has too many
        subscribers.
        """
        return Subscription(
            self.carrier,
            watch(self.requests.head, prefix, changes),
            checked_timeout_s(timeout or self.requests.options.timeout_s),
        )

    def listen(
        self, *channels: Key, patterns: Iterable[Key] = (), timeout: Duration | None = None
    ) -> Subscription[Message]:
        """Subscribe to the messages of some channels, and of those that match glob ``patterns``.

        Use it as ``with client.listen("news") as messages:`` and iterate. Each item is a `Message`, or an
        `EventsLost` if some were missed. ``timeout`` limits the wait for the subscription to start.
        """
        interest = listening(self.requests.head, self.requests.codec, channels, patterns)
        return Subscription(self.carrier, interest, checked_timeout_s(timeout or self.requests.options.timeout_s))

    def lock(self, name: Key, ttl: Duration = 30.0, *, timeout: Duration | None = None, renew: bool = True) -> Lock:
        """Return a distributed lock, to use as ``with cache.lock("name") as lock:``. It needs no setup.

        The lock is released ``ttl`` seconds after its last renewal. With ``renew``, a background thread renews it while
        it is held. ``timeout`` is how long to wait for it: None for ever, 0 not at all. Lock names belong to the
        namespace, and are separate from its keys.
        """
        return Lock(self.carry, self.requests, name, ttl, timeout, renew)

    def near_cache_statistics(self) -> NearCacheStatistics | None:
        """Return the hits, misses and size of the client's near cache, or None if it has none."""
        store = self.carrier.shortcuts.near
        return None if store is None else store.statistics()

    def pipeline(self) -> Pipeline:
        """Return a pipeline, which queues operations and sends them together when its ``with`` block exits."""
        return Pipeline(self.requests, self.run)

    def atomic(self, *, level: LevelName | None = None, timeout: Duration | None = None) -> Batch:
        """Return a batch, which queues writes and applies all or none when its ``with`` block exits.

        The keys must share a hash tag, like ``{user:7}:cart`` and ``{user:7}:profile``, and each may appear once. If a
        condition fails, the batch raises ConditionFailed and changes nothing.
        """
        return Batch(self.requests, level, timeout, run=self.run)

    def namespace(self, name: str) -> "Namespace":
        """Return the same operations on another namespace; "" is the default one.

        Raises InvalidRequest for a bad name.
        """
        return Namespace(self, name)

    def session(self, token: str | None = None) -> "CacheSession":
        """Return a session, which gives one user read-your-writes and monotonic reads.

        Pass the ``token`` of an earlier session, from any process, to continue it. Raises InvalidRequest for a bad
        token.
        """
        return CacheSession(self, SessionMemory() if token is None else parse_token(token))


class Namespace(Operations):
    """A client's operations on one namespace.

    It uses the client's connections, is cheap to create and needs no closing.
    """

    __slots__ = ("_client", "name", "requests")

    def __init__(self, client: Operations, name: str) -> None:
        """Use the client's ``namespace`` method instead of calling this."""
        self._client = client
        self.name = name
        self.requests = client.requests.of_namespace(name)

    @property
    def carrier(self) -> BlockingSession:
        """The object that holds the connections."""
        return self._client.carrier

    def run(self, calls: Sequence[Call[Any]]) -> None:
        """Run calls over the client's connections."""
        self._client.run(calls)


class CacheSession(Operations):
    """A client's operations with read-your-writes and monotonic reads for one user.

    Operations use level "strict_quorum", but a single replica may answer a read if it has exactly the version that the
    session saw last. A call with a lower ``level`` is outside the guarantee. Threads can share a
    session, and `namespace` extends it to other namespaces.
    """

    __slots__ = ("_client", "_memory", "requests")

    def __init__(self, client: Operations, memory: SessionMemory) -> None:
        """Use the client's ``session`` method instead of calling this."""
        self._client = client
        self._memory = memory
        self.requests = requests_of_session(client.requests)

    @property
    def token(self) -> str:
        """The session's state, as at most 1,042 characters that are safe in a URL or an HTTP header."""
        with self.carrier.pool.lock:
            return self._memory.token()

    @property
    def carrier(self) -> BlockingSession:
        """The object that holds the connections."""
        return self._client.carrier

    def run(self, calls: Sequence[Call[Any]]) -> None:
        """Run calls over the client's connections."""
        with self.carrier.pool.lock:
            opened = self._memory.begin(calls)
        try:
            self._client.run(calls)
        finally:
            with self.carrier.pool.lock:
                self._memory.end(opened)


class Client(BlockingSession, Operations):
    """The synchronous client. Threads can share it, and it keeps working after a fork. Close it, or use ``with``.

    Keys are str or bytes of 1 to 1,024 bytes. Values are bytes, str, int, float, bool, None, datetime, date, time,
    timedelta, Decimal, UUID, and lists, dicts and sets of these; other types need a ``serializer``. An operation's
    ``level`` and ``timeout`` override the client's. Errors derive from `DynacacheError`. If an error's ``definite`` is
    true, nothing was changed.
    """

    def __init__(
        self,
        addresses: str | Iterable[str],
        *,
        secret: str | None = None,
        token: str | None = None,
        tls: bool | str | os.PathLike[str] | ssl.SSLContext | None = None,
        read_level: LevelName | None = None,
        write_level: LevelName | None = None,
        timeout: Duration | None = None,
        max_staleness: Duration | None = None,
        connections_per_node: int | None = None,
        retries: RetryPolicy | None = None,
        namespace: str | None = None,
        lazy: bool | None = None,
        fail_fast: bool | None = None,
        cluster_id: str | None = None,
        serializer: Serializer | Literal["json", "pickle"] | None = None,
        near_cache: NearCache | None = None,
    ) -> None:
        """Connect to the first address that answers.

        The arguments are those of `dynacache.connect`, except that ``connections_per_node`` (default 16) is the number
        of threads that can use one node at a time.

        Raises InvalidRequest for a bad argument, UnavailableError if no address can be reached, and
        AuthenticationFailed for a wrong secret, token or certificate.
        """
        super().__init__(
            parse_settings(
                addresses,
                _CONNECTIONS,
                _CONNECTIONS_LIMIT,
                secret=secret,
                token=token,
                tls=tls,
                read_level=read_level,
                write_level=write_level,
                timeout=timeout,
                max_staleness=max_staleness,
                connections_per_node=connections_per_node,
                retries=retries,
                namespace=namespace,
                lazy=lazy,
                fail_fast=fail_fast,
                cluster_id=cluster_id,
                serializer=serializer,
                near_cache=near_cache,
            )
        )
        self._feed: NearFeed | None = None
        if (store := self.shortcuts.near) is not None:
            self._feed = feed = NearFeed(self.pool.settings, self.shortcuts, store)
            store.on_miss = feed.start
            weakref.finalize(self, feed.stop)
            if not feed.settings.lazy:
                feed.wait_settled()

    def close(self) -> None:
        """Close all connections. A request that another thread has already sent is completed first."""
        super().close()
        if self._feed is not None:
            self._feed.stop(wait=True)
