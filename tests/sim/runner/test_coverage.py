"""Branches that many seeds must reach are named, and missed by name."""

from sim.runner.coverage import EXPECTED, unreached


def test_unreached_branches_are_listed_with_descriptions() -> None:
    everything = dict.fromkeys(EXPECTED, 1)
    assert unreached(everything) == []
    assert unreached(everything | {"store evict": 0}) == ["store evict (eviction)"]
    assert len(unreached({})) == len(EXPECTED) >= 20
