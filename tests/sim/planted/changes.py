"""Planted bugs in joins, leaves and removals.

Rules that matter only in rare schedules are tested by mutations of the much faster model in ``tests.sim.ring_model``.
"""

from collections.abc import Callable
from typing import Any

from pyroaring import BitMap

from dynacache.core.cluster.rebalance.change import RingChange
from dynacache.core.repair.transfer import core as transfer
from sim.directed.script import Script
from sim.runner.run import Scenario
from tests.sim.planted.bug import Bug, Patch

_QUICK: dict[str, Any] = {
    "exchange_interval_s": 1.0,
    "confirm_s": 0.2,
    "young_ms": 500,
    "change_interval_s": 0.5,
    "join_undo_after_s": 5.0,
    "drain_limit_s": 60.0,
}


def _nothing_gained(original: Callable[..., Any]) -> Callable[..., BitMap]:
    return lambda *_: BitMap()


def _false(original: Callable[..., Any]) -> Callable[..., bool]:
    return lambda *_: False


def _one_joins() -> Scenario:
    """A node takes over partitions that have one replica, and is then read."""
    script = Script.of(joiners=1, replication_factor=1, **_QUICK)
    script.fault(2.0, "join", node="j1")
    for number in range(24):
        script.set(0.5 + number / 50, level=3, key=b"k%d" % number)
        for step in range(4):
            script.get(2.2 + number / 50 + step / 2, level=3, key=b"k%d" % number)
    return script.scenario(8.0)


def _two_join() -> Scenario:
    """Two nodes join at the same moment."""
    script = Script.of(joiners=2, **_QUICK)
    script.set(0.5)
    for name in ("j1", "j2"):
        script.fault(1.0, "delay", node=name, extra_s=0.1, duration_s=5.0)  # so neither hears of the other in time
        script.fault(2.0, "join", node=name)
    return script.scenario(6.0)


BUGS = (
    Bug(
        "what is gained counts as filled", "I21",
        "a node that gains partitions takes itself for complete at once",
        (Patch(transfer, "gained", _nothing_gained),), _one_joins,
    ),
    Bug(
        "nobody makes way", "I9",
        "two members that join at once both wait for the other to be done",
        (Patch(RingChange, "_backs_off", _false),), _two_join,
    ),
)  # fmt: skip
"""Bugs in changes of the ring."""
