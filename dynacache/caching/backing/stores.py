"""What a database must offer to stand behind a cache."""

from collections.abc import Awaitable, Sequence
from typing import Generic, Protocol, TypeVar

import attrs

K = TypeVar("K")
V = TypeVar("V")


@attrs.frozen
class Change(Generic[K, V]):
    """A write of one row.

    :ivar key: The row's key.
    :ivar value: Its new value, or None to delete it.
    :ivar time_ns: When the application made the change, in nanoseconds since 1970.
    :ivar deferred: It comes from a write-behind queue, so another process may have written a later change already. A
        store can compare ``time_ns`` to skip it then.
    """

    key: K
    value: V | None
    time_ns: int
    deferred: bool = False


class RowRefused(Exception):
    """Raised by a store's ``write`` if the database refuses a row, for example because of a constraint.

    Write-behind gives up on such a row after a few attempts. It takes any other exception for an outage, and retries.
    """


class Store(Protocol[K, V]):
    """A table behind a cache. Several threads may call it at once."""

    def load(self, key: K, /) -> V | None:
        """Return a row's value, or None if there is no such row."""

    def write(self, changes: Sequence[Change[K, V]], /) -> None:
        """Apply changes, each to a different key. The same changes may come again after an exception."""


class AsyncStore(Protocol[K, V]):
    """A `Store` whose methods are coroutines, for the asynchronous client."""

    def load(self, key: K, /) -> Awaitable[V | None]:
        """Return a row's value, or None if there is no such row."""

    def write(self, changes: Sequence[Change[K, V]], /) -> Awaitable[None]:
        """Apply changes, each to a different key. The same changes may come again after an exception."""
