"""The index of bit counts by chunk."""

from hypothesis import given
from hypothesis import strategies as st

from dynacache.common.datatypes.bit_chunks import CHUNK_BITS, pack_bits, unpack_bits
from dynacache.core.datatypes.bit_counts import BLOCK_CHUNKS, BY_NUMBER, BitCounts
from dynacache.core.versioning.collections.cells import make_cell

numbers = st.integers(0, 40) | st.integers(0, 3 * BLOCK_CHUNKS) | st.just(2**51 - 1)
counts = st.sampled_from([0, 1, 7, CHUNK_BITS])
stretches = st.tuples(st.integers(0, 3 * BLOCK_CHUNKS), st.integers(0, 3 * BLOCK_CHUNKS), counts)


@given(st.lists(stretches, max_size=3), st.lists(st.tuples(numbers, counts), max_size=30), numbers, numbers)
def test_counts_match_a_dictionary(
    begun: list[tuple[int, int, int]], changes: list[tuple[int, int]], first: int, end: int
) -> None:
    model = {number: count for start, stop, count in begun for number in range(start, stop) if count}
    held = BitCounts.of(model)
    for number, count in changes:
        held.put(number, count)
        model[number] = count
    model = {number: count for number, count in model.items() if count}
    assert list(held.numbers()) == sorted(model)
    assert list(held.numbers(first)) == sorted(number for number in model if number >= first)
    first, end = sorted((first, end))
    assert held.total(first, end) == sum(count for number, count in model.items() if first <= number < end)
    not_full = first
    while model.get(not_full) == CHUNK_BITS:
        not_full += 1
    assert held.first_not_full(first) == not_full


def test_blocks_stay_small_whatever_the_order() -> None:
    held = BitCounts()
    for number in [*range(0, 6_000, 2), *range(5_999, 0, -2)]:
        held.put(number, 1)
    assert held.total(0, 6_000) == 6_000
    assert max(len(block.numbers) for block in held._blocks) < 2 * BLOCK_CHUNKS
    for number in range(6_000):
        held.put(number, 0)
    assert not held._blocks


def test_concurrent_cells_count_as_their_union() -> None:
    cells = [make_cell(((1, 1), n), n, pack_bits(unpack_bits(bits))) for n, bits in ((1, b"\1\0"), (2, b"\1\0\2\0"))]
    held = BY_NUMBER.build({(5).to_bytes(8, "big"): cells, (6).to_bytes(8, "big"): cells[0]})
    assert (held.total(5, 6), held.total(0, 9)) == (2, 3)
    held = BY_NUMBER.changed(held, {(5).to_bytes(8, "big"): cells}, {(7).to_bytes(8, "big"): cells[1]})
    assert (held.total(5, 6), held.total(0, 9)) == (0, 3)
