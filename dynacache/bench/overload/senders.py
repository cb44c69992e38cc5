"""The two clients of the benchmark. Each repeats one kind of call, and records the outcomes.

redis-py runs out of CPU long before Redis does, so it could not overload it. ``RedisTarget`` therefore sends commands
that were encoded in advance. Otherwise it acts like a blocking connection pool, the usual guard against overload.
"""

import asyncio
import contextlib
import itertools
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator, Sequence
from typing import Final

import attrs

import dynacache
from dynacache.bench.load.resp import encode_command
from dynacache.bench.overload.figures import Call
from dynacache.errors import DynacacheError

POOL_TIMEOUT_S: Final = 0.5
"""A call to a Redis port fails, unsent, if no connection is free within this time."""
_REPLY_TIMEOUT_S: Final = 30.0
_TTL_S: Final = 600
_WAIT: Final = encode_command(b"WAIT", b"1", b"2000")


@attrs.frozen
class Workload:
    """Each call writes the keys of the next batch, or reads its first key."""

    batches: Sequence[Sequence[str]]
    value: bytes
    """It has no line break."""
    is_read: bool = False


@attrs.define(eq=False)
class Sender:
    """Starts calls without waiting for them."""

    start: Callable[[], object]
    on_end: Callable[[], object] | None = None
    calls: list[Call] = attrs.field(factory=list)

    def record(self, began_s: float, *, succeeded: bool) -> None:
        """Record a call that has just ended."""
        self.calls.append(Call(began_s, time.monotonic(), succeeded))
        if self.on_end is not None:
            self.on_end()


@attrs.frozen
class NativeTarget:
    """A cluster, used through the async client with its default options."""

    addresses: Sequence[str]

    @contextlib.asynccontextmanager
    async def open(self, workload: Workload) -> AsyncIterator[Sender]:
        """Connect. The block exits once all calls have ended."""
        batches = itertools.cycle(workload.batches)

        def send(keys: Sequence[str]) -> Awaitable[object]:
            if workload.is_read:
                return cache.get(keys[0])
            return cache.set_many(dict.fromkeys(keys, workload.value), ttl=_TTL_S)

        async def call(began_s: float) -> None:
            try:
                await send(next(batches))
            except DynacacheError:
                sender.record(began_s, succeeded=False)
            else:
                sender.record(began_s, succeeded=True)

        async with dynacache.connect(self.addresses) as cache, asyncio.TaskGroup() as tasks:
            sender = Sender(lambda: tasks.create_task(call(time.monotonic())))
            yield sender


@attrs.frozen
class RedisTarget:
    """Local Redis ports, used through a pool of connections. A write is a pipeline of SET commands."""

    ports: Sequence[int]
    connections: int
    needs_wait: bool
    """Without WAIT, the server would acknowledge a write that no replica has."""

    @contextlib.asynccontextmanager
    async def open(self, workload: Workload) -> AsyncIterator[Sender]:
        """Connect. The block exits once all calls have ended."""
        requests = itertools.cycle([self._encode(workload, keys) for keys in workload.batches])
        waiting: asyncio.Queue[float | None] = asyncio.Queue()
        sender = Sender(lambda: waiting.put_nowait(time.monotonic()))
        async with asyncio.TaskGroup() as tasks:
            for port in itertools.islice(itertools.cycle(self.ports), self.connections):
                connection = _Connection(*await asyncio.open_connection("127.0.0.1", port))
                tasks.create_task(connection.serve(waiting, requests, sender))
            yield sender
            for _ in range(self.connections):
                waiting.put_nowait(None)

    def _encode(self, workload: Workload, keys: Sequence[str]) -> "_Pipeline":
        if workload.is_read:
            return _Pipeline(encode_command(b"GET", keys[0].encode()), 1)
        commands = [encode_command(b"SET", key.encode(), workload.value, b"EX", b"%d" % _TTL_S) for key in keys]
        if self.needs_wait:
            commands.append(_WAIT)
        return _Pipeline(b"".join(commands), len(commands))


Target = NativeTarget | RedisTarget


@attrs.frozen
class _Pipeline:
    data: bytes
    commands: int


@attrs.frozen
class _Connection:
    reader: asyncio.StreamReader
    writer: asyncio.StreamWriter

    async def serve(self, waiting: asyncio.Queue[float | None], requests: Iterator[_Pipeline], sender: Sender) -> None:
        """Make the waiting calls, which are given by their start times, until None."""
        with contextlib.closing(self.writer):
            while (began_s := await waiting.get()) is not None:
                is_in_time = time.monotonic() - began_s < POOL_TIMEOUT_S
                sender.record(began_s, succeeded=is_in_time and await self._ask(next(requests)))

    async def _ask(self, pipeline: _Pipeline) -> bool:
        self.writer.write(pipeline.data)
        replies = b""
        async with asyncio.timeout(_REPLY_TIMEOUT_S):
            while not is_complete(replies, pipeline.commands):
                received = await self.reader.read(65_536)
                if not received:
                    raise ConnectionResetError("the server closed a connection")
                replies += received
        return is_success(replies)


def is_complete(replies: bytes, commands: int) -> bool:
    """Return whether all replies have arrived. Each is one line, except the value that a lone GET has found."""
    is_hit = replies.startswith(b"$") and not replies.startswith(b"$-")
    return replies.count(b"\n") >= commands + is_hit


def is_success(replies: bytes) -> bool:
    """Return whether no reply is an error, or that of a WAIT that reached no replica."""
    has_error = replies.startswith(b"-") or b"\n-" in replies
    return not has_error and not replies.endswith(b":0\r\n")
