"""List elements by name and by index."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from dynacache.core.datatypes.elements import Elements
from dynacache.core.versioning.collections.cells import Cells, make_cell
from dynacache.core.versioning.collections.pages import IN_ORDER, NO_PAGES
from tests.core.datatypes.large import pages_taken_apart

names = st.binary(min_size=1, max_size=2).map(lambda name: name + b"\x80")
values = st.sampled_from([b"", b"a", b"ab"])
ends = st.none() | st.integers(-400, 400)


def elements_of(held: dict[bytes, bytes]) -> Elements:
    changes: dict[bytes, Cells | None] = {
        IN_ORDER + name: make_cell(((1, 1), 1), 1, value) for name, value in held.items()
    }
    return Elements(NO_PAGES.updated(changes))


@given(st.dictionaries(names, values, max_size=300), ends, ends, names, values, st.booleans())
def test_elements_match_a_sorted_list(
    held: dict[bytes, bytes], start: int | None, stop: int | None, name: bytes, value: bytes, reverse: bool
) -> None:
    elements, model = elements_of(held), sorted(held)
    assert len(elements) == len(model)
    assert elements[start:stop] == model[start:stop]
    assert elements.values(slice(start, stop)) == [held[each] for each in model[start:stop]]
    assert elements.index(name) == sum(each < name for each in model)
    found = [each for each in model if held[each] == value]
    assert list(elements.with_value(value, reverse)) == (found[::-1] if reverse else found)


def test_the_newest_concurrent_value_wins() -> None:
    cells: list[bytes] = [make_cell(((1, 1), n), time, b"at %d" % time) for n, time in ((1, 5), (2, 9), (3, 7))]
    elements = Elements(NO_PAGES.updated({IN_ORDER + b"a": cells}))
    assert elements.values(slice(None)) == [b"at 9"]
    assert not list(elements.with_value(b"at 7"))


def test_only_the_needed_pages_are_decoded(monkeypatch: pytest.MonkeyPatch) -> None:
    elements = elements_of({b"%06d" % number: b"%d" % number for number in range(20_000)})
    with pages_taken_apart(monkeypatch) as taken:
        assert elements[10_000:10_010] == [b"%06d" % number for number in range(10_000, 10_010)]
        assert elements.index(b"012345") == 12_345
        assert next(elements.with_value(b"19999")) == b"019999"
    assert len(taken) <= 4
