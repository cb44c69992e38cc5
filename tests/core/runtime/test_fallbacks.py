"""Which nodes replace an absent owner."""

import pytest

from dynacache.common.placement.identity import location
from dynacache.common.placement.placement import Placement
from dynacache.core.runtime.fallbacks import fallback_candidates
from tests.common.placement.strategies import entry, table_of


@pytest.mark.parametrize("has_machines", [False, True])
def test_the_absent_owners_zone_comes_first_and_no_node_is_left_out(has_machines):
    names = [f"{zone}{number}" for zone in "abc" for number in range(3)]
    entries = [entry(name, zone=location(name[0], name if has_machines else "")) for name in names]
    placement = Placement.from_table(table_of(entries))
    for partition in range(64):
        owners = placement.owners(partition)
        for absent in owners:
            candidates = list(fallback_candidates(placement, partition, absent))
            assert [name[0] for name in candidates[:2]] == [absent[0]] * 2
            assert sorted([*owners, *candidates]) == names


def test_without_zones_the_order_is_that_of_the_placement():
    placement = Placement.from_table(table_of([entry(name) for name in "abcdef"]))
    for partition in range(64):
        first, _, _, *others = placement.preference(partition)
        assert list(fallback_candidates(placement, partition, first)) == others
