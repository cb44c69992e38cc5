"""Delivers published messages to Redis clients.

A subscriber must poll every node, which is what the native client does. So each subscribed connection has a task that
runs a native subscription on the node's own client.

This node's channels are changed directly, as a command is parsed, and the native subscription only polls it. The other
nodes are sent updates (``redis.channel_updates``) without waiting for earlier ones, which their one connection keeps
in order.
"""

from collections import deque
from collections.abc import Awaitable, Callable, Iterable, Mapping, Sequence
from contextlib import suppress
from functools import partial
from typing import Any, Final

import attrs
import trio

from dynacache.client.calls import Call
from dynacache.client.channels import Listening, Message
from dynacache.client.io.asynchronous.client import AsyncClient
from dynacache.client.io.asynchronous.subscription import AsyncSubscription
from dynacache.client.watching import age_ms
from dynacache.common.entropy import draw_random, monotonic_now
from dynacache.common.interests import EventsLost
from dynacache.common.namespaces.names import prefix
from dynacache.common.namespaces.notifications import subject_of
from dynacache.common.wire.channel_names import is_sharded, name_of
from dynacache.common.wire.messages import DONE, LISTEN, SUBSCRIBED
from dynacache.common.wire.patterns import compile_pattern
from dynacache.common.wire.requests import RESULT_AT, field_of
from dynacache.core.node import Node
from dynacache.core.redis.channel_updates import ChannelUpdate, ChannelUpdates
from dynacache.core.redis.client import Client
from dynacache.core.redis.mapping import value_bytes
from dynacache.core.redis.replies import Push
from dynacache.core.redis.slots import fails_as_one_server
from dynacache.core.security.grants import Grant
from dynacache.errors import DynacacheError, Overloaded, UnavailableError, UncertainError
from dynacache.server.connections import Connection
from dynacache.server.data_loop import DataLoop
from dynacache.server.gateway.security import reopen_after_bugs
from dynacache.server.transport import INTERNAL_ERROR

_SENDING_LIMIT: Final = 16
"""Updates that one connection may have on their way to the other nodes."""
_LINGER_S: Final = 10.0
"""How long a subscription without channels is kept for the next one."""
_CONNECT_S: Final = 2.0
_TOO_SLOW: Final = "this subscriber does not keep up with its messages"


@attrs.frozen(eq=False)
class _Listening(Listening):
    """Reports only gaps, because a loss closes the connection, and a rolling restart must not."""

    def losses(self, node: str, *, has_gap: bool) -> list[EventsLost]:
        return super().losses(node, has_gap=has_gap) if has_gap else []


@attrs.define(eq=False)
class SubscriptionChange:
    """One command. ``done`` is called when every reachable node has it."""

    channels: Sequence[bytes]
    patterns: Sequence[bytes]
    is_adding: bool
    done: Callable[[], None]
    asked_s: float = attrs.field(factory=monotonic_now, init=False)


@attrs.define(eq=False)
class _Subscriber:
    """The subscription of one connection."""

    node: Node
    client: Client
    native: AsyncClient
    number: int
    """Its number on this node."""
    namespace: str
    scope: trio.CancelScope = attrs.field(factory=trio.CancelScope)
    subscription: AsyncSubscription[Message] = attrs.field(init=False)
    has_begun: trio.Event = attrs.field(factory=trio.Event)
    sending: trio.Semaphore = attrs.field(factory=lambda: trio.Semaphore(_SENDING_LIMIT))
    updates: ChannelUpdates = attrs.field(factory=ChannelUpdates)
    is_due: bool = False
    """A task is about to send the latest changes."""
    pending: deque[SubscriptionChange] = attrs.field(factory=deque)
    confirmed: int = 0
    """The number of changes before those in ``pending``."""
    progressed: trio.Event = attrs.field(factory=trio.Event)
    channels: dict[bytes, float] = attrs.field(factory=dict)
    patterns: dict[bytes, float] = attrs.field(factory=dict)
    """The names whose confirmation the client has been sent, each with the time when it asked."""
    matchers: dict[bytes, Callable[[bytes], object]] = attrs.field(factory=dict)
    """The compiled form of each of those patterns."""

    def __attrs_post_init__(self) -> None:
        interest = _Listening(prefix(self.namespace), self.native.requests.codec, (), (), True)
        self.subscription = AsyncSubscription(self.native.executor, interest, self.native.executor.timeout_s, self._run)

    def amend(self, channels: Sequence[bytes], patterns: Sequence[bytes], is_adding: bool) -> None:
        """Change the subscription on this node."""
        self.node.push.channels.amend(self.number, self.client.number, self.namespace, channels, patterns, is_adding)

    async def _run(self, calls: Sequence[Call[Any]]) -> None:
        """Run the subscription's requests. Its interest is empty, so each ``LISTEN`` is given its names here."""
        endpoints = self.native.executor.router.endpoints
        others = []
        updates = []
        for call in calls:
            endpoint = endpoints.get(call.address) if call.address else None
            if call.message[0] != LISTEN:
                others.append(call)
            elif endpoint is None or endpoint.node_id != self.node.cluster.node_id:
                updates.append((call, self._fill(call)))
                others.append(call)
            elif field_of(call.message, "only_changes"):
                call.reply = [DONE, 0, True]
            else:
                is_late = field_of(call.message, "ages_ms") is not None
                has_gap = is_late and self.number not in self.node.push.channels.subscriptions
                if not self.scope.cancel_called:  # the node may have closed it for being idle
                    self.amend(list(self.client.channels), list(self.client.patterns), True)
                call.reply = [SUBSCRIBED, 0, self.number, has_gap]
        if others:
            await self.native.run(others)
        for call, update in updates:
            if call.error is None and call.reply is not None and (call.reply[0] == SUBSCRIBED or call.reply[RESULT_AT]):
                update.confirm()

    def _fill(self, call: Call[Any]) -> ChannelUpdate:
        """Put the names that another node needs into a ``LISTEN``."""
        may_amend = field_of(call.message, "only_changes")
        update = self.updates.update_for(call.address, self.client.channels, is_whole=not may_amend)
        call.put("channels", update.channels)
        call.put("patterns", list(self.client.patterns))
        call.put("notifications", True)
        if update.removed is not None:
            call.put("removed_channels", update.removed)
        if field_of(call.message, "ages_ms") is not None:
            ages_ms = _ages_ms(update.channels, self.channels) + _ages_ms(self.client.patterns, self.patterns)
            call.put("ages_ms", ages_ms)
        return update

    async def send(self) -> None:
        """Send the changes so far to the other nodes, and confirm them."""
        async with self.sending:
            self.is_due = False
            count = self.confirmed + len(self.pending)
            if self.pending:
                await self.subscription.change()
        await self.has_begun.wait()
        while self.pending and self.confirmed < count:
            self._confirm(self.pending.popleft())
        self.progressed.set()
        self.progressed = trio.Event()

    def _confirm(self, change: SubscriptionChange) -> None:
        self.confirmed += 1
        if change.is_adding:
            for channel in change.channels:
                self.channels.setdefault(channel, change.asked_s)
            for pattern in change.patterns:
                self.patterns.setdefault(pattern, change.asked_s)
                self.matchers[pattern] = compile_pattern(pattern)
        else:
            for channel in change.channels:
                self.channels.pop(channel, None)
            for pattern in change.patterns:
                del self.patterns[pattern], self.matchers[pattern]
        change.done()

    def _may_read(self, grant: Grant, channel: bytes, message: bytes) -> bool:
        return grant.is_unlimited or grant.covers(
            subject_of(self.namespace, channel, message, self.client.database_zero)
        )

    async def pushes(self, channel: bytes, message: bytes, connection: Connection) -> list[Push]:
        """Return a message once for the channel and once for each matching pattern, after their confirmations."""
        client = self.client
        count = self.confirmed + len(self.pending)
        while self.confirmed < count and (
            (channel in client.channels and channel not in self.channels)
            or client.patterns.keys() != self.patterns.keys()
        ):
            await self.progressed.wait()
        grant = connection.grant
        if grant is not None and not self._may_read(grant, channel, message):
            return []
        if is_sharded(channel):
            return [Push([b"smessage", name_of(channel), message])] if channel in self.channels else []
        pushes = [Push([b"message", channel, message])] if channel in self.channels else []
        for pattern, matches in self.matchers.items():
            if matches(channel):
                pushes.append(Push([b"pmessage", pattern, channel, message]))
        return pushes


@attrs.define(eq=False)
class Subscriptions:
    """The native subscriptions of one listener, by connection."""

    loop: DataLoop
    native: AsyncClient
    nursery: trio.Nursery
    _subscribers: dict[int, _Subscriber] = attrs.field(factory=dict, init=False)

    async def stay_connected(self) -> None:
        """Keep a connection to every member, so that a subscription does not have to wait for one."""
        self.nursery.start_soon(reopen_after_bugs, self.native, self.loop.transport)
        while True:
            is_first = self.native.executor.router.table is None  # the first ping only finds the members
            with suppress(UnavailableError):  # the client is being reopened
                await self._connect()
            await trio.sleep(_CONNECT_S / 20 if is_first else _CONNECT_S)

    async def _connect(self) -> None:
        session = self.native.executor
        calls = []
        for endpoint in session.pool.nodes():
            if endpoint.alive and not endpoint.connections:
                calls.append(call := self.native.requests.ping(timeout=_CONNECT_S))
                call.address = endpoint.address
                call.once = True
        await session.run(calls)

    def change(self, node: Node, client: Client, change: SubscriptionChange) -> None:
        """Change a connection's subscription on this node, and start to send it. Raises if this node refuses it."""
        subscriber = self._subscribers.get(client.number) or _Subscriber(
            node, client, self.native, draw_random().getrandbits(62), client.channel_namespace
        )
        subscriber.amend(change.channels, change.patterns, change.is_adding)
        subscriber.updates.changed(change.channels, len(client.channels))
        subscriber.pending.append(change)
        self.loop.share()
        if client.number not in self._subscribers:
            self._subscribers[client.number] = subscriber
            self.nursery.start_soon(self._run, subscriber, partial(self._listen, subscriber))
        if not subscriber.is_due:
            subscriber.is_due = True
            self.nursery.start_soon(self._run, subscriber, subscriber.send)

    def end(self, client: Client) -> None:
        """End a connection's subscription, if it has one."""
        if (subscriber := self._subscribers.pop(client.number, None)) is not None:
            subscriber.node.push.channels.clear(subscriber.number)
            subscriber.scope.cancel()
            subscriber.pending.clear()
            subscriber.has_begun.set()

    async def _run(self, subscriber: _Subscriber, work: Callable[[], Awaitable[None]]) -> None:
        """Run a task of a subscriber. Whatever it raises closes only that connection."""
        try:
            await work()
        except DynacacheError as error:
            self._fail(subscriber, error.with_traceback(None))
        except Exception as error:
            self.loop.transport.report_bug(error)
            self._fail(subscriber, UncertainError(INTERNAL_ERROR))

    async def _listen(self, subscriber: _Subscriber) -> None:
        with subscriber.scope:
            try:
                async with subscriber.subscription:
                    subscriber.has_begun.set()
                    await self._forward(subscriber)
                    self.end(subscriber.client)
            finally:
                del subscriber.subscription  # it refers to the subscriber

    async def _forward(self, subscriber: _Subscriber) -> None:
        """Like Redis, disconnect a subscriber that has missed messages, because it has no other way to know."""
        connection = self.loop.transport.by_number.get(subscriber.client.number)
        while True:
            item = await subscriber.subscription.get(_LINGER_S)
            if item is None:
                if not (subscriber.channels or subscriber.patterns or subscriber.pending):
                    return
                await trio.sleep(0.1)  # a subscription that the stopping client has closed does not wait
                continue
            self.loop.share()
            if isinstance(item, EventsLost) and item.count is None:
                raise Overloaded(f"this subscriber may have missed messages while {item.node} was unreachable")
            if isinstance(item, EventsLost) or connection is None:
                raise Overloaded(_TOO_SLOW)
            if error := self.loop.transport.access.withdrawal(connection.grant):
                raise error
            await self._deliver(subscriber, item, connection)
            del item  # each subscriber has its own copy, which must not stay in memory until the next message

    async def _deliver(self, subscriber: _Subscriber, message: Message, connection: Connection) -> None:
        """Raises Overloaded if the subscriber is behind by more than the largest message, or gets too many copies."""
        assert isinstance(message.channel, bytes)
        payload = value_bytes(message.flags, message.payload)
        pushes = await subscriber.pushes(message.channel, payload, connection)
        limits = self.loop.admission.subscribers
        if connection.blocked and connection.output_bytes > limits.value_limit_bytes:
            raise Overloaded(_TOO_SLOW)
        size_bytes = len(pushes) * len(payload)
        if size_bytes > limits.limit_bytes:
            raise Overloaded(
                f"a message takes {size_bytes} bytes for this connection's channels and patterns, and this node's"
                f" --memory allows {limits.limit_bytes:.0f}"
            )
        for push in pushes:
            subscriber.client.push(push)

    def _fail(self, subscriber: _Subscriber, error: DynacacheError) -> None:
        connection = self.loop.transport.by_number.get(subscriber.client.number)
        if connection is not None and not subscriber.scope.cancel_called:
            if isinstance(error, Overloaded) and fails_as_one_server(subscriber.client):
                self.loop.transport.close(connection, error)
            else:
                self.loop.transport.refuse(connection, error)
            self.end(subscriber.client)


def _ages_ms(names: Iterable[bytes], confirmed: Mapping[bytes, float]) -> list[int]:
    now_s = monotonic_now()
    return [age_ms(confirmed.get(name, now_s), now_s) for name in names]
