"""Planted bugs in the rules that make a broken link one fault, and in the end of a node's lag."""

from typing import Any, Final

from dynacache.core.coordinator.transaction import read_policy
from dynacache.core.node.health.lag import LagWatch
from dynacache.core.repair.anti_entropy import leaf_repair
from dynacache.core.runtime.routes import Routes
from dynacache.types import Level
from sim.directed.script import Script
from sim.recording.history import OperationKind
from sim.runner.run import Scenario
from sim.workload.planned_restarts import POP
from sim.workload.single_faults import CONTESTED
from tests.sim.planted.bug import Bug, Patch

_UNHURRIED: Final[dict[str, Any]] = {"hint_settle_s": 15.0, "exchange_interval_s": 60.0}
"""Neither hints nor a regular round of anti-entropy repair anything in time."""
_OWNERS: Final = ("n1", "n2", "n3")


def _keys(script: Script, count: int) -> list[bytes]:
    return script.keys_of(_OWNERS, count, prefix=CONTESTED)


def _reads_behind_a_broken_link() -> Scenario:
    """The second owner takes plain sets that cannot reach the first, which serves the reads."""
    script = Script.of(**_UNHURRIED)
    script.between(1.0, 10.0, ["n1"], ["n2"])
    for index, key in enumerate(_keys(script, 4)):
        script.set(0.5, key=key)
        script.set(6.5 + index / 2, key=key, owner=1)
        script.get(6.9 + index / 2, key=key, level=Level.ONE.value)
    return script.scenario(10.0)


def _races_across_a_broken_link() -> Scenario:
    """Both ends of a broken link are asked at once to increment the same counter."""
    script = Script.of(**_UNHURRIED)
    script.between(1.0, 10.0, ["n1"], ["n2"])
    for index, key in enumerate(_keys(script, 12)):
        script.at(0.5, OperationKind.INCREMENT, key, delta=1)
        for owner in (0, 1):
            script.at(6.5 + index / 5, OperationKind.INCREMENT, key, client=owner, owner=owner, delta=1)
    return script.scenario(10.0)


def _cut_off_link_by_link() -> Scenario:
    """The first owner's last increments reach only the third. It then loses that link, and the second takes over."""
    script = Script.of(**_UNHURRIED)
    script.between(1.0, 10.0, ["n1"], ["n2"])
    script.between(1.1, 10.0, ["n1"], ["n3"])
    for key in _keys(script, 4):
        script.at(0.5, OperationKind.INCREMENT, key, delta=1)
        script.at(1.02, OperationKind.INCREMENT, key, delta=1)
        script.at(7.0, OperationKind.INCREMENT, key, delta=1, owner=1)
    return script.scenario(10.0)


def _restart_with_large_queues() -> Scenario:
    """The first owner of large queues restarts from its disk, and has missed a pop of each."""
    script = Script.of(fsync="everysec", page_members=2, hint_settle_s=15.0)
    script.fault(1.0, "stop", node="n1", within_s=1.0, down_s=4.0)
    for index, key in enumerate(_keys(script, 24)):
        script.call(0.5, "list.push_right", [b"u%d" % job for job in range(16)], key=key)
        script.call(4.0, POP, 1, key=key)
        script.call(7.0 + index / 4, "list.range", key=key, level=Level.ONE.value)
    return script.scenario()


def _has_cuts(scenario: Scenario) -> bool:
    return any(fault.kind == "cut" for fault in scenario.faults)


def _has_large_collections(scenario: Scenario) -> bool:
    return scenario.options.page_members > 0


BUGS = (
    Bug(
        "a hidden peer causes no lag", "I21",
        "a node serves reads from its own replica while it cannot reach an owner that others reach",
        (Patch(LagWatch, "_hidden_peers", lambda original: lambda self: set()),),
        _reads_behind_a_broken_link, _has_cuts,
    ),
    Bug(
        "nothing is relayed", "I29",
        "a node takes over from a first owner that it cannot reach, although others can",
        (Patch(Routes, "relay", lambda original: lambda self, partition: 0),),
        _races_across_a_broken_link, _has_cuts,
    ),
    Bug(
        "a substitute trusts its replica", "I29",
        "a node that has taken over from the first owner increments without reading a quorum",
        (Patch(read_policy, "is_substitute", lambda original: lambda *_: False),),
        _cut_off_link_by_link, _has_cuts,
    ),
    Bug(
        "lag ends before large collections are repaired", "I5",
        "a round of anti-entropy counts as complete although it has left the large collections out",
        (Patch(leaf_repair, "_reconcile_large", lambda original: lambda *_: iter(())),),
        _restart_with_large_queues, _has_large_collections,
    ),
)  # fmt: skip
