"""Members, hash values and list elements above 1 MiB, through each kind of repair and through a backup."""

import random

import pytest

from dynacache.config import Config
from dynacache.config.repair import RepairConfig
from dynacache.core.repair.hints.replay import HintReplay
from tests.cli.backup.fakes import VirtualClient

LARGE = [random.Random(seed).randbytes(1_200_000) for seed in range(3)]
QUICK = Config(repair=RepairConfig(exchange_interval_s=2.0, confirm_s=1.0))


class Members:
    """Keeps items of `LARGE`, named by their positions, in a sorted set."""

    def __init__(self, cache):
        self.cache = cache

    def add(self, number, **options):
        self.cache.sorted_set("k").add(LARGE[number], number, **options)

    def remove(self, number):
        self.cache.sorted_set("k").remove(LARGE[number])

    def read(self):
        return self.cache.sorted_set("k").scores(LARGE, level="one")

    def on(self, name):
        """Return what one replica has."""
        for other in self.cache.fake.nodes.keys() - {name}:
            self.cache.fake.cut_link(name, other)
        self.cache.via = name
        return sorted(map(LARGE.index, self.read()))


class HashValues(Members):
    def add(self, number, **options):
        self.cache.hash("k").set(number, LARGE[number], **options)

    def remove(self, number):
        self.cache.hash("k").remove(number)

    def read(self):
        return self.cache.hash("k").get_all(level="one").values()


class ListElements(Members):
    def add(self, number, **options):
        self.cache.list("k").push_right(LARGE[number], **options)

    def remove(self, number):
        self.cache.list("k").remove(LARGE[number])

    def read(self):
        return self.cache.list("k").range(level="one")


pytestmark = pytest.mark.parametrize("kind", [Members, HashValues, ListElements])


def converges(cache, within_s=30):
    for _ in range(within_s):
        cache.fake.run(1.0)
        if len({tuple(node.engine.replica.roots) for node in cache.fake.nodes.values()}) == 1:
            return True
    return False


@pytest.mark.parametrize("by_hints", [False, True])
def test_changes_in_a_network_partition_reach_the_other_side(kind, by_hints, monkeypatch):
    cache = VirtualClient(config=QUICK, repair=not by_hints)
    if not by_hints:
        monkeypatch.setattr(HintReplay, "tick", lambda _: None)
    large = kind(cache)
    large.add(0, level="all")
    for other in ("n1", "n2"):
        cache.fake.cut_link("n3", other)
    cache.fake.run(0.5)
    large.add(1)
    large.remove(0)
    cache.via = "n3"
    large.add(2, level="one")
    cache.fake.heal()
    assert converges(cache)
    assert large.on("n3") == [1, 2]


def test_a_node_that_restarts_empty_gets_them_back(kind):
    cache = VirtualClient()
    large = kind(cache)
    for number in range(3):
        large.add(number, level="all")
    cache.fake.kill("n3")
    cache.fake.run(1.0)
    cache.fake.restart("n3")
    assert converges(cache)
    assert large.on("n3") == [0, 1, 2]
