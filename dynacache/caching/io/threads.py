"""The runtime of the caching patterns in threads. Background work runs in daemon threads, started on demand."""

import atexit
import contextvars
import os
import weakref
from functools import partial
from typing import Any

from dynacache.caching.io.runtime import LOG, RealRuntime
from dynacache.client.io.blocking.driver import perform_here
from dynacache.client.io.blocking.session import BlockingSession
from dynacache.client.io.host import Event
from dynacache.client.steps import Steps


class BlockingRuntime(RealRuntime):
    """Performs steps in the calling thread."""

    def __init__(self, session: BlockingSession) -> None:
        super().__init__(session.pool)
        self._session = session
        self._process = os.getpid()
        pool = session.pool
        self.sending_limit = pool.settings.connections_per_node
        self.in_loops: weakref.WeakKeyDictionary[Any, Any] = weakref.WeakKeyDictionary()
        """The runtimes of this client's async functions, by event loop."""

    @classmethod
    def of(cls, session: BlockingSession) -> "BlockingRuntime":
        """Return the runtime of a client in this process."""
        pool = session.pool
        runtime: BlockingRuntime | None = pool.runtime
        if runtime is None:
            with pool.lock:
                runtime = pool.runtime = pool.runtime or cls(session)
        return runtime

    def new_event(self) -> Event:
        """Return an event for `Sleep`."""
        return self.host.new_event()

    def start(self, steps: Steps[Any]) -> None:
        """Run steps in a new thread, with the caller's context variables."""
        work = partial(perform_here, self.host, self._session.run, steps)
        self.host.start_thread(partial(contextvars.copy_context().run, work), "dynacache")

    def add_queue(self, owner: object, queue: Any) -> Any:
        """Register a write-behind queue, which is flushed at exit unless the client is closed first."""
        atexit.unregister(self._exit)
        atexit.register(self._exit)
        return super().add_queue(owner, queue)

    def finish(self) -> None:
        """Flush the write-behind queues, because the client is closing."""
        atexit.unregister(self._exit)
        perform_here(self.host, self._session.run, self.finish_queues())

    def _exit(self) -> None:
        if self._process == os.getpid():  # a forked process inherits the handler, but not the threads
            try:
                perform_here(self.host, self._session.run, self.finish_queues())
            except Exception as error:
                LOG.error("write-behind could not finish at exit: %r", error)
