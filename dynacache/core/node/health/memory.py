"""Sizes the store so that the whole process stays within ``memory.limit_bytes``.

The server measures the process several times a second, and the `Governor` gives the store what everything else leaves.
If the heap grows by 10 MB, the store's limit drops by 10 MB. A higher limit applies at once. A lower limit is reached
in steps, one in each slice of ``cleanup.py``, because the next write would otherwise evict the whole excess at once.

These kinds of bytes are counted:

- *Resident*: the size of the whole process, as the operating system reports it.
- *Used*: what the store counts against its limit.
- *Reclaimable*: space that deleted or overwritten records still take, beyond what even a full store tolerates.
- *Promised*: room kept free for the tombstones of ``noeviction`` entries, so that no delete is refused.
- *Reserve*: room that eviction frees in advance, so that a large write need not wait for many evictions.
- *Buffer*: output that has not been sent yet.
- *Spent*: heap in use by large commands, for which the `Workspace` has already shrunk the store.
- *Estimated*: connections, hints, and changes that wait for the disk. These can grow by megabytes between two
  measurements, so the store shrinks as soon as their estimated size grows.
- *Margin*: the gap between the process's limit and the lower size that the governor aims for.
- *Standing*: room kept free for copies of the largest record, because repair may send any record at any time.
- *View*: the sorted views of large collections, which are cached on the heap.

The *goal* is the governor's limit for the store, less the room that the workspace needs beyond the margin. The *floor*
is the lowest limit that the governor sets.
"""

from collections.abc import Callable
from typing import Any, Final

import attrs

from dynacache.config.memory import MemoryConfig
from dynacache.core.events import MemoryMeasured, TrimMemory
from dynacache.core.runtime.costs import BACKGROUND_COPIES
from dynacache.core.runtime.turn import Turn
from dynacache.core.storage.engine import Engine
from dynacache.core.storage.memory.governor import Governor, Verdict
from dynacache.core.storage.memory.workspace import Workspace

STEP_BYTES: Final = 256 * 1024
"""How far the limit is lowered between two slices, at most."""

STEP_COUNT: Final = 100
"""The largest step, counted in entries of average size. The next step waits until they are evicted."""

HURRIED_COUNT: Final = 1_000
"""Replaces ``STEP_COUNT`` while memory is needed urgently."""

_LEAST_STEP_BYTES: Final = 16 * 1024


@attrs.define(eq=False)
class MemoryManager:
    """Adjusts the store's limit to the measured and estimated size of the process."""

    turn: Turn
    engine: Engine
    settings: MemoryConfig
    workspace: Workspace
    estimates: list[Callable[[], int]] = attrs.field(factory=list)
    """Each returns the bytes of something outside the store that can grow quickly."""
    largest_bytes: Callable[[], int] = lambda: 0
    """Returns the size of the largest record that repair may send."""
    request_slice: Callable[[], None] = attrs.field(init=False, default=lambda: None)
    """Makes the next slice of cleanup due now."""
    governor: Governor | None = attrs.field(init=False, default=None)
    """None where the store has a fixed size."""
    resident_bytes: int = attrs.field(init=False, default=0)
    buffer_bytes: int = attrs.field(init=False, default=0)
    trims: int = attrs.field(init=False, default=0)
    """How often the allocator was asked to return free memory to the system."""
    at_floor: bool = attrs.field(init=False, default=False)
    """The process is above its limit, although the store's limit is at the floor."""
    is_hurried: bool = attrs.field(init=False, default=False)
    """Slices run without a pause, because work waits for memory or reclaimable bytes keep the process too large."""
    _had_ceiling: bool = attrs.field(init=False, default=False)
    """At the last slice, the store's limit was capped because the operating system had refused memory."""
    _estimated_bytes: int = attrs.field(init=False, default=0)
    """The sum of ``estimates`` that the store's limit allows for."""

    def __attrs_post_init__(self) -> None:
        self.workspace.hurry = self._hurry
        if self.settings.limit_bytes:
            self.governor = Governor(self.settings, self.engine.budget.limit_bytes)

    def measured(self, item: MemoryMeasured) -> None:
        """Adjust the store's limit to a measurement of resident memory."""
        self.resident_bytes = item.resident_bytes
        self.buffer_bytes = item.buffer_bytes
        if self.governor is None:
            return
        if self.workspace.take_freed():  # nothing is evicted for memory that is about to be given back
            self._trim(is_thorough=True)
            return
        self._estimated_bytes = self.follow_estimates()
        verdict = self._ask_governor(self.governor)
        self._update_workspace(self.governor)

        engine = self.engine
        goal_bytes = int(self.workspace.goal_bytes)
        if goal_bytes >= engine.budget.limit_bytes:
            engine.store.set_limit(goal_bytes)
        else:
            self.request_slice()
        if item.resident_bytes > self.settings.limit_bytes and engine.store.needs_cleaning:
            self._hurry()
        if verdict.trim:
            self._trim(is_thorough=False)
        if verdict.at_floor != self.at_floor:
            self.at_floor = verdict.at_floor
            self._note_floor(goal_bytes)

    def follow_estimates(self) -> int:
        """Shrink the store if ``estimates`` have grown much since the last measurement. Return their sum."""
        estimated_bytes = sum([estimate() for estimate in self.estimates])
        if estimated_bytes - self._estimated_bytes > self.workspace.small_bytes:
            self.workspace.grow(estimated_bytes - self._estimated_bytes)
            self._estimated_bytes = estimated_bytes
        return estimated_bytes

    def shrink_step(self) -> bool:
        """Move the store and the sorted views one step towards their limits. Return whether more steps remain."""
        engine = self.engine
        is_shrinking = self._lower_limit()
        if self.workspace.views.size_bytes or engine.admission.view_bytes:
            is_shrinking = self._fit_views() or is_shrinking
        if engine.groups.routed:
            self.workspace.charge_views()
        return is_shrinking

    def finish_slice(self, *, is_shrinking: bool) -> None:
        """Log when the system begins or ceases to refuse memory, and stop hurrying once nothing is left to free."""
        store = self.engine.store
        if store.ceiling.is_set != self._had_ceiling:
            self._note_ceiling()
        self.is_hurried = self.is_hurried and (is_shrinking or store.needs_cleaning)

    def statistics(self) -> dict[str, object]:
        """Return the governor's statistics, or nothing if the store has a fixed size."""
        governor = self.governor
        if governor is None:
            return {}
        return {
            "memory_limit_bytes": self.settings.limit_bytes,
            "memory_resident_bytes": self.resident_bytes,
            "memory_base_bytes": governor.base_bytes,
            "memory_buffer_bytes": self.buffer_bytes,
            "memory_store_limit_bytes": governor.store_limit_bytes,
            "memory_store_floor_bytes": governor.floor_bytes,
            "memory_at_floor": self.at_floor,
            "memory_trims": self.trims,
        }

    def _ask_governor(self, governor: Governor) -> Verdict:
        """Give the governor the last measurement, corrected for memory that is already accounted for."""
        engine = self.engine
        # Count reclaimable bytes as part of the store.
        reclaimable_bytes = max(0, engine.store.log.dead_bytes - engine.store.reserved_dead_bytes)
        store_bytes = engine.budget.used_bytes + reclaimable_bytes
        # Count promised bytes as if they were in use, because deletes may take them at any moment.
        promised_bytes = engine.admission.promised_bytes
        # Leave spent bytes out, or the store would shrink for them twice.
        spent_bytes = self.workspace.spent_bytes(self.resident_bytes - store_bytes, self.buffer_bytes)
        # Count the empty reserve as part of the store, or each new limit would evict for the reserve again.
        reserve_bytes = engine.evictor.reserve_at(governor.store_limit_bytes)
        return governor.measured(
            resident_bytes=self.resident_bytes - spent_bytes + promised_bytes,
            used_bytes=store_bytes + promised_bytes + reserve_bytes,
            now_s=self.turn.now_s,
            buffer_bytes=max(0, self.buffer_bytes - spent_bytes),
        )

    def _update_workspace(self, governor: Governor) -> None:
        """Give the workspace the figures from which it computes the goal."""
        workspace = self.workspace
        workspace.limit_bytes = governor.store_limit_bytes
        workspace.floor_bytes = governor.floor_bytes
        workspace.margin_bytes = governor.settings.limit_bytes - governor.aim_bytes
        workspace.widest_bytes = governor.aim_bytes - governor.base_bytes
        if BACKGROUND_COPIES * self.settings.value_limit_bytes > workspace.margin_bytes:
            workspace.standing_bytes = BACKGROUND_COPIES * self.largest_bytes()

    def _trim(self, *, is_thorough: bool) -> None:
        self.trims += 1
        self.turn.effects.others.append(TrimMemory(is_thorough=is_thorough))

    def _note_floor(self, goal_bytes: int) -> None:
        figures: dict[str, Any] = {"resident_bytes": self.resident_bytes, "store_limit_bytes": goal_bytes}
        if self.at_floor:
            self.turn.note("memory.floor", level="error", **figures)
        else:
            self.turn.note("memory.followed", **figures)

    def _note_ceiling(self) -> None:
        self._had_ceiling = self.engine.store.ceiling.is_set
        limit_bytes = self.engine.budget.limit_bytes
        if self._had_ceiling:
            self.turn.note("memory.refused", level="error", store_limit_bytes=limit_bytes)
        else:
            self.turn.note("memory.granted", store_limit_bytes=limit_bytes)

    def _hurry(self) -> None:
        self.is_hurried = True
        self.request_slice()

    def _lower_limit(self) -> bool:
        """Lower the limit by one step, or all the way if nothing is evictable. Return whether more remains."""
        engine = self.engine
        limit_bytes = engine.budget.limit_bytes
        goal_bytes = self.workspace.goal_bytes
        if limit_bytes <= goal_bytes:
            return False
        if not engine.groups.evictable_bytes:
            engine.store.set_limit(int(goal_bytes))
            return False
        if engine.budget.used_bytes > limit_bytes:
            return True
        count, entries_bytes = engine.store.held()
        mean_bytes = entries_bytes // max(1, count)
        if self.is_hurried:
            step_bytes = min(4 * STEP_BYTES, HURRIED_COUNT * mean_bytes)
        else:
            step_bytes = min(STEP_BYTES, STEP_COUNT * mean_bytes)
        step_bytes = max(_LEAST_STEP_BYTES, step_bytes)
        needed_bytes = engine.budget.used_bytes + engine.evictor.reserve_bytes + engine.admission.promised_bytes
        limit_bytes = int(max(goal_bytes, min(limit_bytes, needed_bytes) - step_bytes))
        engine.store.set_limit(limit_bytes)
        # Evict here, so that the rest of the slice can clean segments. Scattered evictions free no memory until then.
        engine.evictor.evict(None, limit_bytes, 2 * (HURRIED_COUNT if self.is_hurried else STEP_COUNT))
        return limit_bytes > goal_bytes or engine.budget.used_bytes > limit_bytes

    def _fit_views(self) -> bool:
        """Keep sorted views within their memory, and charge them to a store of fixed size, a step at a time.

        Return whether more remains. A governor needs no such charge, because it measures the heap.
        """
        engine = self.engine
        views = self.workspace.views
        limit_bytes = self.workspace.views_limit_bytes()
        views.shrink_to(limit_bytes, kept_count=1)
        if self.governor is not None:
            engine.admission.view_bytes = views.size_bytes
            return False
        wanted_bytes = int(min(views.size_bytes, limit_bytes)) if engine.groups.evictable_bytes else 0
        wanted_bytes -= wanted_bytes % STEP_BYTES
        step_bytes = min(wanted_bytes - engine.admission.view_bytes, STEP_BYTES)
        if step_bytes:
            engine.admission.view_bytes += step_bytes
            engine.store.set_limit(engine.store.ceiling.wanted_bytes - step_bytes)
            engine.admission.shrink(None)
        return engine.admission.view_bytes < wanted_bytes
