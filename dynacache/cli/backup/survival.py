"""Finds out whether the keys of a restore or import are still in the cluster at its end.

A full node accepts every write and evicts something else, so the replies do not tell. If a node has evicted anything, a
random sample of the keys is read back.
"""

from collections.abc import Callable
from random import Random
from typing import Final, NamedTuple

import attrs

from dynacache.cli.backup.cluster import Cluster
from dynacache.cli.backup.format import Item
from dynacache.common.namespaces.names import qualify
from dynacache.core.backup.entries import unpack_entry
from dynacache.types import MissReason

SAMPLE_COUNT: Final = 1_000

_NOT_LOST: Final = (None, MissReason.DELETED, MissReason.EXPIRED, MissReason.INVALIDATED)


class Losses(NamedTuple):
    """What was evicted during a restore or import."""

    evicted: dict[str, int]
    """Entries of any origin, by the address of each node that evicted some."""
    keys: int
    """Keys of the source that are missing again. An estimate, if it has more than ``SAMPLE_COUNT``."""


@attrs.define(eq=False)
class Survival:
    """Create it before the first write, and ``add`` each key that the cluster then holds."""

    cluster: Cluster
    now_ms: Callable[[], int]
    _before: dict[str, int] = attrs.field(init=False)
    _count: int = attrs.field(default=0, init=False)
    _sample: list[tuple[bytes, int]] = attrs.field(factory=list, init=False)
    """Keys with their expiry."""
    _random: Random = attrs.field(factory=lambda: Random(0), init=False)

    def __attrs_post_init__(self) -> None:
        self._before = self.cluster.evictions()

    def add(self, item: Item) -> None:
        """Offer a key to the sample (reservoir sampling)."""
        self._count += 1
        place = len(self._sample) if self._count <= SAMPLE_COUNT else self._random.randrange(self._count)
        if place < SAMPLE_COUNT:
            expire_ms = unpack_entry(item.entry).values[0].expire_ms
            self._sample[place : place + 1] = [(qualify(item.namespace, item.key), expire_ms)]

    def losses(self) -> Losses:
        """Return what has been evicted since the start."""
        grown = {node: count - self._before.get(node, count) for node, count in self.cluster.evictions().items()}
        evicted = {node: count for node, count in sorted(grown.items()) if count > 0}
        if not evicted or not self._sample:
            return Losses(evicted, 0)
        reasons = self.cluster.miss_reasons([key for key, _ in self._sample])
        now_ms = self.now_ms()
        lost = sum(
            reason not in _NOT_LOST and not 0 < expire_ms <= now_ms
            for (_, expire_ms), reason in zip(self._sample, reasons, strict=True)
        )
        return Losses(evicted, lost * self._count // len(self._sample))
