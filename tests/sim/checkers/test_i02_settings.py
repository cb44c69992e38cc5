"""Settings on made-up evidence: what nodes hold of them when all is at rest."""

from typing import Any

import attrs

from sim.checkers.i02_settings import check
from sim.recording.evidence import CatalogueEvent, MachineEvent
from sim.recording.history import OperationKind, OperationRecord, Outcome
from tests.sim.story import Story

NEW, OLD = (7, b"new"), (5, b"old")


def judged(*held: dict[bytes, tuple[int, bytes]], **more: Any) -> list[str]:
    """Return what is said of nodes a, b, ... that hold these settings."""
    story = Story()
    changed = story.call(OperationKind.CONFIGURE, b"", result=7, namespace=b"s1")
    evidence = story.evidence(**({"history": (changed,)} | more))
    snapshots = {
        name: attrs.evolve(evidence.snapshots[name], settings=settings)
        for name, settings in zip("abc", held, strict=True)
    }
    return [violation.text for violation in check(attrs.evolve(evidence, snapshots=snapshots))]


def test_all_hold_what_was_acknowledged_or_what_came_later() -> None:
    assert judged({b"Ns1": NEW}, {b"Ns1": NEW}, {b"Ns1": NEW}) == []
    assert judged(*[{b"Ns1": (8, b"newer")}] * 3) == []


def test_nodes_that_disagree_are_a_violation() -> None:
    assert judged({b"Ns1": NEW}, {b"Ns1": NEW}, {b"Ns1": OLD}) == [
        "the settings of b's1' differ: a 7, b 7, c 5",
        "operation 0 (configure, acknowledged as version 7) is undone at c",
    ]
    assert "differ: a 7, b 7, c nothing" in judged({b"Ns1": NEW}, {b"Ns1": NEW}, {})[0]


def test_that_a_namespace_was_dropped_may_be_forgotten() -> None:
    dropped = (9, b"")
    unknown = OperationRecord(0, 0, OperationKind.CONFIGURE, b"", 2, 1, 0.0, outcome=Outcome.UNKNOWN)
    assert judged({b"Ns1": dropped}, {}, {}, history=(unknown,)) == []


def test_a_lost_acknowledged_change_is_a_violation() -> None:
    assert judged(*[{b"Ns1": OLD}] * 3) == ["operation 0 (configure, acknowledged as version 7) is undone at a, b, c"]


def test_a_change_whose_quorum_lost_its_memory_is_excused() -> None:
    def findings(holders: str, crashed: str, at_s: float = 0.5) -> int:
        machines = [MachineEvent(0, 0.0, name, "serving", 1) for name in "abc"]
        machines += [MachineEvent(9, at_s, name, "crashed", 1) for name in crashed]
        catalogue = tuple(CatalogueEvent(5, 0.1, name, 1, b"Ns1", *NEW) for name in holders)
        return len(judged(*[{b"Ns1": OLD}] * 3, machines=tuple(machines), catalogue=catalogue))

    assert findings("ab", "ab") == findings("ab", "ab", at_s=100.0) == 0
    assert findings("ab", "a") == findings("ab", "bc") == findings("abc", "ab") == 1


def lives(*steps: str) -> tuple[MachineEvent, ...]:
    """Return what happened to machines long after the change, ten seconds apart: "a1 serving", "a1 crashed"."""
    return tuple(
        MachineEvent(10 + number, 100.0 + 10 * number, step[0], step[3:], int(step[1]))
        for number, step in enumerate(steps)
    )


def test_a_cluster_that_was_down_as_a_whole_has_forgotten_its_settings() -> None:
    begun = tuple(MachineEvent(0, 0.0, name, "serving", 1) for name in "abc")
    gone = lives("c1 stopped", "b1 crashed", "a1 crashed", "a2 serving", "b2 serving", "c2 serving")
    assert judged({}, {}, {}, machines=begun + gone) == []
    assert judged(*[{b"Ns1": OLD}] * 3, machines=begun + gone) == []


def test_nodes_that_restart_one_after_the_other_keep_the_settings() -> None:
    begun = tuple(MachineEvent(0, 0.0, name, "serving", 1) for name in "abc")
    rolling = lives("a1 stopped", "b1 crashed", "a2 serving", "c1 crashed", "b2 serving", "c2 serving")
    assert judged(*[{b"Ns1": OLD}] * 3, machines=begun + rolling) == [
        "operation 0 (configure, acknowledged as version 7) is undone at a, b, c"
    ]


def test_a_change_after_a_full_outage_must_survive() -> None:
    early = tuple(MachineEvent(0, 0.0, "a", kind, 1) for kind in ("serving", "crashed"))
    assert len(judged(*[{b"Ns1": OLD}] * 3, machines=early)) == 1


def test_nothing_is_checked_before_convergence() -> None:
    assert judged({b"Ns1": NEW}, {}, {}, converged=False) == []
