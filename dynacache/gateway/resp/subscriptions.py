"""Delivers published messages to Redis clients.

A subscriber must poll every node, which is what the native client does. So each subscribed connection has a task that
runs a native subscription on the node's own client.
"""

from collections.abc import Callable, Sequence
from dataclasses import dataclass, field

import trio

from dynacache.client.channels import Message
from dynacache.client.io.asynchronous.client import AsyncClient
from dynacache.client.io.asynchronous.subscription import AsyncSubscription
from dynacache.errors import DynacacheError, Overloaded
from dynacache.gateway.resp.client import Client
from dynacache.gateway.resp.commands.pubsub import deliver
from dynacache.gateway.resp.mapping import value_bytes
from dynacache.gateway.resp.replies import CommandError, translated
from dynacache.server.data_loop import DataLoop

_Done = Callable[[CommandError | None], None]


@dataclass(eq=False, slots=True)
class _Subscriber:
    scope: trio.CancelScope = field(default_factory=trio.CancelScope)
    subscription: AsyncSubscription[Message] | None = None


@dataclass(eq=False, slots=True)
class Subscriptions:
    """The native subscriptions of one listener, by connection."""

    loop: DataLoop
    native: AsyncClient
    nursery: trio.Nursery
    _subscribers: dict[int, _Subscriber] = field(default_factory=dict, init=False)

    def change(self, client: Client, channels: Sequence[bytes], patterns: Sequence[bytes], done: _Done) -> None:
        """Replace a connection's channels and patterns. One change runs at a time."""
        self.loop.share()
        subscriber = self._subscribers.get(client.number)
        if subscriber is None:
            subscriber = self._subscribers[client.number] = _Subscriber()
            self.nursery.start_soon(self._listen, client, subscriber, channels, patterns, done)
        else:
            self.nursery.start_soon(self._change, client, subscriber, channels, patterns, done)

    def end(self, client: Client) -> None:
        """End a connection's subscription, if it has one."""
        if (subscriber := self._subscribers.pop(client.number, None)) is not None:
            subscriber.scope.cancel()

    async def _change(
        self, client: Client, subscriber: _Subscriber, channels: Sequence[bytes], patterns: Sequence[bytes], done: _Done
    ) -> None:
        assert subscriber.subscription is not None
        try:
            await subscriber.subscription.change(*channels, patterns=patterns)
        except DynacacheError as error:
            done(translated(error))
            return
        if not channels and not patterns:
            self.end(client)
        done(None)

    async def _listen(
        self, client: Client, subscriber: _Subscriber, channels: Sequence[bytes], patterns: Sequence[bytes], done: _Done
    ) -> None:
        native = self.native.namespace(client.channel_namespace)
        with subscriber.scope:
            try:
                async with native.listen(*channels, patterns=patterns) as subscription:
                    subscriber.subscription = subscription
                    done(None)
                    await self._forward(client, subscription)
            except DynacacheError as error:
                self.end(client)
                connection = self.loop.transport.by_number.get(client.number)
                if subscriber.subscription is None:
                    done(translated(error))
                elif connection is not None:
                    self.loop.transport.refuse(connection, error)

    async def _forward(self, client: Client, subscription: AsyncSubscription[Message]) -> None:
        """Like Redis, disconnect a subscriber that is too slow, so that it knows that it has missed messages."""
        connection = self.loop.transport.by_number.get(client.number)
        async for item in subscription:
            self.loop.share()
            if connection is None or connection.blocked or (not isinstance(item, Message) and item.count):
                raise Overloaded("this subscriber does not keep up with its messages")
            if error := self.loop.transport.access.withdrawal(connection.grant):
                raise error
            if isinstance(item, Message):
                assert isinstance(item.channel, bytes)
                deliver(client, item.channel, value_bytes(item.flags, item.payload))
