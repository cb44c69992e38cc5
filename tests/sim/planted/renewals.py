"""Planted bugs in what healing does to a TTL (I39)."""

from functools import partial
from typing import Any

import attrs

from dynacache.common.versioning import ttl_changes
from dynacache.common.versioning.kernel import Version
from dynacache.core.coordinator.read import operation
from dynacache.core.coordinator.transaction import mutations
from dynacache.core.coordinator.upkeep.sliding_ttl import SlidingTtls
from sim.options import Options
from sim.runner.run import Scenario, scenario_of
from sim.workload import long_partitions, renewed_sessions
from sim.workload.operations import Operation
from tests.sim.planted.bug import Bug, Patch


def _alone(story: bytes) -> Scenario:
    """Five nodes split, and only the keys of one story are written."""

    def is_needed(each: Operation) -> bool:
        if each.number not in renewed_sessions.NUMBERS:
            return long_partitions.BEGIN_S < each.at_s < long_partitions.SETTLED_S  # clients notice the partition
        return not each.key or renewed_sessions.story_of(each.key) is renewed_sessions.STORIES[story]

    quiet = Options(seed=1, nodes=5, clients=4, operations_per_s=0.01, faults_per_minute=0.0, keys=1, counters=0)
    duration_s = long_partitions.END_S + 1.0
    scenario = scenario_of(attrs.evolve(quiet, long_partition=True, renewed_sessions=True, duration_s=duration_s))
    return attrs.evolve(scenario, operations=tuple(filter(is_needed, scenario.operations)))


def _later_write_wins(original: Any) -> Any:
    def undoes_expiry(version: Version, tombstone: Version, *, was_seen: bool) -> bool:
        return version.time > tombstone.time and original(version, tombstone, was_seen=was_seen)

    return undoes_expiry


def _longer_ttl_wins(_: Any) -> Any:
    return lambda version: (ttl_changes.end_of(version), version.ttl_time)


def _never(_: Any) -> Any:
    return lambda *given: False


def _bug(name: str, description: str, patch: Patch, story: bytes) -> Bug:
    return Bug(name, "I39", description, (patch,), partial(_alone, story), lambda each: each.options.renewed_sessions)


BUGS = (
    _bug(
        "the later write decides an expiry", "an addition on one side ends a collection that the other has renewed",
        Patch(ttl_changes, "undoes_expiry", _later_write_wins), b"recreated",
    ),
    _bug(
        "the longer TTL wins after a partition", "an earlier renewal undoes a logout",
        Patch(ttl_changes, "ttl_rank", _longer_ttl_wins), b"ended",
    ),
    _bug(
        "a default TTL has no date", "the expired collection counts as a value that has replaced the renewed one",
        Patch(ttl_changes, "DEFAULT_TTL_TIME", lambda _: 0), b"default",
    ),
    _bug(
        "a write undoes sliding renewals", "an addition on one side puts back the expiry that reads have moved",
        Patch(ttl_changes, "renews", _never), b"sliding",
    ),
    _bug(
        "one owner renews no collection", "a sliding session ends although it is read",
        Patch(SlidingTtls, "_extend_alone", _never), b"read",
    ),
    _bug(
        "a touch ends sliding", "reads no longer renew a collection",
        Patch(mutations, "sliding_ms_of", lambda _: lambda *given: 0), b"touched",
    ),
    _bug(
        "any quorum read makes an expiry final", "a miss on one side ends a key that the other has renewed",
        Patch(operation, "may_miss_extension", _never), b"missed",
    ),
    _bug(
        "an increment makes an expiry final", "a new counter on one side replaces the one that the other has renewed",
        Patch(mutations, "may_miss_extension", _never), b"counted",
    ),
)  # fmt: skip
"""Bugs in the rules for TTLs across a network partition."""
