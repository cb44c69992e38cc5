"""A cluster of real nodes that grows, shrinks, loses a memory and is restarted node by node, under load: nothing fails.

Each trial keeps two cores busy, so they run one after another.
"""

import time

import pytest

from tests.processes.trials import under_load

pytestmark = [pytest.mark.processes, pytest.mark.slow, pytest.mark.xdist_group("trials")]

REPLICAS = 3


def test_three_to_five_to_three() -> None:
    with under_load(3) as trial:
        for nodes in (4, 5):
            with trial.moving(REPLICAS / nodes):
                position = trial.cluster.add()
                trial.wait_for_state(trial.cluster.addresses[position], "normal")
        for nodes in (5, 4):
            with trial.moving(REPLICAS / nodes):
                trial.remove(nodes - 1)
    assert trial.moved_total <= 1.5 * trial.ideal_total


def test_a_node_killed_and_started_empty() -> None:
    with under_load(5) as trial:
        held = trial.entries(2)
        trial.cluster.kill(2)
        time.sleep(2)
        with trial.moving(REPLICAS / 5):
            assert trial.restart(2) >= held


def test_a_rolling_restart() -> None:
    with under_load(5) as trial:
        for position in range(5):
            held = trial.entries(position)
            with trial.moving(REPLICAS / 5):
                assert trial.cluster.terminate(position) == 0
                assert trial.restart(position) >= held
