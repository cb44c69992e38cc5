"""Writes entries to a cluster in batches, and counts what became of them. Restores and imports share it."""

from collections import Counter
from collections.abc import Callable, Iterable, Iterator
from typing import Final

import attrs

from dynacache.backup.cluster import STRONG, Cluster, raw_call
from dynacache.backup.core.entries import unpack_entry
from dynacache.backup.core.restoring import EXPIRED, KEPT, RESTORED, UNSURE
from dynacache.backup.format import Item
from dynacache.client.calls import Call
from dynacache.client.results import Reply
from dynacache.entropy import wall_ms_now
from dynacache.errors import DynacacheError, PermissionDenied, RequestError
from dynacache.namespaces.names import qualify
from dynacache.namespaces.settings import NEVER_MS
from dynacache.types import Level, WriteCondition
from dynacache.wire.messages import DONE, FLAG_NO_PAYLOAD, GET, RESTORE, SET, VALUE

__all__ = ["REFUSED", "Loader"]

REFUSED: Final = "refused"
"""The outcome of an entry that the cluster does not accept, such as one above its size limit."""

_BATCH_COUNT: Final = 256
_BATCH_BYTES: Final = 128 * 1024
"""A node works through a batch in one turn, and collections cost it about a microsecond per byte."""
_SLOWEST_BYTES_PER_S: Final = 100_000
_EXAMPLES: Final = 5


@attrs.define(eq=False)
class Loader:
    """Writes keys that have no value, or all with ``overwrite``.

    With ``since``, a hybrid timestamp, keys that were deleted or invalidated from then on are skipped too.
    """

    cluster: Cluster
    overwrite: bool
    since: int | None = None
    created: frozenset[str] = frozenset()
    """Namespaces that did not exist before. Only in these is a missing strong key known not to have been deleted."""
    outcomes: Counter[str] = attrs.field(factory=Counter, init=False)
    refusals: list[tuple[Item, str]] = attrs.field(factory=list, init=False)
    """The first few refused keys, with the reason."""
    _strong: frozenset[str] = attrs.field(init=False)
    _offset_ms: int = attrs.field(init=False)

    def __attrs_post_init__(self) -> None:
        self._strong = frozenset(name for name, each in self.cluster.namespaces().items() if each["mode"] == STRONG)
        self._offset_ms = (self.cluster.facts()["clock"] >> 16) - wall_ms_now()

    def now_ms(self) -> int:
        """Return the time on the cluster's clock."""
        return wall_ms_now() + self._offset_ms

    def load(self, items: Iterable[Item], advance: Callable[[int], None]) -> None:
        """Write items, calling ``advance`` with the size of each batch. Raises if denied, full or down."""
        for batch in _batches(items):
            sent = [item for item in batch if item.namespace not in self._strong or self._fits_strong(item)]
            for item, reply in zip(sent, self.cluster.run(sent, self._call), strict=True):
                if isinstance(reply, RequestError) and not isinstance(reply, PermissionDenied):
                    self._refuse(item, str(reply))
                elif isinstance(reply, DynacacheError):
                    raise reply
                else:
                    self.outcomes[self._outcome(item, reply)] += 1
            advance(len(batch))

    def _refuse(self, item: Item, reason: str) -> None:
        self.outcomes[REFUSED] += 1
        if len(self.refusals) < _EXAMPLES:
            self.refusals.append((item._replace(entry=b""), reason))

    def _fits_strong(self, item: Item) -> bool:
        """Return whether an item can go to a strong namespace, or count it."""
        entry = unpack_entry(item.entry)
        if entry.members or len(entry.values) > 1 or entry.values[0].tags:
            self._refuse(item, "a strong namespace holds no collections, siblings or tags")
        elif 0 < entry.values[0].expire_ms <= self.now_ms():
            self.outcomes[EXPIRED] += 1
        else:
            return True
        return False

    def _only_looks(self, item: Item) -> bool:
        return item.namespace in self._strong and self.since is not None and item.namespace not in self.created

    def _call(self, item: Item) -> Call[Reply]:
        key, level = qualify(item.namespace, item.key), int(Level.STRICT_QUORUM)
        condition = int(WriteCondition.NONE if self.overwrite else WriteCondition.IF_ABSENT)
        if self._only_looks(item):
            return raw_call([GET, 0, key, level, 0, FLAG_NO_PAYLOAD], 4, key)
        if item.namespace in self._strong:
            (value,) = unpack_entry(item.entry).values
            ttl_ms = max(1, value.expire_ms - self.now_ms()) if value.expire_ms else NEVER_MS
            message = [SET, 0, key, value.flags, value.payload, level, 0, ttl_ms, 0, condition]
            return raw_call(message, 6, key, changes=True)
        call = raw_call([RESTORE, 0, key, item.entry, level, 0, condition, self.since], 5, key, changes=True)
        call.timeout_s = self.cluster.client.timeout_s + len(item.entry) // _SLOWEST_BYTES_PER_S
        return call

    def _outcome(self, item: Item, reply: Reply) -> str:
        if self._only_looks(item):
            return KEPT if reply[0] == VALUE else UNSURE
        if reply[0] == DONE:
            return RESTORED if reply[2] else KEPT
        return str(reply[2])


def _batches(items: Iterable[Item]) -> Iterator[list[Item]]:
    batch: list[Item] = []
    size_bytes = 0
    for item in items:
        if batch and (len(batch) == _BATCH_COUNT or size_bytes + len(item.entry) > _BATCH_BYTES):
            yield batch
            batch, size_bytes = [], 0
        batch.append(item)
        size_bytes += len(item.entry)
    if batch:
        yield batch
