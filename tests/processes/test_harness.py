"""The clusters of the demo and the benchmarks, on real nodes."""

import pytest

from dynacache.cli.harness.local_cluster import running_cluster
from dynacache.cli.harness.processes import wait_until

pytestmark = [pytest.mark.processes, pytest.mark.slow]


def test_the_last_node_does_not_wait_for_one_that_was_killed():
    def is_alone():
        return any(not member["linked"] for member in cluster.report(0, "status").get("members", ()))

    with running_cluster(2, "128MiB") as cluster:
        cluster.kill(1)
        wait_until(is_alone, "the kill was not noticed", 60)
        assert cluster.terminate(0) == 0
        assert "node.stop_delayed" not in cluster.children[0].log.read_text()
