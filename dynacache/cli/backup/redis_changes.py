"""Receives the names of the keys that change in Redis, through ``CLIENT TRACKING`` in broadcast mode.

Redis disconnects a subscriber that falls behind, so a thread collects the names while keys are being copied.
"""

import contextlib
import queue
import threading
from collections.abc import Iterator
from typing import Any, Final

import attrs

from dynacache.errors import InvalidOption, UnavailableError

BACKLOG_LIMIT: Final = 5_000_000
"""Changed keys that wait to be copied."""
_SILENCE_LIMIT_S: Final = 30.0


@attrs.define
class Changes:
    """What has changed since the previous call of `ChangeFeed.take`."""

    keys: set[bytes] = attrs.field(factory=set)
    """Redis does not say in which database."""
    has_flush: bool = False


@attrs.define(eq=False)
class ChangeFeed:
    """One subscribed connection of redis-py."""

    _connection: Any
    _pending: Changes = attrs.field(factory=Changes, init=False)
    _complete: queue.SimpleQueue[Changes | Exception] = attrs.field(factory=queue.SimpleQueue, init=False)

    @property
    def backlog(self) -> int:
        """The number of keys that the next call of `take` will return at least."""
        return len(self._pending.keys)

    def take(self) -> Changes:
        """Return all changes that Redis has acknowledged before this call, and that no earlier call has returned."""
        if self._complete.empty():
            self._connection.send_command("PING")
        try:
            changes = self._complete.get(timeout=_SILENCE_LIMIT_S)
        except queue.Empty:
            raise UnavailableError(f"Redis has not answered for {_SILENCE_LIMIT_S:g} s") from None
        if isinstance(changes, Exception):
            raise changes
        return changes

    def receive(self, is_closing: threading.Event) -> None:
        """Collect changes until the event is set or the connection fails."""
        try:
            while not is_closing.is_set():
                if self._connection.can_read(timeout=0.1):
                    self._handle(self._connection.read_response(disconnect_on_error=False))
        except Exception as error:  # `take` raises it in the main thread
            self._complete.put(error)

    def _handle(self, message: list[Any]) -> None:
        kind, *_, keys = message
        if kind == b"pong":
            changes = self._pending
            self._pending = Changes()
            self._complete.put(changes)
        elif keys is None:
            self._pending.has_flush = True
        else:
            self._pending.keys.update(keys)
            if self.backlog > BACKLOG_LIMIT:
                raise UnavailableError(f"Redis changes too fast: over {BACKLOG_LIMIT} keys wait to be copied")


@contextlib.contextmanager
def change_feed(server: Any) -> Iterator[ChangeFeed]:
    """Subscribe to the changes of all databases."""
    from redis import ResponseError

    connection = server.connection_pool.get_connection()
    connection.health_check_interval = 0  # its PING would compete with the thread for replies

    def ask(*words: object) -> Any:
        connection.send_command(*words)
        return connection.read_response()

    try:
        ask("CLIENT", "TRACKING", "ON", "REDIRECT", ask("CLIENT", "ID"), "BCAST")
        ask("SUBSCRIBE", "__redis__:invalidate")
    except ResponseError as error:
        reason = ascii(str(error))[1:-1][:200]
        raise InvalidOption(f"--follow needs CLIENT TRACKING (Redis 6 or later) and SUBSCRIBE: {reason}") from error
    feed = ChangeFeed(connection)
    is_closing = threading.Event()
    thread = threading.Thread(target=feed.receive, args=(is_closing,), daemon=True)
    thread.start()
    try:
        yield feed
    finally:
        is_closing.set()
        thread.join()
