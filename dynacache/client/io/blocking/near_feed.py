"""The thread that keeps a synchronous client's near cache current. It has connections of its own."""

import os
import threading
from typing import Final

import attrs

from dynacache.client.io.blocking.driver import Worker
from dynacache.client.io.blocking.session import BlockingSession
from dynacache.client.io.blocking.subscription import Subscription
from dynacache.client.io.session import after_fork
from dynacache.client.io.subscription import feed_near_cache
from dynacache.client.near import NearStore
from dynacache.client.settings import Settings
from dynacache.client.shortcuts import Shortcuts
from dynacache.client.steps import Steps

_JOIN_S: Final = 1.0
_STOP_CHECK_S: Final = 0.1


@attrs.define(eq=False)
class NearFeed:
    """Runs the subscription, once in each process that reads."""

    settings: Settings
    shortcuts: Shortcuts
    store: NearStore
    _settled: dict[int, threading.Event] = attrs.field(factory=dict)
    _workers: dict[int, Worker] = attrs.field(factory=dict)
    """Both by process id."""
    _is_closed: bool = False

    def start(self) -> None:
        """Start this process's thread unless it has one."""
        process = os.getpid()
        if process in self._settled or self._is_closed:
            return
        settled = threading.Event()
        if self._settled.setdefault(process, settled) is not settled:
            return
        for parent in self._settled.keys() - {process}:
            del self._settled[parent]
            self._workers.pop(parent, None)
            after_fork(self.shortcuts)  # some servers fork without running Python's hooks
        session = BlockingSession(attrs.evolve(self.settings, lazy=True, near_cache=None))
        self._workers[process] = Worker(session.run, self._follow(session, settled), "dynacache near cache")
        if self._is_closed:  # by another thread, which found no worker
            self.stop()  # type: ignore[unreachable]

    def wait_settled(self) -> None:
        """Start, and wait briefly, so that the first reads can be kept."""
        self.start()
        self._settled[os.getpid()].wait(self.settings.options.timeout_s)

    def stop(self, *, wait: bool = False) -> None:
        """Ask the thread to unsubscribe and exit."""
        self._is_closed = True
        if worker := self._workers.get(os.getpid()):
            worker.stop()
            if wait:
                worker.thread.join(_JOIN_S)
        if wait:
            self.store.reset()

    def _follow(self, session: BlockingSession, settled: threading.Event) -> Steps[None]:
        with session:
            yield from feed_near_cache(self.store, session, Subscription, settled, _STOP_CHECK_S)
