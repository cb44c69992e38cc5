"""Pages are immutable, and their contents do not depend on how they are split."""

from random import Random

import msgpack
import pytest
from hypothesis import given
from hypothesis import strategies as st

from dynacache.core.versioning.collections.cells import Cells, cell_dot, cell_time, cells_digest, make_cell
from dynacache.core.versioning.collections.pages import (
    END,
    IN_ORDER,
    NO_PAGES,
    PAGE_BYTES,
    PAGE_MEMBERS,
    Pages,
    address,
    assembled,
    pages_of,
    unpack_page,
)

names = st.binary(max_size=3) | st.binary(max_size=3).map(lambda name: IN_ORDER + name)
cells = st.builds(
    lambda n, time, payload: make_cell(((1, 2), n), time, payload), st.integers(1, 9), st.integers(1, 99), st.binary()
)
changes = st.lists(st.dictionaries(names, cells | st.none(), max_size=PAGE_MEMBERS * 2), max_size=6)


def check(pages: Pages, model: dict[bytes, Cells]) -> None:
    assert dict(pages.items()) == model
    assert pages.count == len(model)
    digest = 0
    for member, held in model.items():
        assert pages.find(member) == held
        digest ^= cells_digest(member, held)
        assert pages.oldest <= cell_time(held if isinstance(held, bytes) else held[0])
    assert pages.digest == digest
    assert list(pages.starts) == sorted(set(pages.starts))
    for start, end, page in zip(pages.starts, [*pages.starts[1:], END], pages.pages, strict=True):
        members = unpack_page(page)
        assert all(start <= address(member) < end for member in members)
        assert len(members) <= PAGE_MEMBERS or len({member.rstrip(b"\0") for member in members}) == 1
    assert list(pages.first_indexes) == [sum(pages.counts[:place]) for place in range(len(pages.pages) + 1)]
    assert pages.counts == tuple(len(unpack_page(page)) for page in pages.pages)


@pytest.mark.slow
@given(changes)
def test_pages_behave_like_a_dictionary(steps: list[dict[bytes, Cells | None]]) -> None:
    pages, model = NO_PAGES, dict[bytes, Cells]()
    for step in steps:
        before, held = pages, dict(model)
        pages = pages.updated(step)
        model = {member: cell for member, cell in {**model, **step}.items() if cell is not None}
        check(pages, model)
        check(before, held)
    assert (pages.count, pages.digest) == (pages_of(model).count, pages_of(model).digest)


def test_a_change_shares_all_other_pages() -> None:
    pages = pages_of({b"%d" % number: make_cell(((1, 2), number + 1), 1, b"") for number in range(5_000)})
    changed = pages.updated({b"17": make_cell(((1, 2), 9_999), 2, b"")})
    assert sum(one is not other for one, other in zip(pages.pages, changed.pages, strict=True)) == 1


def test_large_cells_make_small_pages() -> None:
    large = bytes(PAGE_BYTES // 4)
    pages = pages_of({b"%d" % number: make_cell(((1, 2), number + 1), 1, large) for number in range(20)})
    assert len(pages.pages) > 4


def test_list_elements_are_stored_in_order() -> None:
    random, names = Random(1), [IN_ORDER + b"%06d" % number for number in range(5_000)]
    pages = NO_PAGES
    for start in random.sample(range(0, 5_000, 50), 100):
        pages = pages.updated({name: make_cell(((1, 2), 1), 1, b"") for name in names[start : start + 50]})
    assert [name for page in pages.pages for name in sorted(unpack_page(page))] == names
    assert len(pages.pages) < 2 * 5_000 / PAGE_MEMBERS + 10
    assert pages.updated(dict.fromkeys(names[1_000:4_000])).count == 2_000


def test_split_points_hardly_depend_on_insertion_order() -> None:
    members: dict[bytes, Cells] = {b"%d" % number: make_cell(((1, 2), number + 1), 1, b"") for number in range(5_000)}
    for start in (b"", IN_ORDER):
        held = {start + name: cells for name, cells in members.items()}
        grown = NO_PAGES
        for name in Random(1).sample(sorted(held), len(held)):
            grown = grown.updated({name: held[name]})
        assert len(set(grown.starts) ^ set(pages_of(held).starts)) < len(grown.starts) / 5


def test_large_member_counts_are_read_from_the_page_header() -> None:
    for count in (0, 1, 15, 16, 300, 70_000):
        page = bytes(16) + msgpack.packb(dict.fromkeys(range(count)))
        assert assembled([(b"", page)], count, 0, 0).counts == (count,)


def test_a_cell_keeps_its_dot_and_time() -> None:
    cell = make_cell(((2**64 - 1, 2**32 - 1), 7), 2**60, b"payload")
    assert (cell_dot(cell), cell_time(cell)) == (((2**64 - 1, 2**32 - 1), 7), 2**60)
