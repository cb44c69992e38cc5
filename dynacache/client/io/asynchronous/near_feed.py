"""The task that keeps an asynchronous client's near cache current. It has connections of its own."""

import anyio
import anyio.abc
import attrs

from dynacache.client.io.asynchronous.background import Background
from dynacache.client.io.asynchronous.cancellation import move_on_after
from dynacache.client.io.asynchronous.session import AsyncSession
from dynacache.client.io.asynchronous.subscription import AsyncSubscription
from dynacache.client.near import NearStore, Tracking
from dynacache.client.settings import Settings
from dynacache.client.watching import RETRY_LONGEST_S, resubscribe_pause_s
from dynacache.errors import DynacacheError


@attrs.define(eq=False)
class AsyncNearFeed:
    """Runs the subscription in the client's event loop."""

    settings: Settings
    store: NearStore
    _background: Background | None = None
    _settled: anyio.Event = attrs.field(init=False)
    """Set when every reachable node has sent its first heartbeat, or subscribing has failed."""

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
        store, settled, timeout_s = self.store, self._settled, self.settings.options.timeout_s
        tracking, pause_s = Tracking(store.settings.max_staleness), 0.0
        async with AsyncSession(attrs.evolve(self.settings, lazy=True, near_cache=None)) as session:
            while True:
                try:
                    async with AsyncSubscription(session, tracking, timeout_s, session.run) as feed:
                        async for item in feed:
                            store.take(item)
                            pause_s = 0.0
                            if not settled.is_set() and store.heard_s.keys() >= set(feed.nodes):
                                settled.set()
                except DynacacheError as error:
                    pause_s = resubscribe_pause_s(pause_s, error)
                finally:
                    store.reset()
                    settled.set()
                await anyio.sleep(pause_s or RETRY_LONGEST_S)
