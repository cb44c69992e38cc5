"""The synchronous client, for threads.

What: `Client` connects when it is made; its operations are those of `dynacache.client.requests`, returning at once with
their result. Any number of threads may share one client.

Invariant: what an operation takes, means and documents is written down once, in `Requests`; here it is only carried to
its end by `BlockingSession`.

Why: the asynchronous client, this one and the two pipelines then cannot drift apart.
"""

import functools
from collections.abc import Callable, Iterable, Iterator, Sequence
from typing import Any, Concatenate, Literal, ParamSpec, TypeVar

from dynacache.client import many
from dynacache.client.calls import Call
from dynacache.client.handles.base import AtOnce, Steps
from dynacache.client.handles.typed import Typed
from dynacache.client.io.batches import Batch
from dynacache.client.io.blocking.session import BlockingSession
from dynacache.client.io.blocking.subscription import Subscription
from dynacache.client.io.pipelines import Pipeline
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

__all__ = ["CacheSession", "Client", "Namespace", "Operations"]

P = ParamSpec("P")
R = TypeVar("R")

_CONNECTIONS, _CONNECTIONS_LIMIT = 16, 1024


def _carried_out(
    build: Callable[Concatenate[Requests, P], Call[R]],
) -> Callable[Concatenate["Operations", P], R]:
    """The operation of the client that carries what `build` builds to its end."""

    def operation(self: "Operations", /, *args: P.args, **kwargs: P.kwargs) -> R:
        return self.carry(build(self.requests, *args, **kwargs))

    functools.update_wrapper(operation, build)
    return operation


def _bulk(build: Callable[Concatenate[Requests, P], many.Bulk[R]]) -> Callable[Concatenate["Operations", P], R]:
    """Make a client method from a function that builds several calls."""

    def operation(self: "Operations", /, *args: P.args, **kwargs: P.kwargs) -> R:
        calls, result = build(self.requests, *args, **kwargs)
        self.run(calls)
        return result(wall_ms_now())

    functools.update_wrapper(operation, build)
    return operation


class Operations(Typed[AtOnce]):
    """The operations, for whoever builds calls and carries them to their end."""

    __slots__ = ()

    requests: Requests

    @property
    def carrier(self) -> BlockingSession:
        """Where connections and members are known."""
        raise NotImplementedError

    def run(self, calls: Sequence[Call[Any]]) -> None:
        """Carry calls to their ends."""
        raise NotImplementedError

    def carry(self, call: Call[R]) -> R:
        """Carry one call to its end and return its result."""
        self.run((call,))
        return call.result(wall_ms_now())

    def carry_steps(self, steps: Steps[R]) -> R:
        """Carry calls to their ends, one batch after the other, and return what they come to."""
        results: Any = None
        while True:
            try:
                calls = steps.send(results)
            except StopIteration as ended:
                result: R = ended.value
                return result
            self.run(calls)
            results = [call.result(wall_ms_now()) for call in calls]

    get = _carried_out(Requests.get)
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
    owners = _carried_out(Requests.owners)
    ping = _carried_out(Requests.ping)
    report = _carried_out(Requests.report)
    command = _carried_out(Requests.command)
    settings = _carried_out(Requests.settings)
    configure = _carried_out(Requests.configure)
    status = _carried_out(Requests.status)
    scan_page = _carried_out(Requests.scan_page)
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
    ) -> Iterator[bytes]:
        """Every key of the namespace with a prefix, and of a pattern if one is given (``*``, ``?``, ``[a-z]``, as in
        Redis), as bytes, in no order that means anything.

        A key that is there throughout is returned, and none twice; one that comes or goes meanwhile may or may not be.
        ``level``: "one" asks one owner of each partition, "quorum" and "all" ask all and need a majority or every one
        of them. ``count``: keys asked for at a time. ``timeout``: seconds for one page.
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
    ) -> Subscription:
        """Be told of changes to keys with a prefix, at every node; ``changes``: some of "set", "delete", "expire" and
        "evict" (all by default). The namespace must have key events on.

        Use it as ``with client.subscribe("user:") as events:`` and iterate, ``for event in events:``. Each item
        is a `KeyEvent`, or an `EventsLost` that says how many were not taken in time. ``timeout``: seconds within which
        to begin. Raises Overloaded if a node has no place for another subscription; leaving the block frees them.
        """
        return Subscription(
            self.carrier,
            watch(self.requests.head, prefix, changes),
            checked_timeout_s(timeout or self.requests.options.timeout_s),
        )

    def pipeline(self) -> Pipeline:
        """Collect operations in a ``with`` block, and send them together at its end."""
        return Pipeline(self.requests, self.run)

    def atomic(self, *, level: LevelName | None = None, timeout: Duration | None = None) -> Batch:
        """Collect writes in a ``with`` block, and do them as one at its end: all of them, or none.

        The keys have a hash tag in common, as ``{user:7}:cart`` and ``{user:7}:profile`` do, and each comes once.
        Raises ConditionFailed, with nothing changed, where a condition does not hold.
        """
        return Batch(self.requests, level, timeout, run=self.run)

    def namespace(self, name: str) -> "Namespace":
        """Return the operations on another namespace, "" being the default one; raises InvalidRequest for a name that
        is none."""
        return Namespace(self, name)

    def session(self, token: str | None = None) -> "CacheSession":
        """Return the operations of one user, who always finds what he has written and never sees anything go back.

        ``token``: what an earlier session of the user, of any process, said of itself (`CacheSession.token`); None
        begins a new one. Raises InvalidRequest for a text that is no token.
        """
        return CacheSession(self, SessionMemory() if token is None else parse_token(token))


class Namespace(Operations):
    """The operations of a client on the keys of one namespace. It lives as long as its client, and is as easily made as
    thrown away."""

    __slots__ = ("_client", "name", "requests")

    def __init__(self, client: Operations, name: str) -> None:
        """Of a client, which may be such a handle itself."""
        self._client = client
        self.name = name
        self.requests = client.requests.of_namespace(name)

    @property
    def carrier(self) -> BlockingSession:
        """The client's."""
        return self._client.carrier

    def run(self, calls: Sequence[Call[Any]]) -> None:
        """Carry calls to their ends over the client's connections."""
        self._client.run(calls)


class CacheSession(Operations):
    """The operations of a client as one user's session; what `AsyncCacheSession` says holds here. Threads may share
    it."""

    __slots__ = ("_client", "_memory", "requests")

    def __init__(self, client: Operations, memory: SessionMemory) -> None:
        """Of a client or a handle on one."""
        self._client = client
        self._memory = memory
        self.requests = requests_of_session(client.requests)

    @property
    def token(self) -> str:
        """What the session has seen until now, as text for an HTTP header or a URL: at most 1,042 characters."""
        with self.carrier.pool.lock:
            return self._memory.token()

    @property
    def carrier(self) -> BlockingSession:
        """The client's."""
        return self._client.carrier

    def run(self, calls: Sequence[Call[Any]]) -> None:
        """Carry calls to their ends over the client's connections."""
        with self.carrier.pool.lock:
            opened = self._memory.begin(calls)
        try:
            self._client.run(calls)
        finally:
            with self.carrier.pool.lock:
                self._memory.end(opened)


class Client(BlockingSession, Operations):
    """Operations on the cache. Any number of threads may share one client; close it, or use it in a ``with`` block.

    Keys are str or bytes of 1 to 1,024 bytes; values are bytes, str, int, float, bool, None, and lists and maps of
    these. ``level`` and ``timeout`` (seconds) override the client's own for one operation. Every error is one of
    `dynacache.errors`: one whose ``definite`` is true changed nothing, any other may have.
    """

    def __init__(
        self,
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
    ) -> None:
        """Connect to the first address that answers.

        The arguments are those of `dynacache.connect`, except that ``connections_per_node`` (default 16) is the number
        of threads that can use one node at a time.

        Raises InvalidRequest for a bad argument, UnavailableError if no address can be reached, and
        AuthenticationFailed for a wrong secret.
        """
        super().__init__(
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
