"""Describes what the puller already has of the partitions in a pull, so that the source can leave it out.

A root suffices for equal replicas. One that was loaded from disk adds its leaves, and a full one an inventory.
"""

from itertools import takewhile
from typing import Any

import attrs

from dynacache.core.repair.transfer.leaves import LEAVES_PER_PULL, leaf_digests
from dynacache.core.repair.transfer.messages import pack_inventory
from dynacache.core.repair.transfer.source import Source
from dynacache.core.repair.transfer.warming_plan import WarmingPlan
from dynacache.core.storage.engine import Engine
from dynacache.core.storage.inventory import Inventory
from dynacache.core.storage.snapshot import inventory_of

INVENTORY_COUNT = 1_024
"""The entries in the inventories of a usual pull. Listing them takes as long as merging a page."""


@attrs.define(eq=False)
class Comparison:
    """Builds the fields of a pull."""

    store: Engine
    plan: WarmingPlan

    def fields(self, source: Source, partitions: list[int]) -> dict[str, Any]:
        """Return ``wanted`` and the optional fields, for as many of the partitions as fit in one pull."""
        inventories = self._inventories(source, partitions)
        if inventories:
            partitions = partitions[: len(inventories)]
        else:
            partitions = list(takewhile(lambda each: not self._needs_inventory(each), partitions))
        fields: dict[str, Any] = {}
        if inventories or (self.plan.loaded and partitions):
            fields["leaves"] = self._leaves(source, partitions)
            partitions = partitions[: len(fields["leaves"])]
        if inventories:
            fields["inventories"] = [pack_inventory(each) for each in inventories[: len(partitions)]]
        begun = source.begun
        fields["wanted"] = [[p, begun[p].cursor, 0] if p in begun else [p, 0, self._root(p)] for p in partitions]
        return fields

    def _root(self, partition: int) -> int:
        """Return the root to send. A replica with ghosts has the root of one with the values, so it asks for all."""
        store = self.store
        if not store.store.count_of(partition) or store.ghosts.has_values(partition):
            return 0
        return store.replica.root(partition)

    def _leaves(self, source: Source, partitions: list[int]) -> list[bytes]:
        found = []
        room_bytes = 8 * LEAVES_PER_PULL
        for partition in partitions:
            is_compared = partition in self.plan.loaded and partition not in source.begun
            digests = leaf_digests(self.store, partition) if is_compared else b""
            room_bytes -= len(digests)
            if room_bytes < 0:
                break
            found.append(digests)
        return found

    def _inventories(self, source: Source, partitions: list[int]) -> list[Inventory]:
        store = self.store.store
        found: list[Inventory] = []
        room = int(INVENTORY_COUNT * source.growth)
        for partition in takewhile(self._needs_inventory, partitions):
            count = store.count_of(partition)
            if found and count > room:
                break
            first = source.begun[partition].position if partition in source.begun else 0
            found.append(inventory_of(store, partition, first, room))
            room -= count + 1
        return found

    def _needs_inventory(self, partition: int) -> bool:
        """Return whether a partition has had a full source. A purge would remove entries that were listed."""
        store = self.store
        if partition in store.purges.running:
            return False
        if not self.plan.has_had_source(partition):
            return False
        return store.absence.watermark(partition) > 0 or store.ghosts.has_values(partition)
