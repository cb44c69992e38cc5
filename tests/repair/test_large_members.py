"""Sorted sets with members of 1 MiB, through each kind of repair and through a backup."""

import random

import pytest

from dynacache.backup.cluster import Cluster
from dynacache.backup.restore import Restore
from dynacache.config import Config
from dynacache.config.repair import RepairConfig
from dynacache.repair.hints.replay import HintReplay
from tests.backup.fakes import VirtualClient

FIRST, SECOND, THIRD = (random.Random(seed).randbytes(1024 * 1024) for seed in range(3))
QUICK = Config(repair=RepairConfig(exchange_interval_s=2.0, confirm_s=1.0))


def converges(cache, within_s=30):
    for _ in range(within_s):
        cache.fake.run(1.0)
        if len({tuple(node.engine.replica.roots) for node in cache.fake.nodes.values()}) == 1:
            return True
    return False


def members_on(cache, name):
    """Return what one replica has, as positions in the list of members."""
    for other in cache.fake.nodes.keys() - {name}:
        cache.fake.cut_link(name, other)
    cache.via = name
    members = [FIRST, SECOND, THIRD]
    return sorted(map(members.index, cache.sorted_set("k").scores(members, level="one")))


@pytest.mark.parametrize("by_hints", [False, True])
def test_changes_in_a_network_partition_reach_the_other_side(by_hints, monkeypatch):
    cache = VirtualClient(config=QUICK, repair=not by_hints)
    if not by_hints:
        monkeypatch.setattr(HintReplay, "tick", lambda _: None)
    cache.sorted_set("k").add(FIRST, 1, level="all")
    for other in ("n1", "n2"):
        cache.fake.cut_link("n3", other)
    cache.fake.run(0.5)
    cache.sorted_set("k").add(SECOND, 2)
    cache.sorted_set("k").remove(FIRST)
    cache.via = "n3"
    cache.sorted_set("k").add(THIRD, 3, level="one")
    cache.fake.heal()
    assert converges(cache)
    assert members_on(cache, "n3") == [1, 2]


def test_a_node_that_restarts_empty_gets_them_back():
    cache = VirtualClient()
    for member in (FIRST, SECOND, THIRD):
        cache.sorted_set("k").add(member, 1, level="all")
    cache.fake.kill("n3")
    cache.fake.run(1.0)
    cache.fake.restart("n3")
    assert converges(cache)
    assert members_on(cache, "n3") == [0, 1, 2]


def test_beside_an_older_node_a_restore_refuses_only_their_keys_and_can_be_repeated_later():
    source = VirtualClient(1)
    source.sorted_set("k").add(FIRST, 1)
    source.sorted_set("small").add("member", 1)
    backup = source.back_up()
    cache = VirtualClient(1, now_s=110.0)
    cache.sorted_set("k").add(SECOND, 2)
    newest, cache.node.cluster.version = cache.node.cluster.version, 9
    job = Restore(Cluster(cache, patience_s=0), *backup, overwrite=True)
    loader = job.prepare()
    job.load(loader, lambda _: None)
    assert loader.outcomes == {"restored": 1, "refused": 1}
    assert "until every node has release 0.11.0" in loader.refusals[0][1]
    assert members_on(cache, "n1") == [1]
    cache.node.cluster.version = newest
    assert cache.restore(backup, overwrite=True) == {"restored": 2}
    assert members_on(cache, "n1") == [0]
