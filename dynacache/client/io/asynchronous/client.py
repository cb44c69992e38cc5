"""The asynchronous client, for Trio and asyncio.

What: `connect` returns an `AsyncClient`; its operations are those of `dynacache.client.requests`, as coroutines.

Invariant: what an operation takes, means and documents is written down once, in `Requests`; here it is only carried to
its end by `AsyncSession`.

Why: the synchronous client, this one and the two pipelines then cannot drift apart.
"""

import functools
from collections.abc import AsyncIterator, Callable, Coroutine, Iterable, Sequence
from typing import Any, Concatenate, Literal, ParamSpec, TypeVar

from dynacache.client import many
from dynacache.client.calls import Call
from dynacache.client.handles.base import Awaited, Steps
from dynacache.client.handles.typed import Typed
from dynacache.client.io.asynchronous.session import AsyncSession
from dynacache.client.io.asynchronous.subscription import AsyncSubscription
from dynacache.client.io.batches import AsyncBatch
from dynacache.client.io.pipelines import AsyncPipeline
from dynacache.client.options import Duration, checked_timeout_s
from dynacache.client.requests import LevelName, Requests
from dynacache.client.retries import RetryPolicy
from dynacache.client.scanning import ScanWalk, selection
from dynacache.client.serializers import Serializer
from dynacache.client.sessions import SessionMemory, parse_token, requests_of_session
from dynacache.client.settings import parse_settings
from dynacache.client.values import Key
from dynacache.client.watching import watch
from dynacache.entropy import wall_ms_now
from dynacache.types import KeyChange, Level

__all__ = ["AsyncCacheSession", "AsyncClient", "AsyncNamespace", "AsyncOperations", "connect"]

P = ParamSpec("P")
R = TypeVar("R")

_CONNECTIONS, _CONNECTIONS_LIMIT = 1, 64


def _awaited(
    build: Callable[Concatenate[Requests, P], Call[R]],
) -> Callable[Concatenate["AsyncOperations", P], Coroutine[Any, Any, R]]:
    """The operation of the client that carries what `build` builds to its end."""

    async def operation(self: "AsyncOperations", /, *args: P.args, **kwargs: P.kwargs) -> R:
        return await self.carry(build(self.requests, *args, **kwargs))

    functools.update_wrapper(operation, build)
    return operation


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


class AsyncOperations(Typed[Awaited]):
    """The operations, for whoever builds calls and carries them to their end."""

    __slots__ = ()

    requests: Requests

    @property
    def carrier(self) -> AsyncSession:
        """Where connections and members are known."""
        raise NotImplementedError

    async def run(self, calls: Sequence[Call[Any]]) -> None:
        """Carry calls to their ends."""
        raise NotImplementedError

    async def carry(self, call: Call[R]) -> R:
        """Carry one call to its end and return its result."""
        await self.run((call,))
        return call.result(wall_ms_now())

    async def carry_steps(self, steps: Steps[R]) -> R:
        """Carry calls to their ends, one batch after the other, and return what they come to."""
        results: Any = None
        while True:
            try:
                calls = steps.send(results)
            except StopIteration as ended:
                result: R = ended.value
                return result
            await self.run(calls)
            results = [call.result(wall_ms_now()) for call in calls]

    get = _awaited(Requests.get)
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
    owners = _awaited(Requests.owners)
    ping = _awaited(Requests.ping)
    report = _awaited(Requests.report)
    command = _awaited(Requests.command)
    settings = _awaited(Requests.settings)
    configure = _awaited(Requests.configure)
    status = _awaited(Requests.status)
    scan_page = _awaited(Requests.scan_page)
    get_many = _bulk(many.get_many)
    set_many = _bulk(many.set_many)
    delete_many = _bulk(many.delete_many)

    def scan(
        self,
        prefix: Key = b"",
        *,
        pattern: Key | None = None,
        level: LevelName | None = None,
        count: int | None = None,
        timeout: Duration | None = None,
    ) -> AsyncIterator[bytes]:
        """Every key of the namespace with a prefix, and of a pattern if one is given (``*``, ``?``, ``[a-z]``, as in
        Redis), as bytes, in no order that means anything.

        A key that is there throughout is returned, and none twice; one that comes or goes meanwhile may or may not be.
        ``level``: "one" asks one owner of each partition, "quorum" and "all" ask all and need a majority or every one
        of them. ``count``: keys asked for at a time. ``timeout``: seconds for one page.
        """
        wanted, pool = selection(self.requests.head, prefix, pattern, count), self.carrier.pool
        walk = ScanWalk.of(wanted, level, timeout, pool.owners_of, pool.router.numbers_of)
        return self._walk(walk)

    async def _walk(self, walk: ScanWalk) -> AsyncIterator[bytes]:
        if walk.level != Level.ONE and self.carrier.router.table is None:
            await self.ping(timeout=walk.timeout)  # a lazy client learns the topology when it connects
        while calls := walk.calls():
            await self.run(calls)
            for key in walk.take(calls, wall_ms_now()):
                yield key

    def subscribe(
        self,
        prefix: Key = b"",
        *,
        changes: Sequence[KeyChange | str] | None = None,
        timeout: Duration | None = None,
    ) -> AsyncSubscription:
        """Be told of changes to keys with a prefix, at every node; ``changes``: some of "set", "delete", "expire" and
        "evict" (all by default). The namespace must have key events on.

        Use it as ``async with client.subscribe("user:") as events:`` and iterate with ``async for``. Each item is a
        `KeyEvent`, or an `EventsLost` that says how many were not taken in time. ``timeout``: seconds within which to
        begin. Entering raises Overloaded if a node has no place for another subscription; leaving the block frees them.
        """
        return AsyncSubscription(
            self.carrier,
            watch(self.requests.head, prefix, changes),
            checked_timeout_s(timeout or self.requests.options.timeout_s),
        )

    def pipeline(self) -> AsyncPipeline:
        """Collect operations in an ``async with`` block, and send them together at its end."""
        return AsyncPipeline(self.requests, self.run)

    def atomic(self, *, level: LevelName | None = None, timeout: Duration | None = None) -> AsyncBatch:
        """Collect writes in an ``async with`` block, and do them as one at its end: all of them, or none.

        The keys have a hash tag in common, as ``{user:7}:cart`` and ``{user:7}:profile`` do, and each comes once.
        Raises ConditionFailed, with nothing changed, where a condition does not hold.
        """
        return AsyncBatch(self.requests, level, timeout, run=self.run)

    def namespace(self, name: str) -> "AsyncNamespace":
        """Return the operations on another namespace, "" being the default one; raises InvalidRequest for a name that
        is none."""
        return AsyncNamespace(self, name)

    def session(self, token: str | None = None) -> "AsyncCacheSession":
        """Return the operations of one user, who always finds what he has written and never sees anything go back.

        ``token``: what an earlier session of the user, of any process, said of itself (`AsyncCacheSession.token`); None
        begins a new one. Raises InvalidRequest for a text that is no token.
        """
        return AsyncCacheSession(self, SessionMemory() if token is None else parse_token(token))


class AsyncNamespace(AsyncOperations):
    """The operations of a client on the keys of one namespace. It lives as long as its client, and is as easily made as
    thrown away."""

    __slots__ = ("_client", "name", "requests")

    def __init__(self, client: AsyncOperations, name: str) -> None:
        """Of a client, which may be such a handle itself."""
        self._client = client
        self.name = name
        self.requests = client.requests.of_namespace(name)

    @property
    def carrier(self) -> AsyncSession:
        """The client's."""
        return self._client.carrier

    async def run(self, calls: Sequence[Call[Any]]) -> None:
        """Carry calls to their ends over the client's connections."""
        await self._client.run(calls)


class AsyncCacheSession(AsyncOperations):
    """The operations of a client as one user's session, in the client's namespace or, by `namespace`, in others.

    Reads find what the session has written, and nothing older than what it has read. Writes and reads go at
    "strict_quorum", but one copy answers alone if it has exactly what the session saw last. A call that names a lower
    ``level``, or a ``max_staleness``, is outside the promise: what it wrote may be missed, what it read taken back.
    """

    __slots__ = ("_client", "_memory", "requests")

    def __init__(self, client: AsyncOperations, memory: SessionMemory) -> None:
        """Of a client or a handle on one."""
        self._client = client
        self._memory = memory
        self.requests = requests_of_session(client.requests)

    @property
    def token(self) -> str:
        """What the session has seen until now, as text for an HTTP header or a URL: at most 1,042 characters."""
        return self._memory.token()

    @property
    def carrier(self) -> AsyncSession:
        """The client's."""
        return self._client.carrier

    async def run(self, calls: Sequence[Call[Any]]) -> None:
        """Carry calls to their ends over the client's connections."""
        opened = self._memory.begin(calls)
        try:
            await self._client.run(calls)
        finally:
            self._memory.end(opened)


class AsyncClient(AsyncSession, AsyncOperations):
    """Operations on the cache, each a coroutine. Any number of tasks may share one client.

    Keys are str or bytes of 1 to 1,024 bytes; values are bytes, str, int, float, bool, None, and lists and maps of
    these. ``level`` and ``timeout`` (seconds) override the client's own for one operation. Every error is one of
    `dynacache.errors`: one whose ``definite`` is true changed nothing, any other may have.
    """


def connect(
    addresses: str | Iterable[str],
    *,
    secret: str | None = None,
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
) -> AsyncClient:
    """Return a client for asyncio or Trio. Open it with ``async with`` or `AsyncClient.open`.

    :param addresses: One or more nodes as ``host:port``, or a URL of the form
        ``dynacache://:secret@host1,host2/namespace?timeout=2s``. The client discovers the other nodes. Keyword
        arguments override the URL.
    :param secret: The cluster secret, if there is one.
    :param read_level: The consistency level of reads: a `Level` or its name ("one", "quorum", "strict_quorum", "all",
        "strong"). By default, the namespace's.
    :param write_level: The same for writes.
    :param timeout: Seconds for one operation, including name lookups and retries. The default is 5.
    :param max_staleness: Any value above 0 lets reads use level ONE on any replica. The bound is not enforced.
    :param connections_per_node: The most connections to one node. The default is 1, which any number of tasks share.
    :param retries: A `RetryPolicy`.
    :param namespace: The namespace of the client's operations.
    :param lazy: Connect on first use, so that the application can start while the cache is down.
    :param fail_fast: Fail a call as soon as every node has refused the connection, without backoff.
    :param cluster_id: Accept only the cluster with this hexadecimal id. Without it, the client follows its addresses
        to a new cluster once no member of the old one can be reached, as after a restart of every node.
    :param serializer: How to store other types: ``"json"``, ``"pickle"`` or a `Serializer`. Loading a pickle runs
        code, so use it only if everyone who can write to the cache is trusted.

    Raises InvalidRequest for a bad argument. Opening raises UnavailableError if no address can be reached, and
    AuthenticationFailed for a wrong secret.
    """
    return AsyncClient(
        parse_settings(
            addresses,
            _CONNECTIONS,
            _CONNECTIONS_LIMIT,
            secret=secret,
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
        )
    )
