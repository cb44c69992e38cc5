"""Runs a listener's tracking `Feed` on the node's own client, while some connection has tracking on."""

from collections.abc import Callable
from typing import Final

import attrs
import trio

from dynacache.client.io.asynchronous.client import AsyncClient
from dynacache.client.io.asynchronous.subscription import AsyncSubscription
from dynacache.common.entropy import monotonic_now
from dynacache.core.redis.tracking.feed import HEARTBEAT_S, Feed, NamedChanges, Replicas
from dynacache.core.redis.tracking.table import TrackingTable
from dynacache.errors import DynacacheError
from dynacache.server.data_loop import DataLoop

_LINGER_S: Final = 10.0
"""How long the subscription is kept for the next connection."""


@attrs.define(eq=False)
class FeedRunner:
    """Starts and stops the subscription."""

    loop: DataLoop
    table: TrackingTable
    replicas: Callable[[], Replicas]
    _wanted: trio.Event = attrs.field(factory=trio.Event)
    _wanted_s: float = 0.0

    def start(self) -> None:
        """Subscribe, or keep the subscription."""
        self._wanted_s = monotonic_now()
        self._wanted.set()
        self.loop.share()

    async def run(self, native: AsyncClient) -> None:
        """Serve until cancelled."""
        while True:
            await self._wanted.wait()
            feed = Feed(self.table)
            async with trio.open_nursery() as nursery:
                nursery.start_soon(self._keep_following, native, feed)
                while self.table.connections or monotonic_now() < self._wanted_s + _LINGER_S:
                    if self.table.connections:
                        self._wanted_s = monotonic_now()
                    feed.check(monotonic_now(), self.replicas())
                    await trio.sleep(HEARTBEAT_S)
                self._wanted = trio.Event()
                nursery.cancel_scope.cancel()
                self.table.is_ready = False

    async def _keep_following(self, native: AsyncClient, feed: Feed) -> None:
        """Subscribe again after any failure. A new subscription begins by invalidating everything."""
        while True:
            try:
                await self._follow(native, feed)
            except DynacacheError:
                self.table.invalidate_all()
            except Exception as error:
                self.loop.transport.report_bug(error)
            await trio.sleep(HEARTBEAT_S)

    async def _follow(self, native: AsyncClient, feed: Feed) -> None:
        session = native.executor
        async with AsyncSubscription(session, NamedChanges(), session.timeout_s, session.run) as subscription:
            async for item in subscription:
                self.loop.share()
                feed.take(item)
                if not self.table.is_ready and self._wanted.is_set():
                    feed.check(monotonic_now(), self.replicas())
