"""Pub/sub over HTTP: a route to publish, and a stream of server-sent events.

A stream is an ordinary subscription of the gateway's client. It polls only as fast as the HTTP client reads, so a slow
reader loses messages at the nodes and is told so, and one that stops reading is disconnected.
"""

import contextlib
import json
from collections.abc import Awaitable, Callable
from typing import Any, Final

import attrs
import trio
from starlette.responses import Response
from starlette.types import Receive, Scope, Send

from dynacache.client.channels import Message
from dynacache.client.io.asynchronous.subscription import AsyncSubscription
from dynacache.client.watching import EventsLost
from dynacache.errors import DynacacheError
from dynacache.gateway.http.api.arguments import KEY, KEYS, KEYS_LIMIT, PATTERN, VALUE, list_of
from dynacache.gateway.http.api.operations import Invocation, endpoint, success, success_schema
from dynacache.gateway.http.api.values import key_to_json, to_json

__all__ = ["ENDPOINTS", "KEEP_ALIVE_S"]

KEEP_ALIVE_S: Final = 15.0
"""A quiet stream gets a comment this often, so that proxies keep it open."""

_PREFIX: Final = "/api/v1"
_MEDIA_TYPE: Final = "text/event-stream"


def _event(name: str, document: object) -> bytes:
    """JSON in ASCII has no line breaks, so no message can end its event."""
    return b"event: %b\ndata: %b\n\n" % (name.encode(), json.dumps(document, allow_nan=False).encode())


def _event_of(item: Message | EventsLost) -> bytes:
    if isinstance(item, EventsLost):
        return _event("lost", {"node": item.node, "count": item.count})
    assert isinstance(item.channel, bytes)
    return _event("message", {"channel": key_to_json(item.channel), **to_json("data", item.data)})


class _EventStream(Response):
    """Sends the items of an open subscription until the client disconnects or the node stops, and then closes it."""

    media_type = _MEDIA_TYPE

    def __init__(self, call: Invocation, messages: AsyncSubscription[Message]) -> None:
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
                item = await self._messages.get(KEEP_ALIVE_S)
                await write(b":\n\n" if item is None else _event_of(item))
                await trio.lowlevel.checkpoint()
        except DynacacheError as error:
            await write(_event("failed", {"error": type(error).__name__, "detail": str(error)}))


async def _publish(call: Invocation) -> Response:
    channel, data = call.arguments["channel"], call.arguments["data"]
    return success(receivers=await call.cache.publish(channel, data, timeout=call.options["timeout"]))


async def _listen(call: Invocation) -> Response:
    channels, patterns = call.arguments.get("channel", ()), call.arguments.get("pattern", ())
    messages = call.cache.listen(*channels, patterns=patterns, timeout=call.options["timeout"])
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
