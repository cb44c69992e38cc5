"""Pub/sub over HTTP: a route to publish, and a stream of server-sent events.

A stream is an ordinary subscription of the gateway's client. It polls only as fast as the HTTP client reads, so a slow
reader loses messages at the nodes and is told so, and one that stops reading is disconnected. Until then it
holds a batch of events from each node. Those are shared by all streams, and their total size is bounded.
"""

import json
import re
import weakref
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from functools import partial
from typing import Any, Final

import attrs
import trio

from dynacache.client.channels import Listening, Message, listening
from dynacache.client.io.asynchronous.subscription import AsyncSubscription
from dynacache.common.interests import EventsLost, Interest
from dynacache.errors import DynacacheError, Overloaded
from dynacache.server.gateway.http.api.arguments import KEY, KEYS, KEYS_LIMIT, PATTERN, VALUE, list_of
from dynacache.server.gateway.http.api.operations import Invocation, endpoint, success, success_schema
from dynacache.server.gateway.http.api.rendering import with_value
from dynacache.server.gateway.http.api.values import Stored, key_to_json
from dynacache.server.gateway.http.endpoints import Gateway, Stream
from dynacache.server.gateway.http.messages import Part, Response, Write, pieces_of
from dynacache.server.gateway.http.steps import Steps
from dynacache.server.server import Server

KEEP_ALIVE_S: Final = 15.0
"""A quiet stream gets a comment this often, so that proxies keep it open."""
MEMORY_PER_STREAM_BYTES: Final = 256 * 1024
"""A node allows one stream for this much of its memory limit. An idle one takes about 35 KiB."""

_LEAST_STREAMS: Final = 256
_HELD_VALUES: Final = 4
"""All streams together hold events of at most this many times the size of the largest value."""
_EVENT_BYTES: Final = 400
_CHUNK_BYTES: Final = 32 * 1024
_NOT_ASCII: Final = re.compile("[^\0-\x7f]+")
_PREFIX: Final = "/api/v1"
_MEDIA_TYPE: Final = "text/event-stream"


def _event(name: str, document: object) -> bytes:
    return b"event: %b\ndata: %b\n\n" % (name.encode(), json.dumps(document).encode())


def _in_ascii(text: bytes) -> bytes:
    """JSON in ASCII has nothing that a reader could take for a line break."""
    return text if text.isascii() else _NOT_ASCII.sub(lambda found: json.dumps(found[0])[1:-1], text.decode()).encode()


@attrs.define(eq=False)
class _Event:
    """A message, counted for as long as any stream holds it."""

    channel: bytes
    data: Stored
    owner: "_Events"

    def __del__(self) -> None:
        self.owner.held_bytes -= len(self.data.payload) + _EVENT_BYTES

    async def send(self, write: Write) -> None:
        parts = await _finished(with_value({"channel": key_to_json(self.channel)}, "data", self.data, {}, _CHUNK_BYTES))
        text = b"event: message\ndata: "
        for piece in pieces_of(parts):
            text += _in_ascii(piece)
            if len(text) >= _CHUNK_BYTES:
                await write(text)
                text = b""
        await write(text + b"\n\n")


async def _finished(steps: Steps[list[Part]]) -> list[Part]:
    try:
        while True:
            next(steps)
            await trio.lowlevel.checkpoint()
    except StopIteration as stop:
        return list(stop.value)


@attrs.define(eq=False)
class _Events:
    """The messages that wait to be written to a node's streams."""

    limit_bytes: int
    held_bytes: int = 0
    _by_content: weakref.WeakValueDictionary[object, _Event] = attrs.field(factory=weakref.WeakValueDictionary)

    def encode(self, message: Message) -> _Event | None:
        """Return a message's event, or None if there is no room for it."""
        content = message.channel, message.flags, message.payload
        event = self._by_content.get(content)
        if event is None and self.held_bytes < self.limit_bytes:
            assert isinstance(message.channel, bytes)
            event = self._by_content[content] = _Event(message.channel, Stored(message.flags, message.payload), self)
            self.held_bytes += len(message.payload) + _EVENT_BYTES
        return event


_events: "weakref.WeakKeyDictionary[Server, _Events]" = weakref.WeakKeyDictionary()


@attrs.frozen
class _Streaming(Interest[_Event]):
    """Shares messages as they arrive, so that no stream keeps a copy of its own."""

    listening: Listening
    events: _Events

    def request(self, number: int) -> list[Any]:
        return self.listening.request(number)

    def items(self, node: str, fields: list[Any], asked_s: float) -> list[_Event | EventsLost]:
        return [
            each if isinstance(each, EventsLost) else self.events.encode(each) or EventsLost(node, 1)
            for each in self.listening.items(node, fields, asked_s)
        ]


@asynccontextmanager
async def _subscribed(gateway: Gateway, stream: Stream, messages: AsyncSubscription[_Event]) -> AsyncIterator[None]:
    """Open a stream's subscription. Raises Overloaded if the node has too many."""
    config = gateway.server.config
    limit = max(_LEAST_STREAMS, (config.memory.limit_bytes or config.storage.limit_bytes) // MEMORY_PER_STREAM_BYTES)
    if len(gateway.streams) >= limit:
        raise Overloaded(f"this node has reached its limit of {limit} event streams; to allow more, raise --memory")
    gateway.streams.add(stream)
    try:
        async with messages:
            yield
    finally:
        gateway.streams.remove(stream)


async def _stream(gateway: Gateway, messages: AsyncSubscription[_Event], is_wanted: bool, write: Write) -> None:
    """Subscribe, and send the items until the client disconnects or the node stops."""

    async def end_at_stop() -> None:
        await gateway.stopping.wait()
        nursery.cancel_scope.cancel()

    stream = Stream(gateway.check_credential)
    async with _subscribed(gateway, stream, messages):
        await write(b": listening\n\n")
        async with trio.open_nursery() as nursery:
            nursery.start_soon(end_at_stop)
            try:
                while is_wanted:
                    item = await _next(stream, messages)
                    if isinstance(item, _Event):
                        await item.send(write)
                    else:
                        lost = item and _event("lost", {"node": item.node, "count": item.count})
                        await write(lost or b":\n\n")
                    del item
            except DynacacheError as error:
                await write(failure_event(error.with_traceback(None)))
            nursery.cancel_scope.cancel()


def failure_event(error: DynacacheError) -> bytes:
    """Return the last event of a stream that an error ends."""
    return _event("failed", {"error": type(error).__name__, "detail": str(error)})


async def _next(stream: Stream, messages: AsyncSubscription[_Event]) -> _Event | EventsLost | None:
    """Return the next item, or None when a keep-alive is due. Raises once the credential has been withdrawn."""
    item = None
    with trio.CancelScope() as stream.waiting:
        item = await messages.get(KEEP_ALIVE_S)
    stream.check_credential()
    return item


def _publish(call: Invocation) -> Steps[Response]:
    sent = call.requests.publish(call.arguments["channel"], call.arguments.pop("data"), timeout=call.options["timeout"])
    return success(receivers=(yield from call.execute(sent)))


def _listen(call: Invocation) -> Response:
    channels = call.arguments.get("channel", ())
    patterns = call.arguments.get("pattern", ())
    client = call.gateway.client
    server = call.gateway.server
    events = _events.setdefault(server, _Events(_HELD_VALUES * server.config.memory.value_limit_bytes))
    interest = _Streaming(listening(call.requests.head, call.requests.codec, channels, patterns), events)
    timeout_s = call.options["timeout"] or client.executor.timeout_s
    messages = AsyncSubscription(client.executor, interest, timeout_s, client.run)
    stream = partial(_stream, call.gateway, messages, call.request.method != b"HEAD")
    return Response([], _MEDIA_TYPE, headers={"x-accel-buffering": "no"}, stream=stream)


_PUBLISH: Final = endpoint(
    "POST",
    "/publish",
    "Publish a message",
    _publish,
    {"channel": KEY, "data": VALUE},
    {},
    success_schema(receivers={"type": "integer"}),
    prefix=_PREFIX,
)
_LISTEN: Final = endpoint(
    "GET",
    "/listen",
    "Receive messages as server-sent events",
    _listen,
    {},
    {"channel": KEYS, "pattern": list_of(PATTERN, KEYS_LIMIT)},
    {},
    prefix=_PREFIX,
)
_STREAM: Final = {"description": "An endless stream.", "content": {_MEDIA_TYPE: {"schema": {"type": "string"}}}}

ENDPOINTS: Final = (
    _PUBLISH,
    attrs.evolve(_LISTEN, operation={**(_LISTEN.operation or {}), "responses": {"200": _STREAM}}),
)
