"""Replicas on different machines, and the owners under which every release has stored its data where none is named."""

from collections import Counter

import pytest
from hypothesis import given
from hypothesis import strategies as st

from dynacache.common.placement.checks import WireValueError
from dynacache.common.placement.identity import location, shortened, split_location
from dynacache.common.placement.rendezvous import Holder, assign, distance

PARTITIONS = 16
copy_counts = st.integers(1, 5)
machine_lists = st.lists(st.tuples(st.sampled_from(["", "a", "b", "c"]), st.integers(1, 4)), min_size=1, max_size=6)
"""The zone of each machine, and its number of workers."""


def workers_of(machines):
    return tuple(
        Holder(f"m{number}-w{index}", location(zone, f"m{number}"), 1)
        for number, (zone, count) in enumerate(machines)
        for index in range(count)
    )


def released_preference(holders, partition, copies):
    """The rule that placed the data of stored tables without machines."""
    order = sorted(holders, key=lambda holder: distance(holder.node_id, holder.weight, partition))
    cap, owners = -(-copies // len({holder.zone for holder in holders})), []
    for holder in order:
        if sum(each.zone == holder.zone for each in owners) < cap:
            owners.append(holder)
    owners = (owners + [holder for holder in order if holder not in owners])[:copies]
    held, crowding = Counter(holder.zone for holder in owners), {}
    for holder in order:
        if holder not in owners:
            crowding[holder] = held[holder.zone]
            held[holder.zone] += 1
    return tuple(holder.node_id for holder in owners + sorted(crowding, key=crowding.get))


@given(
    st.lists(st.tuples(st.sampled_from(["", "a", "b", "c"]), st.integers(1, 3)), min_size=1, max_size=9), copy_counts
)
def test_a_table_without_machines_is_placed_as_released(nodes, copies):
    holders = tuple(Holder(f"n{index}", zone, weight) for index, (zone, weight) in enumerate(nodes))
    assignment = assign(holders, PARTITIONS, copies)
    for partition in range(PARTITIONS):
        assert assignment.preference(partition) == released_preference(holders, partition, copies)


@given(machine_lists, copy_counts)
def test_replicas_are_on_different_machines_whenever_there_are_enough(machines, copies):
    holders = workers_of(machines)
    for owners in assign(holders, PARTITIONS, copies).owners:
        assert len(set(owners)) == min(copies, len(holders))
        if len(machines) >= copies:
            assert len({owner.split("-")[0] for owner in owners}) == copies


@given(machine_lists)
def test_three_replicas_span_as_many_zones_as_possible(machines):
    holders = workers_of(machines)
    zone_of = {holder.node_id: split_location(holder.zone)[0] for holder in holders}
    for owners in assign(holders, PARTITIONS, 3).owners:
        assert len({zone_of[owner] for owner in owners}) == min(3, len(set(zone_of.values())))


@given(machine_lists, copy_counts)
def test_one_more_worker_changes_at_most_one_owner(machines, copies):
    (zone, count), *others = machines
    before, after = (assign(workers_of([(zone, each), *others]), PARTITIONS, copies) for each in (count, count + 1))
    for old, new in zip(before.owners, after.owners, strict=True):
        assert set(new) - set(old) <= {f"m0-w{count}"}


def test_long_names_are_shortened_and_stay_distinct():
    names = [shortened(f"{'é' * 100}-{index}") for index in range(2)]
    assert names[0] != names[1]
    assert all(len(name.encode()) <= 64 for name in names)
    assert shortened("n" * 64) == "n" * 64
    assert split_location(location("eu-west-1a", "m" * 253))[0] == "eu-west-1a"
    with pytest.raises(WireValueError, match="at most 42 bytes"):
        location("z" * 43, "m")
