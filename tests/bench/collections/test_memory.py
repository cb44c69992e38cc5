"""What members cost: it is counted, and nothing of them is left after the horizon."""

import pytest

from dynacache.bench.collections.memory import PAYLOAD_BYTES, run_here
from dynacache.bench.isolation import run_isolated


@pytest.mark.parametrize("type_name", PAYLOAD_BYTES)
def test_removed_members_leave_a_tombstone_and_after_the_horizon_nothing(type_name: str) -> None:
    figures = run_isolated(run_here, type_name, 50, 100)
    assert figures.accounted > 0
    assert 0 < figures.removed < 2_000
    assert figures.after_horizon == 0


def test_a_removal_that_takes_several_turns_is_waited_for() -> None:
    assert run_isolated(run_here, "list", 10_000, 10_000).after_horizon == 0
