"""The ring model holds, and omitting any rule breaks it."""

import pytest

from tests.sim.ring_model.model import MUTATIONS, Outcome, run

CAUGHT_BY = {
    "clear_at_once": 61,
    "early_normal": 57,
    "early_removed": 57,
    "early_retiring": 1152,
    "keep_old_sets": 13,
    "no_claims": 4352,
    "no_fence": 13,
    "no_joint_writes": 3,
    "no_refusal": 2,
    "no_settling": 57,
    "one_source": 6,
    "removed_at_once": 71,
    "removing_at_once": 676,
    "restart_complete": 9,
    "restart_takes_new_place": 562,
    "removal_gains_complete": 10,
    "skip_unnoticed": 3,
    "warming_counts": 9,
    "wrong_source": 4,
}
"""The first seed that shows what each rule is for."""


def test_a_seed_decides_everything() -> None:
    assert [run(seed) for seed in range(10)] == [run(seed) for seed in range(10)]


@pytest.fixture(scope="module")
def outcomes() -> list[Outcome]:
    """A few hundred runs with all rules."""
    return [run(seed) for seed in range(1, 301)]


def test_with_all_rules_nothing_is_missed_nothing_lost_and_every_change_ends(outcomes: list[Outcome]) -> None:
    assert sum(outcome.stale_reads for outcome in outcomes) == 0
    assert not any(outcome.lost or outcome.unfinished for outcome in outcomes)
    assert sum(outcome.reads for outcome in outcomes) > 20_000


@pytest.mark.parametrize("mutation", MUTATIONS)
def test_a_rule_left_out_is_caught(mutation: str) -> None:
    seed = CAUGHT_BY[mutation]
    outcome = run(seed, mutation)
    assert outcome.stale_reads or outcome.lost or outcome.unfinished
    rules = run(seed)
    assert (rules.stale_reads, rules.lost, rules.unfinished) == (0, False, False)


def test_members_die_and_are_cut_off_in_every_state(outcomes: list[Outcome]) -> None:
    seen = {change for outcome in outcomes for change in outcome.changes}
    for what in ("crash X JOINING", "remove X NORMAL cut", "remove B NORMAL", "remove C NORMAL cut", "crash A NORMAL"):
        assert what in seen
    assert {"X JOINING", "X SETTLING", "X NORMAL", "X OUTSIDE", "A LEAVING", "A RETIRING", "A LEFT"} <= seen
