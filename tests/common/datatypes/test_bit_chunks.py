"""Bitmap chunks have a canonical, small encoding, and combine like Python sets."""

from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st
from pyroaring import BitMap

from dynacache.common.datatypes.bit_chunks import (
    CHUNK_BITS,
    check_chunk,
    combined,
    count,
    count_bits,
    inverted,
    pack_bits,
    positions,
    unpack_bits,
)
from dynacache.errors import InvalidRequest
from tests.common.datatypes.chunks import chunks_of

sparse = st.sets(st.integers(0, CHUNK_BITS - 1), max_size=300)
bits = (
    sparse | sparse.map(lambda clear: set(range(CHUNK_BITS)) - clear) | st.integers(0, 4096).map(lambda n: {*range(n)})
)
offsets = st.sets(st.integers(0, 3 * CHUNK_BITS) | st.integers(0, 2**63 - 1), max_size=30)


@given(bits)
def test_chunks_round_trip_and_are_small(held: set[int]) -> None:
    payload = pack_bits(BitMap(sorted(held)))
    assert set(unpack_bits(payload)) == held
    assert set(inverted(unpack_bits(payload))) == set(range(CHUNK_BITS)) - held
    assert len(payload) <= min(512, 2 * len(held), 2 * (CHUNK_BITS - len(held)) + 1)
    if held:
        assert count_bits(payload) == len(held)
        assert check_chunk("payload", payload) == payload


@given(bits, bits, st.sampled_from(["__or__", "__and__", "__xor__", "__sub__"]))
def test_equal_bits_have_equal_payloads(left: set[int], right: set[int], how: str) -> None:
    made = getattr(unpack_bits(pack_bits(BitMap(sorted(left)))), how)(unpack_bits(pack_bits(BitMap(sorted(right)))))
    assert pack_bits(made) == pack_bits(BitMap(sorted(getattr(left, how)(right))))


def test_the_forms_of_a_payload() -> None:
    assert pack_bits(BitMap([3, 258])) == bytes([3, 0, 2, 1])
    assert pack_bits(BitMap(list(range(4096)))) == b"\0"
    assert pack_bits(BitMap(list(range(1, 4096)))) == bytes([0, 0, 0])
    assert pack_bits(BitMap(list(range(0, 4096, 2)))) == b"\x55" * 512


@pytest.mark.parametrize(
    "payload",
    [b"", "text", b"\1\0\0\0", b"\0\x10", b"\1\0\1\0", b"\1", b"\0\0\0\0\0", b"\1" + bytes(511), b"\0" + b"\xff" * 512],
    ids=repr,
)
def test_a_non_canonical_payload_is_refused(payload: Any) -> None:
    with pytest.raises(InvalidRequest, match="chunks is not a valid bitmap chunk"):
        check_chunk("chunks", payload)


@given(st.binary(max_size=514))
def test_any_bytes_are_a_chunk_or_are_refused(payload: bytes) -> None:
    try:
        check_chunk("chunks", payload)
    except InvalidRequest:
        return
    assert pack_bits(unpack_bits(payload)) == payload


@given(st.lists(offsets, min_size=1, max_size=4))
def test_bitmaps_combine_as_sets_do(sets: list[set[int]]) -> None:
    lists = [chunks_of(held) for held in sets]
    first, *others = sets
    exclusive = {offset for held in sets for offset in held if sum(offset in other for other in sets) % 2}
    expected = {
        "and": first.intersection(*others),
        "or": first.union(*others),
        "xor": exclusive,
        "difference": first.difference(*others),
    }
    for how, result in expected.items():
        chunks = combined(how, lists)
        assert list(positions(chunks)) == sorted(result)
        assert chunks == chunks_of(result)
        assert count(chunks) == len(result)


def test_an_invalid_operation_is_refused() -> None:
    with pytest.raises(InvalidRequest, match="'nand', expected one of and, or, xor, difference"):
        combined("nand", [[]])
