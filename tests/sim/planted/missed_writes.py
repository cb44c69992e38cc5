"""Planted bugs in how a full cache treats the writes that an owner has missed."""

from collections.abc import Callable
from typing import Final

from dynacache.core.coordinator.write import replica
from dynacache.core.repair.anti_entropy.context import AntiEntropyContext
from dynacache.core.repair.hints.check import Testimony
from dynacache.core.storage.absence import Absence
from dynacache.core.storage.eviction.ghost_shard import GHOST_FINGERPRINT_AT, Ghost
from dynacache.types import Level
from sim.checkers import i36_tokens
from sim.directed.full_stores import FULL, PAGES, refill_of_a_smaller_store, write_pages
from sim.directed.script import Script
from sim.recording.history import OperationKind
from sim.runner.run import Scenario
from sim.workload import turnover
from tests.sim.planted.bug import Bug, Patch

_COUNTERS: Final = 80
"""More than the ghosts of a store."""


def _counters_in_two_restarts() -> Scenario:
    """Counters are created while one full node is away, and incremented while another is. Hints have no room."""
    script = Script.of(hint_target_limit_count=1, **FULL)
    write_pages(script, 0.2)
    for node, stop_s in ("n3", 2.0), ("n1", 24.0):
        script.fault(stop_s, "stop", node=node, within_s=1.0, down_s=4.0)
        for number in range(_COUNTERS):
            script.at(stop_s + 1.5 + number / 200, OperationKind.INCREMENT, b"count%d" % number, delta=1)
    return script.scenario()


def _late_hints() -> Scenario:
    """A fallback node has only the first of two values. The owners evict the second, and forget its ghost."""
    script = Script.of(nodes=4, hint_settle_s=15.0, **FULL)
    owners = script.owners()
    script.fault(0.5, "stop", node=owners[0], within_s=1.0, down_s=14.0)
    keys = script.keys_of(owners, 4, turnover.PREFIX)
    for key in keys:
        script.set(2.0, key=key)
        script.set(3.0, key=key, level=Level.STRICT_QUORUM.value)
        script.get(36.0, key=key, level=Level.ONE.value)
    write_pages(script, 4.0, 2 * PAGES, ttl_s=6.0, level=Level.STRICT_QUORUM.value)
    return script.scenario()


def _deletes_at_two_owners() -> Scenario:
    """One of two callers cannot reach a token's first owner, and repeats its delete at the second."""
    script = Script.of(partition_count=16, client_timeout_s=1.0, delay_minimum_s=0.005, delay_mean_s=0.0001)
    owners = script.owners()
    script.hide(1.0, 10.0, 1, [owners[0]])
    for step, key in enumerate(script.keys_of(owners, 4, i36_tokens.PREFIX)):
        script.set(0.5, key=key, level=Level.ALL.value)
        repeated_s = 2.0 + step / 20
        script.at(repeated_s - script.options.client_timeout_s / 2, OperationKind.DELETE, key, client=1)
        script.at(repeated_s, OperationKind.DELETE, key)
    return script.scenario()


def _only_into_a_free_slot(original: Callable[..., bool]) -> Callable[..., bool]:
    def takes_ghost(self: Absence, partition: int, ghost: Ghost) -> bool:
        return self._ghosts.has_room(partition, ghost[GHOST_FINGERPRINT_AT])

    return takes_ghost


def _never(original: Callable[..., bool]) -> Callable[..., bool]:
    return lambda *_: False


BUGS = (
    Bug(
        "a full table forgets the new ghost", "I38",
        "a ghost from repair raises the watermark over every earlier write that its store has missed",
        (Patch(Absence, "_takes_ghost", _only_into_a_free_slot),), refill_of_a_smaller_store,
    ),
    Bug(
        "a full store declines missed writes", "I21",
        "anti-entropy evicts nothing for a value that is newer than all that its store has evicted",
        (Patch(AntiEntropyContext, "_was_missed", _never),), _counters_in_two_restarts,
    ),
    Bug(
        "hints are not checked", "I31",
        "a hint is replayed although the owners have evicted a later write",
        (Patch(Testimony, "is_outdated", _never),), _late_hints,
    ),
    Bug(
        "a rival delete is not reported", "I36",
        "two coordinators each answer a delete from their own replica",
        (Patch(replica, "is_already_deleted", _never),), _deletes_at_two_owners,
    ),
)  # fmt: skip
"""Bugs in the repair of missed writes, and in concurrent deletes."""
