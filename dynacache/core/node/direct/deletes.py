"""Decides which deletes need no read, so that a flight can carry them.

Only a healthy first owner takes one, so that a single node tells concurrent callers who has deleted the value. That
answer comes from its record. Without a record it takes a quorum read. Acknowledgements cannot replace that read: read
repair can bring the tombstone to a replica first, which then no longer knows what it held.

The keys of a ``WRITE_MANY`` have no answer, so an absent one usually needs no read either. Its horizon replaces what
this node has evicted, and a replica reports any other value (``write.conflicts``).
"""

import attrs

from dynacache.common.namespaces.names import without_factor
from dynacache.common.versioning.layout import KIND_AT, MANY, VALUE
from dynacache.core.coordinator.local.store import LocalStore
from dynacache.core.coordinator.push.key_events import KeyEvents
from dynacache.core.datatypes.reading import read
from dynacache.core.runtime.routes import Route
from dynacache.core.versioning.records import packed


@attrs.frozen
class PlainDeletes:
    """Looks at the store without changing it."""

    local: LocalStore
    key_events: KeyEvents

    def result_of(self, route: Route, partition: int, key: bytes, held: bytes | None, is_reported: bool) -> bool | None:
        """Return whether a key has a value, or None if its delete needs a turn. ``is_reported``: a client asks that."""
        local = self.local
        if not route.leads or key in local.store.expirer.watched:  # only a turn can keep a watched version
            return None
        if local.key_locks.holds and without_factor(key) in local.key_locks.holds:
            return None
        record = local.valid(key, held)
        if record is None:
            needs_no_read = route.is_alone or (not is_reported and self._covers_other_replicas(partition, key))
            return False if needs_no_read else None
        if record[KIND_AT] != MANY:
            return record[KIND_AT] == VALUE
        return None if packed.is_partial(record) else read(record, local.turn.now_ms).found

    def _covers_other_replicas(self, partition: int, key: bytes) -> bool:
        """Return whether the tombstone of an absent key does all that it would do after a read."""
        if self.key_events.is_observed:
            return False
        local = self.local
        if not local.store.may_have_evicted(partition, key):
            return True
        forgotten = local.store.absence.may_have_held_until(partition, key)
        return not forgotten or local.horizon_for(partition, key, local.turn.clock.last) > forgotten
