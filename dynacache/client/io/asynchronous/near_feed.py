"""The task that keeps an asynchronous client's near cache current. It has connections of its own."""

import math

import anyio
import anyio.abc
import attrs

from dynacache.client.io.asynchronous.background import Background
from dynacache.client.io.asynchronous.cancellation import move_on_after
from dynacache.client.io.asynchronous.driver import perform_in_task
from dynacache.client.io.asynchronous.session import AsyncSession
from dynacache.client.io.asynchronous.subscription import AsyncSubscription
from dynacache.client.io.subscription import feed_near_cache
from dynacache.client.near import NearStore
from dynacache.client.settings import Settings


@attrs.define(eq=False)
class AsyncNearFeed:
    """Runs the subscription in the client's event loop."""

    settings: Settings
    store: NearStore
    _background: Background | None = None
    _settled: anyio.Event = attrs.field(init=False)

    def start(self) -> None:
        """Start the task unless it is running."""
        if self._background is None or self._background.finished.is_set():
            self._settled = anyio.Event()
            self._background = Background(self._follow)

    async def wait_settled(self) -> None:
        """Start, and wait briefly, so that the first reads can be kept."""
        self.start()
        with move_on_after(self.settings.options.timeout_s):
            await self._settled.wait()

    async def stop(self) -> None:
        """Unsubscribe, and wait for the task."""
        background, self._background = self._background, None
        if background is not None:
            await background.stop()
        self.store.reset()

    async def _follow(self, _: anyio.abc.TaskGroup) -> None:
        settled = self._settled
        async with AsyncSession(attrs.evolve(self.settings, lazy=True, near_cache=None)) as session:
            await perform_in_task(
                session.run, feed_near_cache(self.store, session, AsyncSubscription, settled, math.inf)
            )
