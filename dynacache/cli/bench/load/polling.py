"""A thin wrapper around epoll or kqueue.

`selectors` allocates for each ready socket, which is a fifth of the generator's CPU time. Also, epoll's timeout has
millisecond resolution, too coarse for an open loop.
"""

import select
import sys
from collections.abc import Sequence

_EVENTS_LIMIT = 4096

if sys.platform == "linux":

    class Poller:
        """The sockets one loop waits for, by descriptor."""

        def __init__(self) -> None:
            self._epoll = select.epoll()

        def register(self, descriptor: int) -> None:
            """Report when there is something to read."""
            self._epoll.register(descriptor, select.EPOLLIN)

        def want_writable(self, descriptor: int, wanted: bool) -> None:
            """Start or stop reporting when there is room to write."""
            self._epoll.modify(descriptor, select.EPOLLIN | (select.EPOLLOUT if wanted else 0))

        def poll(self, timeout_s: float) -> Sequence[tuple[int, int]]:
            """Return (descriptor, event) of the sockets that are ready within the timeout."""
            return self._epoll.poll(timeout_s, _EVENTS_LIMIT)

        def poll_precisely(self, timeout_s: float) -> Sequence[tuple[int, int]]:
            """Poll with microsecond resolution, which costs a second system call."""
            if timeout_s > 0:
                select.select([self._epoll], [], [], timeout_s)
            return self._epoll.poll(0, _EVENTS_LIMIT)

        def close(self) -> None:
            """Release the descriptor."""
            self._epoll.close()

else:

    class Poller:
        """The same interface over kqueue, whose timeout is already precise."""

        def __init__(self) -> None:
            self._queue = select.kqueue()

        def register(self, descriptor: int) -> None:
            self._control(descriptor, select.KQ_FILTER_READ, select.KQ_EV_ADD)

        def want_writable(self, descriptor: int, wanted: bool) -> None:
            self._control(descriptor, select.KQ_FILTER_WRITE, select.KQ_EV_ADD if wanted else select.KQ_EV_DELETE)

        def _control(self, descriptor: int, kind: int, flags: int) -> None:
            self._queue.control([select.kevent(descriptor, kind, flags)], 0, 0)

        def poll(self, timeout_s: float) -> Sequence[tuple[int, int]]:
            events = self._queue.control(None, _EVENTS_LIMIT, max(0.0, timeout_s))
            return [(event.ident, event.filter) for event in events]

        def poll_precisely(self, timeout_s: float) -> Sequence[tuple[int, int]]:
            return self.poll(timeout_s)

        def close(self) -> None:
            self._queue.close()
