"""The thread that keeps a synchronous client's near cache current. It has connections of its own."""

import os
import threading
from typing import Final

import attrs

from dynacache.client.io.blocking.session import BlockingSession
from dynacache.client.io.blocking.subscription import Subscription
from dynacache.client.io.session import after_fork
from dynacache.client.near import NearStore, Tracking
from dynacache.client.settings import Settings
from dynacache.client.shortcuts import Shortcuts
from dynacache.client.watching import resubscribe_pause_s
from dynacache.errors import DynacacheError

_JOIN_S: Final = 1.0
_STOP_CHECK_S: Final = 0.1


@attrs.define(eq=False)
class _Run:
    """The thread of one process."""

    settled: threading.Event = attrs.field(factory=threading.Event)
    """Set when every reachable node has sent its first heartbeat, or subscribing has failed."""
    stopping: threading.Event = attrs.field(factory=threading.Event)
    thread: threading.Thread | None = None


@attrs.define(eq=False)
class NearFeed:
    """Runs the subscription, once in each process that reads."""

    settings: Settings
    shortcuts: Shortcuts
    store: NearStore
    _runs: dict[int, _Run] = attrs.field(factory=dict)
    _is_closed: bool = False

    def start(self) -> None:
        """Start this process's thread unless it has one."""
        process = os.getpid()
        if process in self._runs or self._is_closed:
            return
        run = _Run()
        if self._runs.setdefault(process, run) is not run:
            return
        for parent in self._runs.keys() - {process}:
            del self._runs[parent]
            after_fork(self.shortcuts)  # some servers fork without running Python's hooks
        thread = threading.Thread(target=self._follow, args=(run,), name="dynacache near cache", daemon=True)
        thread.start()
        run.thread = thread

    def wait_settled(self) -> None:
        """Start, and wait briefly, so that the first reads can be kept."""
        self.start()
        self._runs[os.getpid()].settled.wait(self.settings.options.timeout_s)

    def stop(self, *, wait: bool = False) -> None:
        """Ask the thread to unsubscribe and exit."""
        self._is_closed = True
        if run := self._runs.get(os.getpid()):
            run.stopping.set()
            if wait and run.thread is not None:
                run.thread.join(_JOIN_S)
        if wait:
            self.store.reset()

    def _follow(self, run: _Run) -> None:
        store, timeout_s = self.store, self.settings.options.timeout_s
        tracking, pause_s = Tracking(store.settings.max_staleness), 0.0
        with BlockingSession(attrs.evolve(self.settings, lazy=True, near_cache=None)) as session:
            while not run.stopping.is_set():
                try:
                    with Subscription(session, tracking, timeout_s) as feed:
                        while not run.stopping.is_set():
                            if item := feed.get(_STOP_CHECK_S):
                                store.take(item)
                                pause_s = 0.0
                            if not run.settled.is_set() and store.heard_s.keys() >= set(feed.nodes):
                                run.settled.set()
                except DynacacheError as error:
                    pause_s = resubscribe_pause_s(pause_s, error)
                store.reset()
                run.settled.set()
                run.stopping.wait(pause_s)
