"""What the runtimes of the two clients have in common: clocks, the log, and which loaders a caller is inside."""

import logging
import math
import threading
from collections.abc import Hashable, Sequence
from functools import partial
from typing import Final, TypeVar

from dynacache.caching.backing.stores import RowRefused
from dynacache.caching.io.callers import current_caller
from dynacache.caching.loading.invocations import objects_of
from dynacache.caching.loading.lifecycle import is_database_error
from dynacache.caching.transactions.savepoints.protection import protected
from dynacache.caching.transactions.tracking import INTEGRATIONS
from dynacache.client.io.pool import Pool
from dynacache.client.steps import Exceptions, Runtime, Steps
from dynacache.errors import DynacacheError

T = TypeVar("T")

LOG: Final = logging.getLogger("dynacache")

_QUIET_S: Final = 10.0
_SET_UP: Final = (
    "if the query ran in a transaction, its commit may now save nothing. With SQLAlchemy, call"
    " dynacache.contrib.sqlalchemy.track_transactions(). With Django, add dynacache.contrib.django.Transactions to"
    " INSTALLED_APPS. With another library, register a dynacache.contrib.savepoints.savepoint_hook"
)


class RealRuntime(Runtime):
    """The runtime of one connection pool. A forked process and a reopened client have a new pool."""

    def __init__(self, pool: Pool) -> None:
        super().__init__(threading.RLock(), pool.host.new_random())  # collecting an abandoned load takes it too
        self.host = pool.host
        self._pool = pool
        self._warned_s = pool.monitor.warned_s
        self.logged_once = pool.monitor.logged_once

    @property
    def closed(self) -> bool:
        """Whether the client has been closed."""
        return self._pool.closed

    def now_s(self) -> float:
        """Return the monotonic time."""
        return self.host.monotonic()

    def wall_ns(self) -> int:
        """Return the nanoseconds since 1970."""
        return self.host.wall_ns()

    def is_loading(self, key: bytes) -> bool:
        """Return whether the caller is inside a loader of this key."""
        return key in self.host.loading.get()

    def caller(self) -> Hashable:
        """Return what identifies the calling task or thread."""
        return current_caller()

    def protected(self, steps: Steps[T], loaders: Sequence[object], key: bytes, hidden: Exceptions = ()) -> Steps[T]:
        """Return the steps that run a loader, inside savepoints of the caller's database transactions."""
        path = (*self.host.loading.get(), key)
        return protected(steps, objects_of(loaders), path, partial(self._warn_if_hidden, hidden), in_task=self.in_task)

    def _warn_if_hidden(self, hidden: Exceptions, error: BaseException) -> None:
        if not INTEGRATIONS and isinstance(error, hidden) and is_database_error(error):
            self.warn_once("an old result hides a database error, and no savepoint was set", _SET_UP)

    def group(self, keys: list[bytes]) -> list[list[bytes]]:
        """Return the keys for which each node is the first to ask. It may leave keys out."""
        return self._pool.group_reads((), keys)

    def warn(self, text: str, error: BaseException, key: object = None) -> None:
        """Log each kind of warning at most every ten seconds, but every lost row."""
        if key is not None:
            LOG.error("%s: key %r: %r", text, key, error)
        elif self.now_s() - self._warned_s.get(text, -math.inf) >= _QUIET_S:
            self._warned_s[text] = self.now_s()
            LOG.warning("%s: %r", text, error, exc_info=None if isinstance(error, DynacacheError) else error)

    def warn_once(self, text: str, advice: str) -> None:
        """Log a problem of the application, unless this client has done so before."""
        if text not in self.logged_once:
            self.logged_once.add(text)
            LOG.warning("%s: %s", text, advice)

    def finish_queues(self) -> Steps[None]:
        """Flush every write-behind queue, because the client is closing. Raises the first error."""
        errors = []
        for backing in list(self.queues):
            try:
                yield from backing.finish(self)
            except (DynacacheError, RowRefused) as error:
                errors.append(error)
        if errors:
            raise errors[0]
