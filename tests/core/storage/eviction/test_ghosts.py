"""A ghost keeps an evicted entry's timestamp and tree contribution until it expires, is dropped or is replaced."""

import sys
from itertools import islice

from hypothesis import given
from hypothesis import strategies as st

from dynacache.common.placement.table import MemberState
from dynacache.core.storage.eviction.ghost_shard import Ghost
from dynacache.core.storage.eviction.ghosts import GHOST_BYTES, GHOST_SHARD_BYTES, PART_COUNT, Ghosts
from dynacache.core.storage.eviction.miss_reasons import MissReasons
from dynacache.core.storage.merkle.contributions import DELETED, LEAVES_TOMBSTONE
from dynacache.core.storage.merkle.trees import Trees
from tests.fake_cluster import FakeCluster

NOW_S = 1_000
GRACE_S = 100
EMPTY_BYTES = 4 * GHOST_SHARD_BYTES


def ghosts_of(shard_limit: int = 10, limit_bytes: int = 100_000) -> Ghosts:
    trees = Trees(4)
    trees.extend(4)
    ghosts = Ghosts(trees, MissReasons(1_024), shard_limit, limit_bytes, GRACE_S)
    ghosts.extend(4)
    return ghosts


def number_of(name: int) -> int:
    """Return a fingerprint. Each name falls into a different leaf."""
    return name << 50 | 77


def ghost(name: int, time: int = 9, second: int = 0, marks: int = 0) -> Ghost:
    return number_of(name), time, (name + 1) * 16 | marks, second


def remember(ghosts: Ghosts, shard: int, left: Ghost, now_s: int = NOW_S) -> None:
    """Leave a ghost of an entry that was in the tree."""
    ghosts.trees.toggle(shard, left[0] >> 50, left[2] & ~DELETED)
    ghosts.add(shard, left, now_s)


def agree(ghosts: Ghosts) -> bool:
    """Return whether the roots are the XOR of the ghosts."""
    for shard in range(4):
        root = 0
        for held in sorted(ghosts.between(shard)):
            root ^= held[2] & ~DELETED
        if ghosts.trees.roots[shard] != root:
            return False
    return True


def test_a_ghost_is_found_by_its_fingerprint_in_its_shard() -> None:
    ghosts = ghosts_of()
    remember(ghosts, 3, ghost(1, 77))
    assert ghosts.size_bytes == EMPTY_BYTES + GHOST_BYTES
    assert ghosts.find(3, number_of(1), NOW_S) == ghost(1, 77)
    assert ghosts.find(3, number_of(2), NOW_S) is None
    assert ghosts.find(2, number_of(1), NOW_S) is None
    assert agree(ghosts)


def test_a_second_ghost_of_a_key_replaces_the_first() -> None:
    ghosts = ghosts_of()
    remember(ghosts, 0, ghost(1, 9))
    other = number_of(1), 12, 4 << 20, 0
    remember(ghosts, 0, other)
    assert ghosts.find(0, number_of(1), NOW_S) == other
    assert ghosts.count == 1
    assert agree(ghosts)


def test_a_ghost_expires_on_time_and_marks_no_leaf() -> None:
    ghosts = ghosts_of()
    remember(ghosts, 0, ghost(1, second=NOW_S + 5))
    ghosts.trees.take_changed()
    assert ghosts.sweep(NOW_S + 4, 1_000) == 0
    assert ghosts.find(0, number_of(1), NOW_S + 4) is not None
    assert ghosts.find(0, number_of(1), NOW_S + 5) is None
    assert ghosts.sweep(NOW_S + 5, 1_000, ghosts.places(1)) == 0
    assert ghosts.sweep(NOW_S + 5, 1_000, ghosts.places(0)) > 0
    assert (ghosts.count, ghosts.size_bytes, ghosts.trees.roots[0]) == (0, EMPTY_BYTES, 0)
    assert not ghosts.trees.take_changed()


def test_the_ghost_of_a_value_that_leaves_a_tombstone_becomes_that_of_the_tombstone() -> None:
    ghosts = ghosts_of()
    remember(ghosts, 0, ghost(1, second=NOW_S + 5, marks=LEAVES_TOMBSTONE))
    root = ghosts.trees.roots[0]
    ended = NOW_S + 5 + GRACE_S
    as_deleted = ghost(1, second=ended, marks=LEAVES_TOMBSTONE | DELETED)
    assert ghosts.find(0, number_of(1), NOW_S + 5) == as_deleted
    ghosts.sweep(NOW_S + 5, 1_000)
    assert sorted(ghosts.between(0)) == [as_deleted]
    assert ghosts.trees.roots[0] == root
    ghosts.sweep(ended, 1_000)
    assert ghosts.count == 0
    assert agree(ghosts)


def test_mass_expiry_keeps_the_remaining_ghosts_in_order() -> None:
    ghosts = ghosts_of(100)
    for name in range(60):
        remember(ghosts, 0, ghost(name, second=NOW_S + 1 if name % 2 else NOW_S + 9))
    ghosts.sweep(NOW_S + 1, 1_000)
    assert [left[0] for left in sorted(ghosts.between(0))] == [number_of(name) for name in range(0, 60, 2)]
    assert ghosts.recount_bytes() == ghosts.size_bytes
    assert agree(ghosts)
    assert ghosts.sweep(NOW_S + 8, 1_000) == 0


def test_taking_the_last_ghost_frees_the_shard_and_leaves_its_contribution_to_the_caller() -> None:
    ghosts = ghosts_of()
    remember(ghosts, 0, ghost(1, marks=DELETED))
    assert ghosts.take(0, number_of(2)) == 0
    assert ghosts.take(0, number_of(1)) == ghosts.trees.roots[0] == ghost(1)[2]
    assert (ghosts.count, ghosts.size_bytes) == (0, EMPTY_BYTES)


def test_discarding_takes_the_contribution_out_and_marks_the_leaf() -> None:
    ghosts = ghosts_of()
    remember(ghosts, 2, ghost(1))
    ghosts.trees.take_changed()
    assert not ghosts.discard(2, number_of(5))
    assert ghosts.discard(2, number_of(1))
    assert ghosts.trees.roots[2] == 0
    assert list(ghosts.trees.take_changed()) == [2 << 14 | 1]


def test_at_its_limit_a_shard_forgets_the_oldest_and_is_marked() -> None:
    ghosts = ghosts_of(8)
    for name in range(8):
        remember(ghosts, 1, ghost(name, name + 1))
    ghosts.trees.take_changed()
    assert ghosts.has_values(1)
    assert not ghosts.has_values(2)
    assert not ghosts.has_room(1, number_of(8))
    assert ghosts.has_room(2, number_of(8))
    remember(ghosts, 1, ghost(8, 9))
    assert ghosts.count == 7
    assert [ghosts.find(1, number_of(name), NOW_S) is None for name in range(4)] == [True, True, False, False]
    assert list(ghosts.watermarks.highest) == [1]
    assert agree(ghosts)
    assert list(ghosts.trees.take_changed()) == [1 << 14 | 8], "forgetting is not a write"


def test_expired_ghosts_are_dropped_first_and_leave_no_mark() -> None:
    ghosts = ghosts_of(8)
    for name in range(9):
        remember(ghosts, 1, ghost(name, 100 - name, NOW_S + 1 if name < 3 else 0), NOW_S + 5)
    assert ghosts.find(1, number_of(8), NOW_S) is not None, "older than the ended ones, but it still matters"
    assert ghosts.count == 7
    assert not ghosts.watermarks.highest
    assert agree(ghosts)


def test_tombstones_are_forgotten_last_and_raise_the_watermark() -> None:
    ghosts = ghosts_of(4)
    for name in range(5):
        remember(ghosts, 1, ghost(name, name + 1, NOW_S + 50, DELETED if name == 0 else 0))
    assert [ghosts.find(1, number_of(name), NOW_S) is None for name in range(3)] == [False, True, False]
    ghosts = ghosts_of(4)
    for name in range(5):
        remember(ghosts, 1, ghost(name, name + 1, NOW_S + 50, DELETED))
    assert ghosts.count == 4
    assert ghosts.watermarks.highest == {1: 1}
    assert agree(ghosts)


def test_ghosts_of_tombstones_take_half_of_a_shard_at_most() -> None:
    ghosts = ghosts_of(8)
    for name in range(4):
        assert ghosts.has_room_for_deleted(1, number_of(8))
        remember(ghosts, 1, ghost(name, marks=DELETED, second=NOW_S + 5))
    assert not ghosts.has_room_for_deleted(1, number_of(8))
    assert not ghosts.has_values(1)
    assert ghosts.has_room(1, number_of(8))
    assert ghosts.discard(1, number_of(0))
    assert ghosts.has_room_for_deleted(1, number_of(8))
    remember(ghosts, 1, ghost(7, marks=LEAVES_TOMBSTONE, second=NOW_S + 1))
    ghosts.sweep(NOW_S + 1, 1_000)
    assert not ghosts.has_room_for_deleted(1, number_of(8)), "it has become one of them"
    ghosts.sweep(NOW_S + 5, 1_000)
    assert ghosts.has_room_for_deleted(1, number_of(8))


def test_the_total_ghost_limit_also_applies() -> None:
    ghosts = ghosts_of(100, EMPTY_BYTES + 8 * GHOST_BYTES)
    for name in range(40):
        remember(ghosts, name % 2, ghost(name, name))
        assert ghosts.size_bytes <= ghosts.limit_bytes
    assert ghosts.find(1, number_of(39), NOW_S) is not None
    assert agree(ghosts)


def test_a_share_too_small_for_any_ghost_marks_at_once() -> None:
    trees = Trees(4)
    trees.extend(4)
    ghosts = Ghosts.of_share(trees, MissReasons(64), 4 * GHOST_SHARD_BYTES, 4, GRACE_S)
    ghosts.extend(4)
    assert ghosts.size_bytes == 0, "nothing is set aside for what there will not be"
    remember(ghosts, 2, ghost(1))
    assert ghosts.count == 0
    assert 2 in ghosts.watermarks.highest
    assert trees.roots[2] == 0
    assert not ghosts.has_room(2, number_of(8))


def test_a_large_shard_is_split_into_parts_transparently() -> None:
    ghosts = ghosts_of(8 * PART_COUNT, 10_000_000)
    names = [name * 64 for name in range(256)]
    for name in reversed(names):
        remember(ghosts, 1, ghost(name, second=NOW_S + 5 if name % 128 else 0, marks=DELETED if name == 64 else 0))
    assert len(ghosts._parts) == 8
    assert [left[0] for left in sorted(ghosts.between(1))] == [number_of(name) for name in names]
    assert (ghosts.count, ghosts.count_of(1), ghosts.count_of(2)) == (256, 256, 0)
    assert ghosts.find(1, number_of(640), NOW_S) == ghost(640)
    assert ghosts.has_values(1)
    assert [len(batch) for batch in ghosts.batches(1)] == [32] * 8
    assert sorted(ghosts.between(1, 2_047, 2_113)) == [ghost(2_048), ghost(2_112, second=NOW_S + 5)]
    ghosts.sweep(NOW_S + 5, 1)
    assert ghosts.count == 256 - 16, "one part"
    ghosts.sweep(NOW_S + 5, 1_000)
    assert ghosts.recount_bytes() == ghosts.size_bytes
    assert [left[0] for left in sorted(ghosts.between(1))] == [number_of(name) for name in names[::2]]
    assert agree(ghosts)


def test_the_constants_cover_the_arrays() -> None:
    ghosts = ghosts_of(PART_COUNT)
    for name in range(PART_COUNT):
        remember(ghosts, 0, ghost(name, name))
        (held,) = ghosts._parts.values()
        real = sum(map(sys.getsizeof, (held, held.numbers, held.rows)))
        assert real <= 1.05 * (ghosts.size_bytes - 3 * GHOST_SHARD_BYTES)
    assert ghosts.size_bytes - 3 * GHOST_SHARD_BYTES <= 1.1 * real


@given(st.lists(st.tuples(st.booleans(), st.integers(0, 30), st.integers(1, 1_000)), max_size=150))
def test_ghosts_behave_like_a_dictionary_within_their_limits(steps: list[tuple[bool, int, int]]) -> None:
    ghosts = ghosts_of(100)
    model: dict[int, Ghost] = {}
    for is_add, name, time in steps:
        if is_add:
            model[name] = ghost(name, time)
            remember(ghosts, 0, model[name])
        else:
            assert ghosts.discard(0, number_of(name)) == (model.pop(name, None) is not None)
        assert ghosts.recount_bytes() == ghosts.size_bytes
        assert ghosts.count == ghosts.count_of(0) == len(model)
        assert agree(ghosts)
    for name in range(31):
        assert ghosts.find(0, number_of(name), NOW_S) == model.get(name)


def test_ghosts_outlast_a_new_division_and_follow_its_limit() -> None:
    ghosts = ghosts_of(limit_bytes=24_000)
    names = iter(range(10_000))
    for shares in (4, 1, 4):
        before = ghosts.between(0)
        ghosts.divide(shares, shares)
        assert all(ghosts.find(0, each[0], NOW_S) == each for each in before)
        for name in islice(names, 1_000):
            remember(ghosts, 0, ghost(name, name))
        assert 0.7 < ghosts.count * GHOST_BYTES * shares / ghosts.limit_bytes < 1
        assert ghosts.recount_bytes() == ghosts.size_bytes
        assert agree(ghosts)


def test_a_node_can_use_the_whole_share_for_the_partitions_that_it_owns() -> None:
    cluster = FakeCluster(4, copies=1)
    node = cluster.nodes["n1"]
    ghosts = node.engine.ghosts
    for state in (MemberState.NORMAL, MemberState.REMOVED):
        cluster.set_state("n4", state, known_to=("n1",))
        most_count = ghosts.shard_limit * len(node.members.placement.owned_by("n1"))
        assert 0.99 < (ghosts.size_bytes + most_count * GHOST_BYTES) / ghosts.limit_bytes <= 1
        assert node.engine.budget.used_bytes == node.engine.store.recount().total_bytes
