"""A dirty mark is cleared only if its leaf was found equal and has not changed since."""

import pytest
from hypothesis import given
from hypothesis import strategies as st
from pyroaring import BitMap

from dynacache.core.repair.anti_entropy import peer as peer_module
from dynacache.core.repair.anti_entropy.peer import PeerView
from dynacache.core.repair.anti_entropy.tree_nodes import PREFIX_BITS, TOP, Forest

FOREST = Forest(16)
ALL = BitMap(range(16))


def _id(partition: int, prefix: int) -> int:
    return partition << PREFIX_BITS | prefix


def _view(*shared: int) -> PeerView:
    view = PeerView("b", FOREST)
    view.share(BitMap(shared))
    view.dirty.clear()
    view.fresh.clear()
    return view


def test_a_newly_shared_partition_is_dirty_as_a_whole() -> None:
    view = PeerView("b", FOREST)
    view.share(BitMap([2, 3]))
    assert len(view.dirty) == 2 << PREFIX_BITS
    assert not view.is_clean(2, 77, 5)
    view.share(BitMap([3]))
    assert len(view.dirty) == 1 << PREFIX_BITS


def test_changes_in_unshared_partitions_are_ignored() -> None:
    view = _view(2)
    view.note_changed(BitMap([_id(2, 5), _id(3, 5)]))
    assert view.dirty == BitMap([_id(2, 5)])


def test_a_change_after_the_request_survives_the_reply() -> None:
    view = _view(2)
    view.note_changed(BitMap([_id(2, 5), _id(2, 6)]))
    view.fresh.clear()
    view.note_changed(BitMap([_id(2, 6), _id(2, 7)]))
    view.clear([FOREST.node(2, 0, 0)], BitMap([2]), asked=True)
    assert view.dirty == BitMap([_id(2, 6), _id(2, 7)])
    view.clear([FOREST.node(2, 0, 0)], BitMap([2]), asked=False)
    assert not view.dirty


def test_the_top_clears_only_what_was_compared() -> None:
    view = _view(2, 3)
    view.note_changed(BitMap([_id(2, 5), _id(3, 5)]))
    view.clear([TOP], BitMap([2]), asked=False)
    assert view.dirty == BitMap([_id(3, 5)])
    view.clear([TOP], BitMap([2, 3]), asked=False)
    assert not view.dirty


def test_a_replica_that_was_incomplete_is_compared_again() -> None:
    view = _view(2, 3)
    view.settle(FOREST.node(2, 5, 1), 9)
    view.note_state(BitMap([2, 9]), BitMap())
    assert view.warming == BitMap([2])
    assert view.settled.count == 0
    assert not view.is_clean(2, 0, 5)
    view.dirty.clear()
    view.note_state(BitMap(), BitMap())
    assert len(view.dirty) == 1 << PREFIX_BITS
    assert view.is_clean(3, 0, 5)


def test_one_mark_makes_its_leaf_unclean_and_no_other() -> None:
    view = _view(2)
    view.note_changed(BitMap([_id(2, 0b1000_0000_0000_01)]))
    assert not view.is_clean(2, 0b1000_1111_0000_00, 4)
    assert view.is_clean(2, 0b1001_0000_0000_00, 4)


def test_a_leaf_is_settled_when_two_repairs_leave_the_same_difference() -> None:
    view = _view(2)
    leaf = FOREST.node(2, 5, 1)
    assert not view.settle(leaf, 9)
    assert not view.settle(leaf, 8)
    assert view.settle(leaf, 8)
    assert view.expected(leaf, 1) == 1 ^ 8
    assert view.expected(TOP, 1) == 1 ^ 8
    assert view.settle(leaf, 0)
    assert view.expected(leaf, 1) == 1


def test_leaves_waiting_to_settle_are_bounded() -> None:
    view = _view(2)
    limit, peer_module.UNSETTLED_LIMIT = peer_module.UNSETTLED_LIMIT, 3
    try:
        for leaf in range(20):
            view.settle(FOREST.node(2, 6, leaf), 7)
            assert min(leaf + 1, 2) <= len(view.unsettled) <= 3
    finally:
        peer_module.UNSETTLED_LIMIT = limit


def test_leaves_settled_at_another_level_are_reopened() -> None:
    view = _view(2)
    leaf = FOREST.node(2, 5, 1)
    for _ in range(2):
        view.settle(leaf, 9)
    assert view.expected(2 * leaf, 1) == 1
    assert view.settled.count == 0
    first, end = FOREST.ids(leaf)
    assert view.dirty.range_cardinality(first, end) == end - first
    assert view.fresh == view.dirty


@pytest.mark.slow
@given(
    st.lists(
        st.one_of(
            st.tuples(st.just("change"), st.integers(0, 3), st.integers(0, 63)),
            st.tuples(st.just("ask"), st.integers(1, 31), st.just(0)),
            st.tuples(st.just("equal"), st.just(0), st.just(0)),
            st.tuples(st.just("answer"), st.integers(1, 31), st.just(0)),
        ),
        max_size=40,
    )
)
def test_no_mark_is_lost(steps: list[tuple[str, int, int]]) -> None:
    """A change stays marked until a comparison that started after it finds its leaf equal."""
    view = _view(0, 1, 2, 3)
    must: set[int] = set()
    since: set[int] = set()
    asked = TOP
    for what, first, second in steps:
        if what == "change":
            id_ = _id(first, second << 8)
            view.note_changed(BitMap([id_]))
            must.add(id_)
            since.add(id_)
        elif what == "ask":
            asked = first
            since = set()
            view.fresh.clear()
        else:
            node = asked if what == "equal" else first
            covered = _covered(node)
            must -= covered - since if what == "equal" else covered
            view.clear([node], view.shared, asked=what == "equal")
        assert must <= set(view.dirty)


def _covered(node: int) -> set[int]:
    return {
        _id(partition, prefix << 8)
        for partition in range(4)
        for prefix in range(64)
        if FOREST.leaf_of_id(_id(partition, prefix << 8), 8) >> FOREST.node(0, 8, 0).bit_length() - node.bit_length()
        == node
    }
