"""Many founders: what they send while they wait and agree, and the partition count that they choose."""

import pytest

from dynacache.core.cluster.bootstrap.core import Bootstrap
from dynacache.core.cluster.bootstrap.outcome import Founded

COUNT = 24
SEEDS = tuple(("host", port) for port in range(1, COUNT + 1, 4))


def founder(port, founders=COUNT, **options):
    return Bootstrap(
        node_id=f"n{port}", incarnation=1, host="host", port=port, founders=founders, seeds=SEEDS, **options
    )


def run(nodes, from_s, to_s):
    """Deliver requests at once, and return how many there were."""
    by_port = {node.port: node for node in nodes}
    requests = 0
    for tenth in range(from_s * 10, to_s * 10):
        now_s = tenth / 10
        for node in nodes:
            for ask in node.tick(now_s) if node.outcome is None else ():
                requests += 1
                if peer := by_port.get(ask.address[1]):
                    node.handle_reply(now_s, ask.address, peer.handle_request(now_s, ask.message))
                else:
                    node.handle_unreachable(now_s, ask.address, "refused")
    return requests


@pytest.mark.slow
def test_founders_wait_cheaply_and_agree_as_soon_as_the_last_starts():
    nodes = [founder(port) for port in range(1, COUNT)]
    run(nodes, 0, 40)
    assert run(nodes, 40, 50) <= 5 * COUNT
    nodes.append(founder(COUNT))
    assert run(nodes, 50, 53) <= 2 * COUNT**2
    assert all(isinstance(node.outcome, Founded) for node in nodes)

    joiner = founder(99, founders=None, partition_count=64)
    run([*nodes, joiner], 53, 54)
    assert {node.outcome.table.partition_count for node in (*nodes, joiner)} == {2048}


@pytest.mark.parametrize(
    ("founders", "count"), [(1, 1024), (16, 1024), (17, 2048), (48, 4096), (80, 8192), (256, 8192)]
)
def test_the_partition_count_follows_the_founders_unless_it_is_given(founders, count):
    assert founder(1, founders).partition_count == count
    assert founder(1, founders, partition_count=1024).partition_count == 1024
