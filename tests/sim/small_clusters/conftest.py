from contextlib import ExitStack, closing

import pytest

from sim.cluster import SimulatedCluster


@pytest.fixture
def start():
    """Starts simulated clusters, and closes them after the test."""
    with ExitStack() as stack:
        yield lambda nodes=3, **options: stack.enter_context(closing(SimulatedCluster.start(nodes=nodes, **options)))
