"""Encoding of member cells."""

from hypothesis import given
from hypothesis import strategies as st

from dynacache.common.versioning.attachments import join_tags, tags_of
from dynacache.common.versioning.kernel import TAGGED
from dynacache.core.versioning.collections.cells import (
    CELL_BYTES,
    TIME_LIMIT,
    cell_dated_tags,
    cell_dot,
    cell_head,
    cell_origin,
    cell_payload,
    cell_time,
    continued_cell,
    is_cell,
    listed,
    make_cell,
    newest_payload,
)

DOT = (7, 3), 2
times = st.integers(0, TIME_LIMIT - 1)
blocks = st.lists(st.binary(min_size=1, max_size=5), max_size=4).map(lambda tags: join_tags(tags) if tags else b"")


@given(times, st.none() | times, blocks, st.binary(max_size=9))
def test_cells_round_trip(time: int, oldest: int | None, tags: bytes, payload: bytes) -> None:
    cell = make_cell(DOT, time, payload, tags, oldest)
    assert (cell_dot(cell), cell_time(cell), cell_head(cell)) == (DOT, time, (time, DOT))
    assert cell_payload(cell) == newest_payload(cell) == payload
    assert cell_origin(cell) == (time if oldest is None else min(time, oldest), tags)
    assert is_cell(cell)


def test_most_cells_have_no_origin() -> None:
    assert len(make_cell(DOT, 5, b"payload", b"", 5)) == CELL_BYTES + len(b"payload")


@given(st.binary(min_size=CELL_BYTES - 1, max_size=CELL_BYTES + 20))
def test_an_accepted_cell_can_be_decoded_and_encoded_again(data: bytes) -> None:
    if is_cell(data):
        oldest, tags = cell_origin(data)
        since = [time for time, _ in cell_dated_tags(data)[1:]]
        assert make_cell(cell_dot(data), cell_time(data), cell_payload(data), tags, oldest, since) == data


def test_malformed_cells_are_refused() -> None:
    for marks, rest in (
        (0x20, b""),
        (0x60, bytes(8)),
        (0x80, b""),
        (0x80, b"\x00\x05\x01a"),
        (0x40, b"short"),
        (0x40, b"\xff" * 8),
    ):
        cell = bytearray(make_cell(DOT, 5, b""))
        cell[16] |= marks
        assert not is_cell(bytes(cell) + rest)
    assert not is_cell(None)
    assert not is_cell(b"")


def test_the_newest_cell_wins() -> None:
    cells = [make_cell(((1, 1), n), time, b"at %d" % time, b"\0\2\1x") for n, time in ((1, 5), (2, 9), (3, 7))]
    assert newest_payload(cells) == b"at 9"
    assert (listed(cells), listed(cells[0]), listed(None)) == (cells, cells[:1], [])


@given(st.lists(st.sets(st.sampled_from([b"x", b"y", b"z"])), min_size=1), st.binary(max_size=9))
def test_each_tag_dates_from_the_first_write_that_added_it(writes: list[set[bytes]], payload: bytes) -> None:
    held: list[bytes] = []
    first: dict[bytes, int] = {}
    for time, tags in enumerate(writes, 1):
        cell = continued_cell(DOT, time, payload, join_tags(tags) if tags else b"", held)
        held, first = [cell], dict.fromkeys(tags, time) | first
        assert {
            tag: since for since, block in cell_dated_tags(cell) if block for tag in tags_of(TAGGED, block)
        } == first
        assert (min(cell_dated_tags(cell))[0], cell_time(cell), cell_payload(cell)) == (1, time, payload)
        assert is_cell(cell)
        assert not is_cell(cell[: -len(payload) - 1])


def test_tag_times_lie_within_the_time_span_of_the_cell() -> None:
    for since in ([4, 7], [5, 10]):
        assert not is_cell(make_cell(DOT, 9, b"", join_tags([b"x", b"y"]), 5, since))
