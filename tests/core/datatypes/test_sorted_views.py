"""Sorted views equal a sort, whatever changed between two calls."""

from contextlib import suppress
from random import Random
from typing import Any

import pytest
from pyroaring import BitMap

from dynacache.common.datatypes.bit_chunks import pack_bits
from dynacache.core.datatypes.bit_counts import BY_NUMBER
from dynacache.core.datatypes.members import Index, NotYet, Order, cells_of
from dynacache.core.datatypes.sorted_views import PAGES_AT_ONCE, SortedViews
from dynacache.core.versioning.collections.cells import Cells, make_cell
from dynacache.core.versioning.collections.pages import NO_PAGES, Pages, pages_of
from tests.core.datatypes.large import pages_taken_apart

BY_PAYLOAD = Order("payload", lambda member, cells: (cells[0].payload, member) if cells[0].payload else None)


def cell(n: int, payload: bytes) -> bytes:
    return make_cell(((1, 1), n), n, payload)


def of(orders: SortedViews, key: bytes, index: Index[Any], pages: Pages, type_code: bytes = b"\x01") -> Any:
    """Return a view, however many turns it takes."""
    while True:
        orders.next_turn()
        with suppress(NotYet):
            return orders.of(key, index, pages, type_code)


@pytest.mark.slow
@pytest.mark.parametrize("pages_at_once", [1, 3, 48])
@pytest.mark.parametrize("seed", range(4))
def test_a_view_follows_the_pages(monkeypatch: pytest.MonkeyPatch, pages_at_once: int, seed: int) -> None:
    monkeypatch.setattr("dynacache.core.datatypes.sorted_views.PAGES_AT_ONCE", pages_at_once)
    random, orders, pages = Random(seed), SortedViews.standalone(), NO_PAGES
    model: dict[bytes, bytes] = {}
    for step in range(1, 60):
        names = [random.randrange(900).to_bytes(8, "big") for _ in range(random.choice((1, 90, 400)))]
        changes = {b"\x01" + name: pack_bits(BitMap(range(random.randrange(1, 5)))) for name in names}
        gone = random.sample(sorted(model), min(len(model), random.choice((0, 20, 600))))
        pages = pages.updated({member: cell(step, payload) for member, payload in changes.items()})
        pages = pages.updated(dict.fromkeys(gone))
        model = {member: payload for member, payload in {**model, **changes}.items() if member not in gone}
        if random.random() < 0.5:
            continue  # no call in between
        expected = sorted((payload, member[1:]) for member, payload in model.items())
        assert list(of(orders, b"key", BY_PAYLOAD, pages)) == expected
        counts = of(orders, b"key", BY_NUMBER, pages)
        assert {number: counts.total(number, number + 1) for number in counts.numbers()} == {
            int.from_bytes(member[1:], "big"): len(payload) // 2 for member, payload in model.items()
        }
        assert not of(orders, b"other", BY_PAYLOAD, pages, b"\x02")


def test_a_turn_decodes_few_pages_whatever_has_changed(monkeypatch: pytest.MonkeyPatch) -> None:
    orders, turns = SortedViews.standalone(), 0
    pages = pages_of({b"\x01%d" % number: cell(number + 1, b"x") for number in range(20_000)})
    changed = pages.updated({b"\x01%d" % number: cell(number + 1, b"y") for number in range(0, 20_000, 9)})
    for wanted in (pages, changed):
        while True:
            orders.next_turn()
            turns += 1
            with pages_taken_apart(monkeypatch) as taken, suppress(NotYet):
                assert len(orders.of(b"key", BY_PAYLOAD, wanted, b"\x01")) == 20_000
                break
            assert len(taken) <= 2 * PAGES_AT_ONCE + 2
    assert turns > 10


def test_pages_rebuilt_on_each_call_are_recognised() -> None:
    orders = SortedViews.standalone()
    members: dict[bytes, Cells] = {b"\x01%d" % number: cell(number + 1, b"x") for number in range(9_000)}
    for _ in range(9_000 // 64):
        orders.next_turn()
        with suppress(NotYet):
            assert len(orders.of(b"key", BY_PAYLOAD, pages_of(members), b"\x01")) == 9_000
            return
    raise AssertionError("the view is never finished")


@pytest.mark.slow
@pytest.mark.parametrize("count", [2, 60])
def test_views_requested_alternately_all_finish(monkeypatch: pytest.MonkeyPatch, count: int) -> None:
    orders, left, turns = SortedViews.standalone(limit_bytes=100_000), [b"%d" % number for number in range(count)], 0
    pages = pages_of({b"\x01%d" % number: cell(number + 1, b"x") for number in range(9_000)})
    while left:
        turns += 1
        orders.next_turn()
        with pages_taken_apart(monkeypatch) as taken:
            for key in list(left):
                with suppress(NotYet):
                    assert len(orders.of(key, BY_PAYLOAD, pages, b"\x01")) == 9_000
                    left.remove(key)
        assert len(taken) <= 4 * PAGES_AT_ONCE + 2
    assert turns <= count * (len(pages.pages) // PAGES_AT_ONCE + 1)


def test_abandoned_views_do_not_block_others() -> None:
    orders = SortedViews.standalone()
    pages = pages_of({b"\x01%d" % number: cell(number + 1, b"x") for number in range(9_000)})
    for number in range(100):
        orders.next_turn()
        with suppress(NotYet):
            orders.of(b"%d" % number, BY_PAYLOAD, pages, b"\x01")
    assert len(of(orders, b"last", BY_PAYLOAD, pages)) == 9_000


def test_the_most_recently_used_views_are_kept() -> None:
    pages = NO_PAGES.updated({b"\x01%d" % number: cell(number + 1, b"x") for number in range(100)})
    orders = SortedViews.standalone(limit_bytes=32_000)
    for key in (b"a", b"b", b"a", b"c"):
        assert len(orders.of(key, BY_PAYLOAD, pages, b"\x01")) == 100
    assert set(orders.by_key) == {b"a", b"c"}


def test_one_collection_too_many_costs_few_sorts_and_a_new_working_set_is_adopted() -> None:
    pages = NO_PAGES.updated({b"\x01%d" % number: cell(number + 1, b"x") for number in range(100)})
    orders = SortedViews.standalone()
    orders.of(b"", BY_PAYLOAD, pages, b"\x01")
    orders = SortedViews.standalone(limit_bytes=10.5 * orders.size_bytes)

    def sorts(numbers: range, rounds: int) -> int:
        count = 0
        for key in [b"%d" % number for number in numbers] * rounds:
            count += key not in orders.by_key
            orders.of(key, BY_PAYLOAD, pages, b"\x01")
        return count

    assert sorts(range(10), 3) == 10
    assert sorts(range(11), 10) < 30
    sorts(range(20, 25), 20)
    assert sorts(range(20, 25), 1) == 0


def test_the_newest_cell_is_first() -> None:
    assert [each.time for each in cells_of([cell(1, b""), cell(9, b""), cell(4, b"")])] == [9, 4, 1]
    assert cells_of(None) == []
