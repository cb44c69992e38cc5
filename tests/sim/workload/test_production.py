"""The seeds that look like production."""

from collections import Counter

import pytest

from dynacache.core.runtime.in_flight import Promotion
from sim.runner.run import run
from sim.scenario.drawn_options import draw
from sim.world.paths import ADDITIONS, DIRECT_ADDITIONS, DIRECT_SETS, RELAYED_GETS, SETS, flight_promoted


def test_a_fifth_of_the_seeds_look_like_production_and_a_quarter_lack_the_direct_write():
    drawn = list(map(draw, range(400)))
    assert sum(each.production and each.direct_writes and each.compiled_loop for each in drawn) == 80
    assert 80 <= sum(not each.direct_writes for each in drawn) <= 120


@pytest.mark.slow
def test_most_sets_are_direct_and_faults_meet_flights():
    coverage = Counter()
    for seed, kind in enumerate(["reset", "pause"]):
        result = run(seed, production=True, fault_kinds=(kind,), http_clients=2)
        assert (result.verdict, result.violations) == ("held", ())
        coverage.update(result.coverage)
    assert coverage[DIRECT_SETS] > coverage[SETS] / 2
    assert coverage[DIRECT_ADDITIONS] > coverage[ADDITIONS] / 3
    assert coverage[RELAYED_GETS]
    assert coverage[flight_promoted(Promotion.LOST_LINK)] + coverage[flight_promoted(Promotion.SLOW_PEER)]
