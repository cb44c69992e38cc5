"""Refuses a task when it is pushed, if it might not fit where a worker will put it.

Celery's worker pops a task, and then keeps it in a hash until it is done. If that hash is full, the task is lost. So
the lists and hashes of a colocated namespace that evicts nothing share 80% of the size of one collection. Only a push
on its own is refused: one in a transaction or script may return a task that has been accepted.

The sizes come from the store, so a new coordinator knows them too. The other 20% are left for small collections, which
are not counted, and for tasks that are between their list and their hash.
"""

from typing import Final

import attrs

from dynacache.common.datatypes.operations import HASH, LIST, OPERATIONS
from dynacache.common.namespaces.names import prefix_of
from dynacache.common.wire.limits import NEARLY_FULL_SHARE, backlog_full
from dynacache.core.coordinator.local.store import LocalStore
from dynacache.core.datatypes.reading import read
from dynacache.core.metadata.namespaces import Namespaces
from dynacache.core.runtime.turn import Turn

PUSHES: Final = frozenset(
    number for number, operation in OPERATIONS.items() if operation.name in ("list.push_left", "list.push_right")
)
COUNTED_SHARE: Final = 1 / 128
"""The share of the size limit from which a collection counts."""


@attrs.define(eq=False)
class Backlogs:
    """Checks the pushes that one node coordinates."""

    turn: Turn
    local: LocalStore
    namespaces: Namespaces

    def may_refuse(self, key: bytes, growth_bytes: int) -> bool:
        """Return whether a push must be checked, because its namespace is a queue and holds enough."""
        if not self.namespaces.of(key).colocated:
            return False
        policy = self.local.store.store.groups.policy_of(key)
        return not policy.evicts and policy.entry_bytes + growth_bytes > self._limit_bytes

    def check(self, partition: int, key: bytes, size_bytes: int) -> None:
        """Raise TooLarge if a push may not take a list to this size."""
        if not self.may_refuse(key, size_bytes):
            return
        store = self.local.store.store
        head = prefix_of(key)
        least_bytes = COUNTED_SHARE * self.turn.value_limit_bytes
        for other, record in store.live.large_collections(partition, store.groups.policy_of(key).main):
            if size_bytes > self._limit_bytes:
                break
            if len(record) > least_bytes and other != key and other.startswith(head):
                size_bytes += self._backlog_bytes(other, record)
        if size_bytes > self._limit_bytes:
            raise backlog_full(size_bytes, self.turn.value_limit_bytes, key)

    @property
    def _limit_bytes(self) -> float:
        return NEARLY_FULL_SHARE * self.turn.value_limit_bytes

    def _backlog_bytes(self, key: bytes, stored: bytes) -> int:
        """Return the size of a visible list or hash, or else 0."""
        record = self.local.valid(key, stored)
        if record is None:
            return 0
        view = read(record, self.turn.now_ms)
        return len(record) if view.found and view.collection in (LIST, HASH) else 0
