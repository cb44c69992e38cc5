"""Whole nodes with a watermark repair a missed write without hints and without the patrol."""

import math

import pytest

from dynacache.common.wire.messages import DONE
from dynacache.types import Level
from tests.fake_cluster import FakeCluster
from tests.messages import set_message

KEY = b"price"


@pytest.fixture
def cluster() -> FakeCluster:
    cluster = FakeCluster(3)
    for node in cluster.nodes.values():
        node.engine.absence.inherit_watermark(cluster.partition(KEY), 1)
        node.anti_entropy.patrol.due_s = math.inf
    assert cluster.ask("n1", set_message(KEY, b"old", level=Level.ALL))[0] == DONE
    cluster.run(25.0)
    return cluster


def is_old(cluster: FakeCluster, name: str) -> bool:
    return (cluster.record(name, KEY) or b"").endswith(b"old")


@pytest.mark.parametrize("successor", ["held", "ghost", "forgotten"])
def test_the_old_value_is_gone_when_the_lag_ends(cluster: FakeCluster, successor: str) -> None:
    away, *others = cluster.owners(KEY)
    for name in others:
        cluster.cut_link(away, name)
    cluster.run(8.0)
    assert cluster.ask(others[0], set_message(KEY, b"new"))[0] == DONE
    cluster.nodes[others[0]].hints.remove(away, KEY)
    assert not any(node.hints.targets() for node in cluster.nodes.values())
    for name in others:
        engine = cluster.nodes[name].engine
        if successor == "ghost":
            assert engine.evictor.evict_one()
        elif successor == "forgotten":
            engine.absence.evict(cluster.partition(KEY), KEY)
    cluster.run(15.0)
    assert is_old(cluster, away)
    cluster.heal()
    lags = []
    while lags[-2:] != [True, False]:
        assert len(lags) < 1500
        cluster.run(0.02)
        lags.append(cluster.nodes[away].cluster.is_lagging)
    assert not is_old(cluster, away)


def test_the_last_write_of_a_dead_coordinator_reaches_the_third_owner(cluster: FakeCluster) -> None:
    first, second, _ = cluster.owners(KEY)
    cluster.block(first, second)
    assert cluster.ask(first, set_message(KEY, b"new"), 0.05)[0] == DONE
    cluster.kill(first)
    assert is_old(cluster, second)
    cluster.run(25.0)
    assert cluster.record(second, KEY).endswith(b"new")


def test_a_healthy_cluster_has_no_doubts(cluster: FakeCluster) -> None:
    assert cluster.ask("n1", set_message(KEY, b"new"))[0] == DONE
    cluster.run(2.0)
    assert not any(node.statistics()["exchange_positions_in_doubt"] for node in cluster.nodes.values())
