"""HyperLogLog registers: canonical encoding, union, and the error of the estimate."""

import math
import random
from bisect import bisect_left
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from dynacache.common.datatypes.hyperloglog_registers import (
    BLOCK_REGISTERS,
    ESTIMATE_LIMIT,
    REGISTERS,
    check_block,
    estimate,
    merged,
    pack_registers,
    register_of,
    union,
    unpack_registers,
)
from dynacache.errors import InvalidRequest

blocks = st.one_of(
    st.lists(st.integers(0, 51), min_size=BLOCK_REGISTERS, max_size=BLOCK_REGISTERS).map(bytes),
    st.dictionaries(st.integers(0, 255), st.integers(1, 51), max_size=100).map(
        lambda some: bytes(some.get(place, 0) for place in range(BLOCK_REGISTERS))
    ),
)


@pytest.mark.slow
@given(blocks)
def test_blocks_round_trip_and_are_small(registers: bytes) -> None:
    payload = pack_registers(registers)
    assert unpack_registers(payload) == registers
    assert len(payload) == min(192, 2 * (256 - registers.count(0)))
    if any(registers):
        assert check_block("payload", payload) == payload


@pytest.mark.slow
@given(st.lists(blocks, min_size=1, max_size=4))
def test_a_union_has_the_highest_of_each_register(several: list[bytes]) -> None:
    together = union([pack_registers(registers) for registers in several])
    assert list(unpack_registers(together)) == [max(values) for values in zip(*several, strict=True)]


@pytest.mark.parametrize(
    "payload",
    [b"", 5, b"\0", b"\0\0", b"\0\x34", b"\1\0\1\1", b"\1\1\1\1", bytes(192), b"\xff" * 192, bytes(194)],
    ids=repr,
)
def test_a_non_canonical_payload_is_refused(payload: Any) -> None:
    with pytest.raises(InvalidRequest, match="blocks is not a valid HyperLogLog block"):
        check_block("blocks", payload)


@given(st.binary(max_size=194))
def test_any_bytes_are_a_block_or_are_refused(payload: bytes) -> None:
    try:
        check_block("blocks", payload)
    except InvalidRequest:
        return
    assert pack_registers(unpack_registers(payload)) == payload


def test_item_hashes_are_stable_across_releases() -> None:
    """If these changed, counts merged across releases would be too high."""
    assert [register_of(item) for item in (b"", b"a", b"item 7")] == [(28, 181, 2), (15, 112, 2), (63, 191, 4)]


def test_registers_and_ranks_have_the_expected_distribution() -> None:
    drawn = [register_of(number.to_bytes(4, "big")) for number in range(64_000)]
    assert {number for number, _, _ in drawn} == set(range(REGISTERS // BLOCK_REGISTERS))
    assert {place for _, place, _ in drawn} == set(range(BLOCK_REGISTERS))
    for rank in range(1, 6):
        assert sum(drawn_rank == rank for _, _, drawn_rank in drawn) == pytest.approx(64_000 / 2**rank, rel=0.1)


def drawn_payloads(size: float, draw: random.Random) -> list[bytes]:
    """Registers as about `size` items leave them: each is the highest of a Poisson number of ranks."""
    rate = size / REGISTERS
    # P(register <= rank) = exp(-rate / 2 ** rank)
    limits = [math.exp(-rate / 2**rank) for rank in range(51)]
    registers = bytes([bisect_left(limits, draw.random()) for _ in range(REGISTERS)])
    return [pack_registers(registers[start : start + 256]) for start in range(0, REGISTERS, 256)]


@pytest.mark.slow
@pytest.mark.parametrize(
    "size", [100, 1_000, 10_000, 20_000, 40_000, 60_000, 100_000, 300_000, 10**6, 10**8, 10**10, 10**12]
)
def test_the_error_matches_the_theory_at_every_size(size: int) -> None:
    draw = random.Random(size)
    runs = 25
    errors = [estimate(drawn_payloads(size, draw)) / size - 1 for _ in range(runs)]
    # The simulated size varies too: it is a Poisson number of items.
    expected = math.hypot(1.04 / math.sqrt(REGISTERS), 1 / math.sqrt(size))
    assert math.sqrt(sum(error**2 for error in errors) / runs) < 1.4 * expected
    assert abs(sum(errors) / runs) < 3 * expected / math.sqrt(runs)


def test_empty_and_saturated_registers() -> None:
    assert estimate([]) == 0
    assert estimate([pack_registers(bytes([1, *bytes(255)]))]) == 1
    assert estimate([pack_registers(bytes([51] * 256))] * 64) == ESTIMATE_LIMIT
    assert estimate([pack_registers(bytes([51] * 256))] * 63) < 10**6
    assert estimate([pack_registers(bytes([40] * 256))] * 64) == pytest.approx(0.7213 * REGISTERS * 2**40, rel=0.001)


def test_block_lists_merge_into_one() -> None:
    low, high, other = (pack_registers(bytes([value, *bytes(255)])) for value in (1, 9, 3))
    assert merged([[0, low, 5, other], [0, high], []]) == [0, high, 5, other]
