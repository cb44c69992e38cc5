"""Writes entries to a cluster in batches, and counts what became of them. Restores and imports share it."""

from collections import Counter
from collections.abc import Callable, Iterable, Iterator
from typing import Final

import attrs

from dynacache.cli.backup.cluster import STRONG, Cluster, raw_call
from dynacache.cli.backup.format import Item
from dynacache.cli.backup.survival import Survival
from dynacache.client.calls import Call
from dynacache.client.results import Reply
from dynacache.common.entropy import wall_ms_now
from dynacache.common.namespaces.names import qualify
from dynacache.common.namespaces.settings import NEVER_MS
from dynacache.common.versioning.hybrid_clock import milliseconds
from dynacache.common.wire.messages import DONE, RESTORE, SET
from dynacache.common.wire.requests import RESULT_AT, build
from dynacache.core.backup.entries import unpack_entry
from dynacache.core.backup.restoring import DELETED, EXPIRED, KEPT, RESTORED, UNSURE
from dynacache.errors import DynacacheError, PermissionDenied, RequestError
from dynacache.types import Level, MissReason, WriteCondition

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
    """Namespaces that did not exist before. None of their keys can have been deleted."""
    on_outcome: Callable[[Item, str], None] = lambda _, __: None
    outcomes: Counter[str] = attrs.field(factory=Counter, init=False)
    refusals: list[tuple[Item, str]] = attrs.field(factory=list, init=False)
    """The first few refused keys, with the reason."""
    survival: Survival = attrs.field(init=False)
    strong: frozenset[str] = attrs.field(init=False)
    _offset_ms: int = attrs.field(init=False)

    def __attrs_post_init__(self) -> None:
        self.strong = frozenset(name for name, each in self.cluster.namespaces().items() if each["mode"] == STRONG)
        self._offset_ms = milliseconds(self.cluster.facts()["clock"]) - wall_ms_now()
        self.survival = Survival(self.cluster, self.now_ms)

    def now_ms(self) -> int:
        """Return the time on the cluster's clock."""
        return wall_ms_now() + self._offset_ms

    def load(self, items: Iterable[Item], advance: Callable[[int], None]) -> None:
        """Write items, calling ``advance`` with the size of each batch. Raises if denied, full or down."""
        for batch in _batches(items):
            sent = [item for item in batch if item.namespace not in self.strong or self._fits_strong(item)]
            sent = self._without_deleted(sent)
            for item, reply in zip(sent, self.cluster.run(sent, self._call), strict=True):
                if isinstance(reply, RequestError) and not isinstance(reply, PermissionDenied):
                    self._refuse(item, str(reply))
                elif isinstance(reply, DynacacheError):
                    raise reply
                else:
                    self._count(
                        item, (RESTORED if reply[RESULT_AT] else KEPT) if reply[0] == DONE else str(reply[RESULT_AT])
                    )
            advance(len(batch))

    def _count(self, item: Item, outcome: str) -> None:
        self.outcomes[outcome] += 1
        self.on_outcome(item, outcome)
        if outcome in (RESTORED, KEPT):
            self.survival.add(item)

    def _refuse(self, item: Item, reason: str) -> None:
        self._count(item, REFUSED)
        if len(self.refusals) < _EXAMPLES:
            self.refusals.append((item._replace(entry=b""), reason))

    def _fits_strong(self, item: Item) -> bool:
        """Return whether an item can go to a strong namespace, or count it."""
        entry = unpack_entry(item.entry)
        if entry.members or len(entry.values) > 1 or entry.values[0].tags:
            self._refuse(item, "a strong namespace holds no collections, siblings or tags")
        elif entry.values[0].has_expired(self.now_ms()):
            self._count(item, EXPIRED)
        else:
            return True
        return False

    def _without_deleted(self, items: list[Item]) -> list[Item]:
        """Count and leave out the strong keys that exist or may have been deleted. ``RESTORE`` checks the others."""
        doubtful = self.strong - self.created
        asked = [item for item in items if item.namespace in doubtful]
        if self.since is None or not asked:
            return items
        reasons = self.cluster.miss_reasons([qualify(item.namespace, item.key) for item in asked])
        # Asked after the reads, so that it covers a register that was reclaimed just before them.
        is_sure = MissReason.NEVER_OR_LONG_AGO in reasons and self.cluster.strong_forgotten_ms() < milliseconds(
            self.since
        )
        wanted = [item for item in items if item.namespace not in doubtful]
        for item, reason in zip(asked, reasons, strict=True):
            if reason != MissReason.NEVER_OR_LONG_AGO:
                self._count(item, KEPT if reason is None else DELETED)
            elif is_sure:
                wanted.append(item)
            else:
                self._count(item, UNSURE)
        return wanted

    def _call(self, item: Item) -> Call[Reply]:
        key = qualify(item.namespace, item.key)
        level = int(Level.STRICT_QUORUM)
        condition = int(WriteCondition.NONE if self.overwrite else WriteCondition.IF_ABSENT)
        if item.namespace in self.strong:
            (value,) = unpack_entry(item.entry).values
            ttl_ms = max(1, value.expire_ms - self.now_ms()) if value.expire_ms else NEVER_MS
            fields = {"key": key, "payload_flags": value.flags, "payload": value.payload, "ttl_ms": ttl_ms}
            message = build(SET, **fields, level=level, condition=condition)
            return raw_call(message, key, changes=True)
        call = raw_call([RESTORE, 0, key, item.entry, level, 0, condition, self.since], key, changes=True)
        call.timeout_s = self.cluster.client.timeout_s + len(item.entry) // _SLOWEST_BYTES_PER_S
        return call


def _batches(items: Iterable[Item]) -> Iterator[list[Item]]:
    batch: list[Item] = []
    size_bytes = 0
    for item in items:
        if batch and (len(batch) == _BATCH_COUNT or size_bytes + len(item.entry) > _BATCH_BYTES):
            yield batch
            batch = []
            size_bytes = 0
        batch.append(item)
        size_bytes += len(item.entry)
    if batch:
        yield batch
