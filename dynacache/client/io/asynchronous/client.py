"""The asynchronous client. Its operations are defined in `dynacache.client.requests` and `dynacache.client.many`."""

import functools
import os
import ssl
import time
from collections.abc import AsyncIterator, Callable, Coroutine, Iterable, Sequence
from typing import Any, Concatenate, Literal, ParamSpec, Self, TypeVar, cast

from dynacache.client import many, many_reads
from dynacache.client.calls import Call
from dynacache.client.channels import Message, listening
from dynacache.client.handles.base import Awaited, Steps
from dynacache.client.handles.typed import Typed
from dynacache.client.io.asynchronous.near_feed import AsyncNearFeed
from dynacache.client.io.asynchronous.scan import AsyncScan
from dynacache.client.io.asynchronous.session import AsyncSession
from dynacache.client.io.asynchronous.subscription import AsyncSubscription
from dynacache.client.io.batches import AsyncBatch
from dynacache.client.io.locks import AsyncLock
from dynacache.client.io.patterns import asynchronous as patterns
from dynacache.client.io.pipelines import AsyncPipeline
from dynacache.client.near import NearCache, NearCacheStatistics
from dynacache.client.options import Duration, checked_timeout_s
from dynacache.client.patterns import cache_aside
from dynacache.client.requests import LevelName, Requests
from dynacache.client.retries import RetryPolicy
from dynacache.client.scanning import ScanWalk, selection
from dynacache.client.serializers import Serializer
from dynacache.client.sessions import SessionMemory, parse_token, requests_of_session
from dynacache.client.settings import Settings, parse_settings
from dynacache.client.values import Key
from dynacache.client.watching import KeyEvent, watch
from dynacache.entropy import wall_ms_now
from dynacache.types import KeyChange, Level

P = ParamSpec("P")
R = TypeVar("R")

_ABSENT = object()
_CONNECTIONS, _CONNECTIONS_LIMIT = 1, 64


def _awaited(
    build: Callable[Concatenate[Requests, P], Call[R]],
) -> Callable[Concatenate["AsyncOperations", P], Coroutine[Any, Any, R]]:
    """Make a client method from a function that builds one call."""

    async def operation(self: "AsyncOperations", /, *args: P.args, **kwargs: P.kwargs) -> R:
        return await self.carry(build(self.requests, *args, **kwargs))

    functools.update_wrapper(operation, build)
    return operation


def _near_first(
    build: Callable[Concatenate[Requests, P], Call[R]],
) -> Callable[Concatenate["AsyncOperations", P], Coroutine[Any, Any, R]]:
    """Make ``get``, whose hits in the near cache build no call."""

    async def operation(self: "AsyncOperations", /, key: Key, default: Any = None, **options: Any) -> Any:
        requests = self.requests
        if requests.near is not None and not options and (value := requests.near.peek(key, _ABSENT)) is not _ABSENT:
            return value
        return await self.carry(requests.get(key, default, **options) if options else requests.get(key, default))

    return cast(Any, functools.update_wrapper(operation, build))  # type: ignore[no-any-return]


def _bulk(
    build: Callable[Concatenate[Requests, P], many.Bulk[R]],
) -> Callable[Concatenate["AsyncOperations", P], Coroutine[Any, Any, R]]:
    """Make a client method from a function that builds several calls."""

    async def operation(self: "AsyncOperations", /, *args: P.args, **kwargs: P.kwargs) -> R:
        calls, result = build(self.requests, *args, **kwargs)
        await self.run(calls)
        return result(wall_ms_now())

    functools.update_wrapper(operation, build)
    return operation


def _in_two_rounds(
    build: Callable[Concatenate[Requests, P], many_reads.ManyReads],
) -> Callable[Concatenate["AsyncOperations", P], Coroutine[Any, Any, dict[Key, Any]]]:
    """Make ``get_many``."""

    async def operation(self: "AsyncOperations", /, *args: P.args, **kwargs: P.kwargs) -> dict[Key, Any]:
        reads, carrier = build(self.requests, *args, **kwargs), self.carrier
        if calls := reads.first(functools.partial(carrier.pool.group, carrier.shortcuts.spreader.hot)):
            await self.run(calls)
        if calls := reads.second(time.monotonic()):
            await self.run(calls)
        return reads.result(wall_ms_now())

    functools.update_wrapper(operation, build)
    return operation


class AsyncOperations(Typed[Awaited]):
    """The operations shared by clients, namespaces and sessions."""

    __slots__ = ()

    requests: Requests

    @property
    def carrier(self) -> AsyncSession:
        """The object that holds the connections."""
        raise NotImplementedError

    async def run(self, calls: Sequence[Call[Any]]) -> None:
        """Run calls until each has a reply or an error."""
        raise NotImplementedError

    async def run_one(self, call: Call[Any]) -> None:
        """Run one call until it has a reply or an error."""
        await self.run((call,))

    async def carry(self, call: Call[R]) -> R:
        """Run one call and return its result."""
        await self.run((call,))
        return call.result(wall_ms_now())

    async def carry_steps(self, steps: Steps[R]) -> R:
        """Run an operation that needs several round trips, and return its result."""
        results: Any = None
        while True:
            try:
                calls = steps.send(results)
            except StopIteration as ended:
                result: R = ended.value
                return result
            await self.run(calls)
            results = [call.result(wall_ms_now()) for call in calls]

    get = _near_first(Requests.get)
    fetch = _awaited(Requests.fetch)
    entry = _awaited(Requests.entry)
    exists = _awaited(Requests.exists)
    ttl = _awaited(Requests.ttl)
    set = _awaited(Requests.set)
    add = _awaited(Requests.add)
    replace = _awaited(Requests.replace)
    compare_and_set = _awaited(Requests.compare_and_set)
    get_and_set = _awaited(Requests.get_and_set)
    delete = _awaited(Requests.delete)
    get_and_delete = _awaited(Requests.get_and_delete)
    touch = _awaited(Requests.touch)
    persist = _awaited(Requests.persist)
    increment = _awaited(Requests.increment)
    append = _awaited(Requests.append)
    length = _awaited(Requests.length)
    range = _awaited(Requests.range)
    invalidate = _awaited(Requests.invalidate)
    invalidate_version = _awaited(Requests.invalidate_version)
    invalidate_tag = _awaited(Requests.invalidate_tag)
    invalidate_pattern = _awaited(Requests.invalidate_pattern)
    flush = _awaited(Requests.flush)
    publish = _awaited(Requests.publish)
    owners = _awaited(Requests.owners)
    ping = _awaited(Requests.ping)
    report = _awaited(Requests.report)
    command = _awaited(Requests.command)
    settings = _awaited(Requests.settings)
    configure = _awaited(Requests.configure)
    status = _awaited(Requests.status)
    scan_page = _awaited(Requests.scan_page)
    get_many = _in_two_rounds(many_reads.get_many)
    set_many = _bulk(many.set_many)
    delete_many = _bulk(many.delete_many)
    get_or_load = patterns.get_or_load
    cached = cache_aside.cached
    _driver_for = patterns.driver_for
    backed_by = patterns.backed_by

    def scan(
        self,
        prefix: Key = b"",
        *,
        pattern: Key | None = None,
        level: LevelName | None = None,
        count: int | None = None,
        timeout: Duration | None = None,
    ) -> AsyncIterator[bytes]:
        """Iterate over the namespace's keys, as bytes, in arbitrary order.

        ``prefix`` and a glob ``pattern`` (``*``, ``?``, ``[a-z]``, as in Redis) filter the keys. A key that exists
        throughout the scan is returned exactly once. One that is added or removed meanwhile may or may not be.

        ``level="one"`` asks one replica of each partition; "quorum" and "all" merge the keys of a majority or of all.
        ``count`` is the page size, and ``timeout`` applies to each page.
        """
        wanted, pool = selection(self.requests.head, prefix, pattern, count), self.carrier.pool
        walk = ScanWalk.of(wanted, level, timeout, pool.owners_of, pool.router.numbers_of)
        return AsyncScan(functools.partial(self._next_page, walk))

    async def _next_page(self, walk: ScanWalk) -> list[bytes] | None:
        if walk.level != Level.ONE and self.carrier.router.table is None:
            await self.ping(timeout=walk.timeout)  # a lazy client learns the topology when it connects
        if not (calls := walk.calls()):
            return None
        await self.run(calls)
        return walk.take(calls, wall_ms_now())

    def subscribe(
        self,
        prefix: Key = b"",
        *,
        changes: Sequence[KeyChange | str] | None = None,
        timeout: Duration | None = None,
    ) -> AsyncSubscription[KeyEvent]:
        """Subscribe to changes of the keys with a prefix. The namespace must have key events enabled.

        Use it as ``async with client.subscribe("user:") as events:`` and iterate. Each item is a `KeyEvent`, or an
        `EventsLost` if some were missed. ``changes`` selects among "set", "delete", "expire" and "evict"; the default
        is all. ``timeout`` limits the wait for the subscription to start. Raises Overloaded if a node has too many
        subscribers.
        """
        return AsyncSubscription(
            self.carrier,
            watch(self.requests.head, prefix, changes),
            checked_timeout_s(timeout or self.requests.options.timeout_s),
            self.run,
        )

    def listen(
        self, *channels: Key, patterns: Iterable[Key] = (), timeout: Duration | None = None
    ) -> AsyncSubscription[Message]:
        """Subscribe to the messages of some channels, and of those that match glob ``patterns``.

        Use it as ``async with client.listen("news") as messages:`` and iterate. Each item is a `Message`, or an
        `EventsLost` if some were missed. ``timeout`` limits the wait for the subscription to start.
        """
        interest = listening(self.requests.head, self.requests.codec, channels, patterns)
        timeout_s = checked_timeout_s(timeout or self.requests.options.timeout_s)
        return AsyncSubscription(self.carrier, interest, timeout_s, self.run)

    def lock(
        self, name: Key, ttl: Duration = 30.0, *, timeout: Duration | None = None, renew: bool = True
    ) -> AsyncLock:
        """Return a distributed lock, to use as ``async with cache.lock("name") as lock:``. It needs no setup.

        The lock is released ``ttl`` seconds after its last renewal. With ``renew``, a background task renews it while
        it is held. ``timeout`` is how long to wait for it: None for ever, 0 not at all. Lock names belong to the
        namespace, and are separate from its keys.
        """
        return AsyncLock(self.carry, self.requests, name, ttl, timeout, renew)

    def near_cache_statistics(self) -> NearCacheStatistics | None:
        """Return the hits, misses and size of the client's near cache, or None if it has none."""
        store = self.carrier.shortcuts.near
        return None if store is None else store.statistics()

    def pipeline(self) -> AsyncPipeline:
        """Return a pipeline, which queues operations and sends them together when its ``async with`` block exits."""
        return AsyncPipeline(self.requests, self.run)

    def atomic(self, *, level: LevelName | None = None, timeout: Duration | None = None) -> AsyncBatch:
        """Return a batch, which queues writes and applies all or none when its ``async with`` block exits.

        The keys must share a hash tag, like ``{user:7}:cart`` and ``{user:7}:profile``, and each may appear once. If a
        condition fails, the batch raises ConditionFailed and changes nothing.
        """
        return AsyncBatch(self.requests, level, timeout, run=self.run)

    def namespace(self, name: str) -> "AsyncNamespace":
        """Return the same operations on another namespace; "" is the default one.

        Raises InvalidRequest for a bad name.
        """
        return AsyncNamespace(self, name)

    def session(self, token: str | None = None) -> "AsyncCacheSession":
        """Return a session, which gives one user read-your-writes and monotonic reads.

        Pass the ``token`` of an earlier session, from any process, to continue it. Raises InvalidRequest for a bad
        token.
        """
        return AsyncCacheSession(self, SessionMemory() if token is None else parse_token(token))


class AsyncNamespace(AsyncOperations):
    """A client's operations on one namespace.

    It uses the client's connections, is cheap to create and needs no closing.
    """

    __slots__ = ("_client", "name", "requests")

    def __init__(self, client: AsyncOperations, name: str) -> None:
        """Use the client's ``namespace`` method instead of calling this."""
        self._client = client
        self.name = name
        self.requests = client.requests.of_namespace(name)

    @property
    def carrier(self) -> AsyncSession:
        """The object that holds the connections."""
        return self._client.carrier

    async def run(self, calls: Sequence[Call[Any]]) -> None:
        """Run calls over the client's connections."""
        await self._client.run(calls)


class AsyncCacheSession(AsyncOperations):
    """A client's operations with read-your-writes and monotonic reads for one user.

    Operations use level "strict_quorum", but a single replica may answer a read if it has exactly the version that the
    session saw last. A call with a lower ``level`` is outside the guarantee. Tasks can share a
    session, and `namespace` extends it to other namespaces.
    """

    __slots__ = ("_client", "_memory", "requests")

    def __init__(self, client: AsyncOperations, memory: SessionMemory) -> None:
        """Use the client's ``session`` method instead of calling this."""
        self._client = client
        self._memory = memory
        self.requests = requests_of_session(client.requests)

    @property
    def token(self) -> str:
        """The session's state, as at most 1,042 characters that are safe in a URL or an HTTP header."""
        return self._memory.token()

    @property
    def carrier(self) -> AsyncSession:
        """The object that holds the connections."""
        return self._client.carrier

    async def run(self, calls: Sequence[Call[Any]]) -> None:
        """Run calls over the client's connections."""
        opened = self._memory.begin(calls)
        try:
            await self._client.run(calls)
        finally:
            self._memory.end(opened)


class AsyncClient(AsyncSession, AsyncOperations):
    """The client for asyncio and Trio, from `connect`. Any number of tasks in one event loop can share it.

    Keys are str or bytes of 1 to 1,024 bytes. Values are bytes, str, int, float, bool, None, datetime, date, time,
    timedelta, Decimal, UUID, and lists, dicts and sets of these; other types need a ``serializer``. An operation's
    ``level`` and ``timeout`` override the client's. Errors derive from `DynacacheError`. If an error's ``definite`` is
    true, nothing was changed.
    """

    def __init__(self, settings: Settings) -> None:
        """Create a closed client. Use `dynacache.connect` instead of calling this."""
        super().__init__(settings)
        self._feed: AsyncNearFeed | None = None
        if (store := self.shortcuts.near) is not None:
            self._feed = AsyncNearFeed(settings, store)
            store.on_miss = self._feed.start

    async def open(self) -> Self:
        """Open the client in the running event loop, as ``async with`` does. Any task may call `aclose` later."""
        await super().open()
        if self._feed is not None and not self.config.lazy:
            try:
                await self._feed.wait_settled()
            except BaseException:
                await self.aclose()
                raise
        return self

    async def aclose(self) -> None:
        """Close all connections. Calls in flight fail at once. The client can be opened again."""
        try:
            await super().aclose()
        finally:
            if self._feed is not None:
                await self._feed.stop()


def connect(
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
) -> AsyncClient:
    """Return a client for asyncio or Trio. Open it with ``async with`` or `AsyncClient.open`.

    :param addresses: One or more nodes as ``host:port``, or a URL of the form
        ``dynacache://:secret@host1,host2/namespace?timeout=2s``. The client discovers the other nodes. Keyword
        arguments override the URL.
    :param secret: The cluster secret, if there is one. It gives full access.
    :param token: An access token from ``dynacache tokens create``, instead of the secret.
    :param tls: True to use TLS and trust the system's certificate authorities, the path of a CA file to trust that, or
        an `ssl.SSLContext`, which can also hold a client certificate. Each node's host name is verified.
    :param read_level: The consistency level of reads: a `Level` or its name ("one", "quorum", "strict_quorum", "all",
        "strong"). By default, the namespace's.
    :param write_level: The same for writes.
    :param timeout: Seconds for one operation, including name lookups and retries. The default is 5.
    :param max_staleness: Seconds by which a read may lag behind a ``strict_quorum`` read. Repeated reads then use any
        one replica.
    :param connections_per_node: The most connections to one node. The default is 1, which any number of tasks share.
    :param retries: A `RetryPolicy`.
    :param namespace: The namespace of the client's operations.
    :param lazy: Connect on first use, so that the application can start while the cache is down. A lazy client
        also opens itself on first use.
    :param fail_fast: Fail a call as soon as every node has refused the connection, without backoff.
    :param cluster_id: Accept only the cluster with this hexadecimal id. Without it, the client follows its addresses
        to a new cluster once no member of the old one can be reached, as after a restart of every node.
    :param serializer: How to store other types: ``"json"``, ``"pickle"`` or a `Serializer`. Loading a pickle runs
        code, so use it only if everyone who can write to the cache is trusted.
    :param near_cache: A `NearCache`, to answer repeated reads in this process.

    Raises InvalidRequest for a bad argument. Opening raises UnavailableError if no address can be reached, and
    AuthenticationFailed for a wrong secret, token or certificate.
    """
    settings = parse_settings(
        addresses, _CONNECTIONS, _CONNECTIONS_LIMIT, secret=secret, token=token, tls=tls, read_level=read_level,
        write_level=write_level, timeout=timeout, max_staleness=max_staleness,
        connections_per_node=connections_per_node, retries=retries, namespace=namespace, lazy=lazy, fail_fast=fail_fast,
        cluster_id=cluster_id, serializer=serializer, near_cache=near_cache,
    )  # fmt: skip
    return AsyncClient(settings)
