"""Routes follow from placement and links, and are shared by partitions that agree."""

import attrs
import pytest
from pyroaring import BitMap

from dynacache.common.placement.placement import Placement
from dynacache.common.placement.table import MemberEntry, MemberState, MemberTable
from dynacache.config import CoordinationConfig
from dynacache.core.runtime.links import Links
from dynacache.core.runtime.routes import Routes
from dynacache.types import Level

NAMES = ("a", "b", "c", "d", "e")
PLACEMENT = Placement.from_table(
    MemberTable.of(b"c" * 16, 64, 3, [MemberEntry(name, 1, 1, MemberState.NORMAL, "", 1, name, 1) for name in NAMES])
)


def _changing(state: MemberState) -> Placement:
    """Return a placement in which ``f`` joins (or leaves) the five nodes."""
    entries = [MemberEntry(name, 1, 1, MemberState.NORMAL, "", 1, name, 1) for name in NAMES]
    return Placement.from_table(
        MemberTable.of(b"c" * 16, 64, 3, [*entries, MemberEntry("f", 1, 1, state, "", 1, "f", 1)])
    )


@attrs.define
class _Completeness:
    """The partitions whose local replica is warming or stale."""

    warming: BitMap = attrs.field(factory=BitMap)
    stale: BitMap = attrs.field(factory=BitMap)


def _routes(*connected: str) -> Routes:
    links = Links(CoordinationConfig(), suspect=[].append)
    for number, name in enumerate(connected, start=1):
        links.connected(name, number, bulk=False, now_s=0.0)
    routes = Routes("a", PLACEMENT, links)
    routes.refresh()
    return routes


def _partition(position: int | None) -> int:
    """Return a partition where ``a`` has that position in the preference list, or is no owner (None)."""
    for partition in range(64):
        owners = PLACEMENT.owners(partition)
        if (position is None and "a" not in owners) or (position is not None and owners[position] == "a"):
            return partition
    raise AssertionError


def test_an_owner_sends_to_the_two_others() -> None:
    routes = _routes("b", "c", "d", "e")
    partition = _partition(0)
    route = routes.route(partition)
    assert route.is_owner
    assert route.coordinates
    assert [each.node_id for each in route.others] == [name for name in PLACEMENT.owners(partition) if name != "a"]
    assert (route.absent, route.fallbacks) == ((), ())
    assert [route.write_needed[level] for level in (1, 2, 3, 4)] == [0, 1, 1, 2]


def test_partitions_with_the_same_owners_and_first_owner_share_a_route() -> None:
    routes = _routes("b", "c", "d", "e")
    by_owners: dict[tuple[str, frozenset[str]], set[int]] = {}
    for partition in range(64):
        owners = PLACEMENT.owners(partition)
        if "a" in owners:
            by_owners.setdefault((owners[0], frozenset(owners)), set()).add(id(routes.route(partition)))
    assert by_owners
    assert all(len(each) == 1 for each in by_owners.values())


def test_a_fallback_replaces_each_unreachable_owner() -> None:
    partition = _partition(0)
    owners = PLACEMENT.owners(partition)
    spare = [name for name in PLACEMENT.preference(partition) if name not in owners]
    routes = _routes(owners[1], *spare)
    route = routes.route(partition)
    assert route.absent == (owners[2],)
    assert [(each.node_id, each.stands_for) for each in route.fallbacks] == [(spare[0], owners[2])]
    assert [route.write_needed[level] for level in (1, 2, 3, 4)] == [0, 1, 1, -1]


def test_an_isolated_node_offers_only_level_one() -> None:
    route = _routes().route(_partition(1))
    assert [route.write_needed[level] for level in (1, 2, 3, 4)] == [0, -1, -1, -1]


def test_a_node_that_owns_nothing_here_forwards_to_the_owners() -> None:
    routes = _routes("b", "c", "d", "e")
    partition = _partition(None)
    route = routes.route(partition)
    assert not route.coordinates
    assert route.forward_to[0] == routes.links.by_node[PLACEMENT.owners(partition)[0]].connection


def test_without_owners_a_fallback_coordinates() -> None:
    partition = _partition(None)
    route = _routes().route(partition)
    assert route.coordinates
    assert not route.is_owner
    assert route.self_stands_for in PLACEMENT.owners(partition)
    assert route.write_needed[Level.ONE] == 0
    assert route.write_needed[Level.STRICT_QUORUM] == -1


def test_an_empty_ring_has_no_coordinator() -> None:
    empty_ring = Placement.from_table(
        MemberTable.of(b"c" * 16, 64, 3, [MemberEntry("a", 1, 1, MemberState.LEFT, "", 1, "a", 1)])
    )
    routes = _routes()
    routes.replace(empty_ring)
    routes.refresh()
    route = routes.route(0)
    assert not route.coordinates
    assert route.forward_to == ()
    assert not route.complete


def test_routes_are_recomputed_when_links_change() -> None:
    routes = _routes("b", "c", "d", "e")
    partition = _partition(0)
    before = routes.route(partition)
    routes.refresh()
    assert routes.route(partition) is before
    routes.links.set_down(before.others[0].node_id, True)
    routes.refresh()
    assert routes.route(partition).others[0] != before.others[0]


def _in(placement: Placement, own: str, completeness: _Completeness, *connected: str) -> Routes:
    links = Links(CoordinationConfig(), suspect=[].append)
    for number, name in enumerate(connected, start=1):
        links.connected(name, number, bulk=False, now_s=0.0)
    routes = Routes(own, placement, links, completeness)
    routes.refresh()
    return routes


@pytest.mark.parametrize(
    "state", [MemberState.JOINING, MemberState.SETTLING, MemberState.LEAVING, MemberState.RETIRING]
)
def test_reads_ask_readers_and_writes_go_to_every_set(state: MemberState) -> None:
    placement = _changing(state)
    assert placement.in_transition
    for partition in range(64):
        owners, readers = placement.write_owners(partition), placement.owners(partition)
        own = readers[0]
        route = _in(placement, own, _Completeness(), *(name for name in (*NAMES, "f") if name != own)).route(partition)
        assert {each.node_id for each in route.others} == set(owners) - {own}
        assert {each.node_id for each in route.sources} == set(readers) - {own}
        assert [each.node_id for each in route.spares] == [name for name in owners if name not in readers]
        assert (set(route.sources) == set(route.others)) == (len(placement.write_sets(partition)) == 1)
        assert route.coordinates
        assert route.complete


def test_an_owner_that_does_not_read_forwards_to_one_that_does_while_it_can() -> None:
    placement = _changing(MemberState.JOINING)
    partition = next(each for each in range(64) if "f" in placement.write_owners(each))
    readers = placement.owners(partition)
    route = _in(placement, "f", _Completeness(), *NAMES).route(partition)
    assert (route.is_owner, route.complete, route.coordinates) == (True, False, False)
    assert len(route.forward_to) == len(readers)
    alone = _in(placement, "f", _Completeness()).route(partition)
    assert alone.coordinates, "always writable"
    assert not alone.complete


def test_a_level_must_be_reachable_in_every_set_of_owners() -> None:
    placement = _changing(MemberState.JOINING)
    partition = next(each for each in range(64) if len(placement.write_sets(each)) > 1)
    read, new = placement.owners(partition), placement.new(partition)
    both = [name for name in read if name in new]
    (lost,) = set(read) - set(new)
    route = _in(placement, both[0], _Completeness(), both[1]).route(partition)
    assert route.write_needed[Level.STRICT_QUORUM] == 1, "two of each set"
    route = _in(placement, both[0], _Completeness(), lost).route(partition)
    assert route.write_needed[Level.STRICT_QUORUM] == -1, "one of New is too few"
    assert route.write_needed[Level.ONE] == 0


def test_a_warming_replica_is_incomplete_but_counts_for_writes() -> None:
    completeness = _Completeness()
    routes = _in(PLACEMENT, "a", completeness, "b", "c", "d", "e")
    partition = _partition(0)
    assert routes.route(partition).complete
    completeness.warming.add(partition)
    routes.refresh()
    route = routes.route(partition)
    assert (route.complete, route.counts_self) == (False, True)
    assert route.write_needed[Level.QUORUM] == 1
    completeness.warming.clear()
    routes.refresh()
    assert routes.route(partition).complete


def test_a_stale_replica_counts_for_writes_only_at_level_one() -> None:
    completeness = _Completeness(stale=BitMap(range(64)))
    partition = _partition(0)
    route = _in(PLACEMENT, "a", completeness, "b", "c", "d", "e").route(partition)
    assert (route.complete, route.counts_self) == (False, False)
    assert [route.write_needed[level] for level in (1, 2, 3, 4)] == [0, 2, 2, -1]
