"""Lets virtual time follow real time, for event loops and threads that the simulator does not schedule.

It cannot know when all of them are waiting. If time jumped whenever one waits, that one would time out while another
does a millisecond of work for it.
"""

import threading
from collections.abc import Callable
from typing import Final, Protocol

import attrs

from dynacache.client.io.memory.clock import real_s

_TICK_S: Final = 0.001
_LONGEST_STEP_S: Final = 0.02
"""On a busy machine, virtual time falls behind instead of causing timeouts."""


class Bridge(Protocol):
    """A connection between the real world and the simulated one."""

    def step(self) -> bool:
        """Move what has arrived, and return whether the connection is still open."""

    def close(self) -> None:
        """Close both ends."""


@attrs.define(eq=False, repr=False)
class Pacer:
    """A thread that runs the cluster from its `start` until the cluster is closed."""

    _advance: Callable[[float], None]
    _thread: threading.Thread | None = None
    _lock: threading.Lock = attrs.field(factory=threading.Lock)
    _stopped: threading.Event = attrs.field(factory=threading.Event)
    _bridges: list[Bridge] = attrs.field(factory=list)
    _error: Exception | None = None

    @property
    def is_running(self) -> bool:
        """Whether virtual time follows real time."""
        return self._thread is not None and not self._stopped.is_set()

    def start(self) -> None:
        """Start the thread, unless it was started before."""
        with self._lock:
            if self._thread is None:
                self._thread = threading.Thread(target=self._run, name="simulated cluster", daemon=True)
                self._thread.start()

    def serve(self, bridge: Bridge) -> None:
        """Keep a bridge moving until it ends."""
        with self._lock:
            if self._stopped.is_set():
                bridge.close()
                return
            self._bridges.append(bridge)
        self.start()

    def wait(self) -> None:
        """Block the calling thread for one step."""
        self._stopped.wait(_TICK_S)
        self.check()

    def check(self) -> None:
        """Raise what went wrong in the thread, once."""
        error, self._error = self._error, None
        if error is not None:
            raise error

    def stop(self) -> None:
        """End the thread and close the bridges."""
        with self._lock:
            self._stopped.set()
        if self._thread is not None:
            self._thread.join()
        while self._bridges:
            self._bridges.pop().close()

    def _run(self) -> None:
        last_s = real_s()
        while not self._stopped.wait(_TICK_S):
            now_s = real_s()
            try:
                self._advance(min(now_s - last_s, _LONGEST_STEP_S))
            except Exception as error:
                self._error = self._error or error
            last_s = now_s
            for bridge in list(self._bridges):
                if not bridge.step():
                    self._bridges.remove(bridge)
                    bridge.close()
