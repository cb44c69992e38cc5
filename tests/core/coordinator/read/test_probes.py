"""Misses are probed while that finds enough values for what it costs."""

import pytest

from dynacache.common.wire.messages import FLAG_RECEIPT, GET, SET
from dynacache.core.coordinator.read.probes import Probes
from dynacache.core.runtime.counters import Counters
from dynacache.types import MissReason
from tests.fake_cluster import FakeCluster


@pytest.mark.parametrize(
    ("hit_one_in", "queued_s", "probes_all"), [(20, 0.0, True), (100, 0.0, False), (20, 0.02, False), (3, 1.0, True)]
)
def test_a_busy_cluster_probes_only_while_that_finds_many_values(hit_one_in, queued_s, probes_all):
    probes = Probes(left=30)
    probes.note_done(0.005, is_hit=False)
    asked = 0
    for misses in range(2_000):
        if probes.is_due(Counters(misses=misses)):
            asked += 1
            probes.note_started(Counters(misses=misses))
            probes.note_done(0.005 + queued_s, is_hit=asked % hit_one_in == 0)
    assert asked == 2_000 if probes_all else asked < 200


@pytest.mark.parametrize("has_ghost", [(True, True, True), (False, True, False), (True, False, True)])
def test_a_second_owner_reports_an_eviction_on_the_fast_path_as_on_the_general_one(has_ghost):
    cluster = FakeCluster(3)
    owners = cluster.owners(b"key")
    cluster.ask(owners[0], [SET, b"key", 1, b"value"])
    for name, evicts in zip(owners, has_ghost, strict=True):
        engine = cluster.nodes[name].engine
        assert engine.evictor.evict_one() if evicts else engine.store.remove(cluster.partition(b"key"), b"key")
    for flags in (0, FLAG_RECEIPT):
        assert cluster.ask(owners[1], [GET, b"key", 1, 0, flags]).reason == MissReason.EVICTED
    assert cluster.nodes[owners[1]].counters.digest_mismatches == 0


def test_queued_probes_that_seldom_hit_stop_although_they_overlap():
    probes = Probes(left=100)
    probes.note_done(0.001, is_hit=False)
    for _ in range(100):
        probes.note_started(Counters())
    for number in range(1, 101):
        probes.note_done(0.1, is_hit=number % 8 == 0)
        assert not probes.is_due(Counters())
