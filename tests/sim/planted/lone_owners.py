"""Planted bugs in what one owner decides in a network partition (I37)."""

from typing import Any, Final

import attrs

from dynacache.core.coordinator.request.key_order import KeyOrder
from dynacache.core.coordinator.transaction import lone_owner
from dynacache.core.coordinator.transaction.lone_owner import LoneOwner
from dynacache.core.node.catalogue.acknowledgements import LevelCheck
from dynacache.core.runtime.cluster_view import ClusterView
from sim.options import Options
from sim.recording.history import OperationKind
from sim.runner.run import Scenario, scenario_of
from sim.workload import long_partitions
from sim.workload.operations import Operation, value_of
from tests.sim.planted.bug import Bug, Patch

_FILLERS: Final = 120
_FILLER_BYTES: Final = 3_000


def long_partition(**options: Any) -> Scenario:
    """Five nodes split into two and three, with the calls of ``workload.long_partitions`` alone."""
    quiet = {"operations_per_s": 0.01, "faults_per_minute": 0.0, "keys": 1, "counters": 0}
    duration_s = long_partitions.END_S + 1.0
    return scenario_of(
        Options(seed=1, nodes=5, clients=4, long_partition=True, duration_s=duration_s, **quiet | options)
    )


def _evicted_on_the_smaller_side() -> Scenario:
    """Large values push the old counters out of the stores of one side, which remember that."""
    scenario = long_partition(storage_limit_bytes=200_000, ghost_share=0.25, partition_count=16)
    smaller, _ = long_partitions.sides_of(scenario.options)
    sums = [each for each in scenario.operations if each.key.startswith(long_partitions.SUMS + b"%d:" % smaller.client)]
    sums = [each for each in sums if each.client == smaller.client or each.at_s < long_partitions.BEGIN_S]
    reads = [each for each in scenario.operations if each.kind is OperationKind.GET and each.at_s < 15.0]
    keys = (b"filler%d" % number for number in range(100 * _FILLERS))
    local_keys = (key for key in keys if smaller.owner_count(scenario.options, key) == 2)
    fillers = []
    for number, key in zip(range(_FILLERS), local_keys, strict=False):
        arguments = {"level": 2, "value": value_of(number + 1, _FILLER_BYTES)}
        fillers.append(Operation(number + 1, 15.0 + number / 50, smaller.client, OperationKind.SET, key, arguments))
    operations = sorted([*sums, *reads, *fillers], key=lambda each: each.at_s)
    return attrs.evolve(scenario, operations=tuple(operations))


def _has_long_partition(scenario: Scenario) -> bool:
    return scenario.options.long_partition


BUGS = (
    Bug(
        "one owner decides nothing", "I37",
        "an increment needs a majority of the owners, even if the others are lost",
        (Patch(LoneOwner, "decides", lambda _: lambda *given, **named: False),), long_partition, _has_long_partition,
    ),
    Bug(
        "an invalidation waits for lost members", "I37",
        "a tag cannot be invalidated on either side of a partition",
        (Patch(LevelCheck, "is_sloppy_quorum", lambda _: lambda *given: False),), long_partition, _has_long_partition,
    ),
    Bug(
        "a node never gives up on an owner", "I37",
        "calls that cannot succeed are retried for seconds",
        (Patch(ClusterView, "has_lost_most", lambda _: lambda *given: False),), long_partition, _has_long_partition,
    ),
    Bug(
        "a pipeline goes on behind a refusal", "I37",
        "an increment creates the counter that a refused add would have given a TTL",
        (Patch(KeyOrder, "_note_error", lambda _: lambda *given: None),), long_partition, _has_long_partition,
    ),
    Bug(
        "one owner restarts an evicted counter", "I37",
        "the new counter replaces the one that the lost owners hold, with its TTL",
        (Patch(lone_owner, "knows_enough", lambda _: lambda *given, **named: True),), _evicted_on_the_smaller_side,
    ),
    Bug(
        "one owner extends any TTL", "I37",
        "a value that the other side has replaced returns when its successor has expired",
        (Patch(lone_owner, "may_set_expiry", lambda _: lambda *given: True),), long_partition, _has_long_partition,
    ),
)  # fmt: skip
"""Bugs in the rules for lost owners."""
