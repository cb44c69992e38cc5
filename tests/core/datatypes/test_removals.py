"""A range removal equals removing each member, and does little work per turn."""

from random import Random
from typing import Any

import pytest

from dynacache.core.datatypes.implementations import IMPLEMENTATIONS
from dynacache.core.datatypes.removals import LOOKED_AT, SCATTERED
from dynacache.core.versioning.collections.pages import PAGE_MEMBERS
from dynacache.core.versioning.records import packed
from tests.core.datatypes.large import Large, pages_taken_apart
from tests.core.datatypes.replicas import BY_NAME

COUNT = 6_000


def board(count: int = COUNT) -> Large:
    large, numbers = Large(), list(range(count))
    Random(1).shuffle(numbers)
    large.call("sorted_set.add", [part for number in numbers for part in (number // 2, b"%06d" % number)])
    return large


@pytest.mark.slow
@pytest.mark.parametrize(
    ("name", "arguments", "gone"),
    [
        ("remove_range", (1_000, 5_000), range(1_000, 5_000)),
        ("remove_range", (-COUNT, -10), range(COUNT - 10)),
        ("remove_range", (100, 100 + SCATTERED), range(100, 100 + SCATTERED)),
        ("remove_range", (7, 3), range(0)),
        ("remove_by_score", (500, 2_499), range(1_000, 5_000)),
        ("remove_by_score", (), range(COUNT)),
        ("remove_by_score", (9_000, 9_999), range(0)),
    ],
)
def test_exactly_the_range_is_removed(name: str, arguments: tuple[Any, ...], gone: range) -> None:
    large = board()
    other = packed.held(packed.wire(large.record or b""))
    large.deltas.clear()
    assert large.call(f"sorted_set.{name}", *arguments) == len(gone)
    left = [part for number in range(COUNT) if number not in gone for part in (b"%06d" % number, number // 2)]
    assert large.call("sorted_set.range") == left
    assert (large.parts > 1) == (len(gone) > SCATTERED)
    for delta in large.deltas:
        assert packed.is_well_formed(delta)
        other = packed.merge(other, delta)
    assert large.record is not None
    assert packed.same(other, large.record)


def test_a_turn_decodes_a_bounded_number_of_pages(monkeypatch: pytest.MonkeyPatch) -> None:
    large = board()
    large.call("sorted_set.rank", b"000000")
    with pages_taken_apart(monkeypatch) as taken:
        assert large.call("sorted_set.remove_range", 0, 5_000) == 5_000
    # Each page is decoded to find members, to remove them, and twice to update the order.
    assert len(taken) <= 4 * 2 * COUNT / PAGE_MEMBERS + large.parts
    assert large.parts <= COUNT / LOOKED_AT + 1


def test_a_small_range_is_removed_without_a_scan(monkeypatch: pytest.MonkeyPatch) -> None:
    large = board()
    large.call("sorted_set.rank", b"000000")
    with pages_taken_apart(monkeypatch) as taken:
        assert large.call("sorted_set.remove_by_score", 0, 4) == 10
    assert len(taken) <= 10
    assert large.parts == 1


def test_members_added_meanwhile_stay_unless_they_are_in_the_range() -> None:
    large, removal, new = board(), BY_NAME["sorted_set.remove_by_score"], 0
    large.call("sorted_set.rank", b"000000")
    removed, rest = large.part(removal.type_code, IMPLEMENTATIONS[removal.number], removal.check((0, 1_999)))
    while rest is not None:
        large.call("sorted_set.add", [5_000, b"new %d" % new])
        new += 1
        more, rest = large.part(removal.type_code, rest, [])
        removed += more
    assert removed == 4_000
    assert new > 1
    assert large.call("sorted_set.size") == COUNT - 4_000 + new
