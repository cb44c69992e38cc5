"""Pub/sub over HTTP: a route to publish, and a stream of server-sent events.

A stream is an ordinary subscription of the gateway's client. It polls only as fast as the HTTP client reads, so a slow
reader loses messages at the nodes and is told so, and one that stops reading is disconnected. Until then it
holds a batch of events from each node. Those are shared by all streams, and their total size is bounded.
"""

import contextlib
import hashlib
import json
import weakref
from collections.abc import Awaitable, Callable
from typing import Any, Final

import attrs
import trio
from starlette.responses import Response
from starlette.types import Receive, Scope, Send

from dynacache.client.channels import Listening, Message, listening
from dynacache.client.io.asynchronous.subscription import AsyncSubscription
from dynacache.client.watching import EventsLost, Interest
from dynacache.errors import DynacacheError
from dynacache.gateway.http.api.arguments import KEY, KEYS, KEYS_LIMIT, PATTERN, VALUE, list_of
from dynacache.gateway.http.api.operations import Invocation, endpoint, success, success_schema
from dynacache.gateway.http.api.values import key_to_json, to_json
from dynacache.server.server import Server

KEEP_ALIVE_S: Final = 15.0
"""A quiet stream gets a comment this often, so that proxies keep it open."""

_CREDENTIAL_CHECK_S: Final = 1.0
_HELD_VALUES: Final = 4
"""All streams together hold events of at most this many times the size of the largest value."""
_EVENT_BYTES: Final = 400
_CHUNK_BYTES: Final = 32 * 1024
_PREFIX: Final = "/api/v1"
_MEDIA_TYPE: Final = "text/event-stream"


def _event(name: str, document: object) -> bytes:
    """JSON in ASCII has no line breaks, so no message can end its event."""
    return b"event: %b\ndata: %b\n\n" % (name.encode(), json.dumps(document, allow_nan=False).encode())


@attrs.define(eq=False)
class _Event:
    """An encoded message, counted for as long as any stream holds it."""

    text: bytes
    owner: "_Events"

    def __del__(self) -> None:
        self.owner.held_bytes -= len(self.text) + _EVENT_BYTES


@attrs.define(eq=False)
class _Events:
    """The messages that wait to be written to a node's streams."""

    limit_bytes: int
    held_bytes: int = 0
    _by_content: weakref.WeakValueDictionary[object, _Event] = attrs.field(factory=weakref.WeakValueDictionary)

    def encode(self, message: Message) -> _Event | None:
        """Return a message's event, or None if there is no room for it."""
        content = message.channel, message.flags, hashlib.blake2b(message.payload, digest_size=16).digest()
        event = self._by_content.get(content)
        if event is None and self.held_bytes < self.limit_bytes:
            assert isinstance(message.channel, bytes)
            text = _event("message", {"channel": key_to_json(message.channel), **to_json("data", message.data)})
            event = self._by_content[content] = _Event(text, self)
            self.held_bytes += len(text) + _EVENT_BYTES
        return event


_events: "weakref.WeakKeyDictionary[Server, _Events]" = weakref.WeakKeyDictionary()


@attrs.frozen
class _Streaming(Interest[_Event]):
    """Encodes messages as they arrive, so that no stream keeps a copy of its own."""

    listening: Listening
    events: _Events

    def request(self, number: int) -> list[Any]:
        return self.listening.request(number)

    def items(self, node: str, fields: list[Any], asked_s: float) -> list[_Event | EventsLost]:
        return [
            each if isinstance(each, EventsLost) else self.events.encode(each) or EventsLost(node, 1)
            for each in self.listening.items(node, fields, asked_s)
        ]


class _EventStream(Response):
    """Sends the items of an open subscription until the client disconnects or the node stops, and then closes it."""

    media_type = _MEDIA_TYPE

    def __init__(self, call: Invocation, messages: AsyncSubscription[_Event]) -> None:
        self.status_code, self._call, self._messages = 200, call, messages
        self.init_headers({"x-accel-buffering": "no"})

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        async def write(body: bytes) -> None:
            await send({"type": "http.response.body", "body": body, "more_body": bool(body)})

        async def disconnected() -> None:
            while (await receive())["type"] != "http.disconnect":
                pass

        async def finish_after(work: Callable[..., Awaitable[Any]], *arguments: Any) -> None:
            await work(*arguments)
            nursery.cancel_scope.cancel()

        async with contextlib.AsyncExitStack() as stack:
            stack.push_async_exit(self._messages)
            await send({"type": "http.response.start", "status": 200, "headers": self.raw_headers})
            if scope["method"] != "HEAD":
                async with trio.open_nursery() as nursery:
                    nursery.start_soon(finish_after, disconnected)
                    nursery.start_soon(finish_after, self._call.gateway.stopping.wait)
                    nursery.start_soon(finish_after, self._relay, write)
        await write(b"")

    async def _relay(self, write: Callable[[bytes], Awaitable[None]]) -> None:
        await write(b": listening\n\n")
        try:
            while True:
                item = await self._next()
                if isinstance(item, _Event):
                    for start in range(0, len(item.text), _CHUNK_BYTES):
                        await write(item.text[start : start + _CHUNK_BYTES])
                else:
                    await write(b":\n\n" if item is None else _event("lost", {"node": item.node, "count": item.count}))
                del item
                await trio.lowlevel.checkpoint()
        except DynacacheError as error:
            await write(_event("failed", {"error": type(error).__name__, "detail": str(error)}))

    async def _next(self) -> _Event | EventsLost | None:
        """Return the next item, or None when a keep-alive is due. Raises once the credential has been withdrawn."""
        item, until_s = None, trio.current_time() + KEEP_ALIVE_S
        while item is None and (left_s := until_s - trio.current_time()) > 0:
            item = await self._messages.get(min(left_s, _CREDENTIAL_CHECK_S))
            self._call.gateway.check_credential()
        return item


async def _publish(call: Invocation) -> Response:
    channel, data = call.arguments["channel"], call.arguments["data"]
    return success(receivers=await call.cache.publish(channel, data, timeout=call.options["timeout"]))


async def _listen(call: Invocation) -> Response:
    channels, patterns = call.arguments.get("channel", ()), call.arguments.get("pattern", ())
    cache, server = call.cache, call.gateway.server
    events = _events.setdefault(server, _Events(_HELD_VALUES * server.config.memory.value_limit_bytes))
    interest = _Streaming(listening(cache.requests.head, cache.requests.codec, channels, patterns), events)
    messages = AsyncSubscription(cache.carrier, interest, call.options["timeout"] or cache.carrier.timeout_s, cache.run)
    return _EventStream(call, await messages.__aenter__())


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
