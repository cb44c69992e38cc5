"""Planted bugs in what replicas do about entries that they have evicted or let expire."""

from collections.abc import Callable
from typing import Any

from dynacache.core.coordinator.local.store import LocalStore
from dynacache.core.coordinator.read import operation
from dynacache.core.coordinator.read.operation import ReadOperation
from dynacache.core.coordinator.transaction import attempt
from dynacache.core.coordinator.upkeep.keys_in_use import KeysInUse
from dynacache.core.storage.refill import Refill
from sim.directed.script import Script
from sim.recording.history import OperationKind
from sim.runner.run import Scenario, draw_scenario
from tests.sim.planted.bug import Bug, Patch

_HOT_KEYS = 24
_TOUCHED_KEYS = 16
_HOP_S = 0.005


def _always_evict(original: Callable[..., Any]) -> Callable[..., Any]:
    def reject(self: ReadOperation, time: int, *, evicts: bool) -> None:
        original(self, time, evicts=True)

    return reject


def _only_into_spare_room(original: Callable[..., int]) -> Callable[..., int]:
    def merge(self: Refill, partition: int, key: bytes, record: bytes, now_ms: int, uses: int = 0) -> int:
        return self._engine.merge_cold(partition, key, record, now_ms)

    return merge


def _hot_keys_on_full_nodes() -> Scenario:
    """One node of a full cluster restarts, and another dies after it has recovered."""
    script = Script.of(storage_limit_bytes=160_000, eviction="s3fifo", partition_count=16, ghost_share=0.01)
    for index in range(_HOT_KEYS):
        key, offset_s = b"hot%d" % index, index / _HOT_KEYS
        script.set(0.2 + offset_s, key=key, size=3_000)
        for second in range(1, 40):
            script.get(0.2 + offset_s + second, key=key, level=1 if second < 36 else 2)
    for index in range(600):
        key, at_s = b"cold%d" % index, 0.5 + index / 20
        if index % 2:
            script.set(at_s, key=key, client=1, size=2_000 if at_s < 18 else 8_000)
        else:
            script.at(at_s, OperationKind.DELETE, key, client=1)
    script.fault(18.0, "crash", node="n1", down_s=0.5)
    script.fault(36.0, "crash", node="n2", down_s=10.0)
    return script.scenario()


def _cut_off_during_touches(is_overwritten: bool) -> Scenario:
    """A node is cut off while it extends TTLs. The keys are overwritten or read, and expire before it returns.

    Every message takes the same time, and the touches start half a hop apart, so the cut meets each step of a touch.
    """
    script = Script.of(clients=_TOUCHED_KEYS, delay_minimum_s=_HOP_S, delay_mean_s=_HOP_S / 1000)
    owners = script.owners()
    for index, key in enumerate(script.keys_of(owners, _TOUCHED_KEYS)):
        about: dict[str, Any] = {"key": key, "client": index, "level": 3}
        script.set(1.0, ttl_s=1.5, **about)
        script.at(2.0 - (index + 0.5) * _HOP_S / 2, OperationKind.TOUCH, ttl_s=600.0, **about)
        if is_overwritten:
            script.set(8.0, ttl_s=2.0, **about)
        else:
            script.get(8.0, **about)
        for at_s in (17.0, 19.0, 21.0):
            script.get(at_s, **about | {"level": 4})
    script.fault(2.0, "isolate", node=owners[0], duration_s=14.0)
    for other in owners[1:]:
        script.fault(2.1, "reset", first=owners[0], second=other)
    return script.scenario()


def _has_hot_keys(scenario: Scenario) -> bool:
    return any(operation.key.startswith(b"hot") for operation in scenario.operations)


def _has_touch_before_partition(scenario: Scenario) -> bool:
    touches = [operation.at_s for operation in scenario.operations if operation.kind is OperationKind.TOUCH]
    cuts = [fault.at_s for fault in scenario.faults if fault.kind == "isolate"]
    hop_s = scenario.options.delay_minimum_s + scenario.options.delay_mean_s
    return any(0 <= cut_s - touch_s < 10 * hop_s for cut_s in cuts for touch_s in touches)


BUGS = (
    Bug(
        "a key that is stored anew has no horizon", "I31",
        "a write after an eviction is concurrent with the deleted value on a node that was away",
        (Patch(LocalStore, "horizon_for", lambda _: lambda *_: 0),),
        lambda: draw_scenario(4, turnover="pause", local_reads=False),
        lambda scenario: bool(scenario.options.turnover),
    ),
    Bug(
        "hot keys are not restored", "I23",
        "neither state transfer nor read repair restores a key in use, and a read evicts what it cannot confirm",
        (
            Patch(ReadOperation, "_is_confirmed_hit", lambda _: lambda self, record: False),
            Patch(KeysInUse, "_check", lambda _: lambda self, partition, key: None),
            Patch(ReadOperation, "_reject", _always_evict),
            Patch(Refill, "merge", _only_into_spare_room),
        ),
        _hot_keys_on_full_nodes, _has_hot_keys,
    ),
    Bug(
        "extended version is not marked", "I21",
        "a TTL is extended although the write that replaces the value may expire without a tombstone",
        (
            Patch(operation, "marked", lambda _: lambda record: record),
            Patch(attempt, "lacks_mark", lambda _: lambda record: False),
        ),
        lambda: _cut_off_during_touches(True), _has_touch_before_partition,
    ),
    Bug(
        "expiry is not confirmed", "I21",
        "a TTL that only a disconnected node has extended revives a key that a quorum read found expired",
        (Patch(operation, "confirmed", lambda _: lambda record, now_ms: record),),
        lambda: _cut_off_during_touches(False), _has_touch_before_partition,
    ),
)  # fmt: skip
"""Bugs in eviction and expiry."""
