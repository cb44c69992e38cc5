"""Keys map to partitions and leaves evenly, and in the same way in every release."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from dynacache.common.namespaces.names import FACTOR_LIMIT, qualify
from dynacache.common.placement.checks import WireValueError
from dynacache.common.placement.partitions import (
    DEFAULT_PARTITION_COUNT,
    MAX_FACTOR,
    factor_in,
    fingerprint,
    key_hash,
    numbers_limit,
    partition_of,
    partition_of_key,
    partition_shift,
    tag_in,
)

counts = st.sampled_from([2**power for power in range(4, 17)])
hashes = st.integers(0, 2**32 - 1)


def test_the_hash_never_changes() -> None:
    """Stored data and other releases depend on these numbers."""
    assert [key_hash(key) for key in (b"a", b"user:1", b"\x00" * 100)] == [1009084850, 3416794175, 202623366]
    assert fingerprint(b"user:1") == 6120565781388772718


@given(hashes, counts)
def test_a_partition_is_the_top_of_the_hash(hashed: int, count: int) -> None:
    partition = partition_of(hashed, count)
    assert partition == hashed * count >> 32
    assert 0 <= partition < count
    assert partition_of(hashed, count) == hashed >> partition_shift(count)


@given(st.binary(max_size=40))
def test_hashes_have_their_width(key: bytes) -> None:
    assert 0 <= key_hash(key) < 2**32
    assert 0 <= fingerprint(key) < 2**64


def test_keys_fill_partitions_evenly() -> None:
    counts_by_partition = [0] * DEFAULT_PARTITION_COUNT
    for number in range(100_000):
        counts_by_partition[partition_of(key_hash(b"key:%d" % number), DEFAULT_PARTITION_COUNT)] += 1
    assert min(counts_by_partition) > 50
    assert max(counts_by_partition) < 150


def test_namespaces_place_a_key_independently() -> None:
    together = sum(
        partition_of(key_hash(b"%d" % n), 16) == partition_of(key_hash(qualify("a", b"%d" % n)), 16)
        for n in range(3200)
    )
    assert 100 < together < 300


@pytest.mark.parametrize("count", [0, 1, 8, 15, 1000, 131_072, -16, True, "16", None])
def test_invalid_partition_counts_are_refused(count: int) -> None:
    with pytest.raises(WireValueError, match=r"partition count: got .* power of two"):
        partition_shift(count)


def test_names_and_partitions_agree_on_the_factor_bytes() -> None:
    assert MAX_FACTOR == FACTOR_LIMIT


@given(st.binary(min_size=1, max_size=20), counts)
def test_a_factor_in_a_key_numbers_its_partition(key: bytes, count: int) -> None:
    shift = partition_shift(count)
    plain = b"k" + key
    assert partition_of_key(plain, shift) == partition_of(key_hash(plain), count)
    assert factor_in(plain) == 0
    for name in (b"", b"web", b"a" * 64):
        unnumbered = b"\x00%c%b%b" % (len(name), name, key)
        assert partition_of_key(unnumbered, shift) == partition_of(key_hash(unnumbered), count)
        assert factor_in(unnumbered) == 0
    for factor in range(1, MAX_FACTOR + 1):
        numbered = b"\x00\x04web%c%b" % (factor, key)
        number = partition_of_key(numbered, shift)
        assert number == factor * count + partition_of(key_hash(numbered), count)
        assert number < numbers_limit(count)
        assert factor_in(numbered) == factor


@pytest.mark.parametrize("key", [b"\x00", b"\x00\x05web"])
def test_a_malformed_key_has_no_partition(key: bytes) -> None:
    with pytest.raises(IndexError):
        partition_of_key(key, 22)
    with pytest.raises(IndexError):
        factor_in(key)


@given(st.binary(min_size=1, max_size=12).filter(lambda tag: b"}" not in tag), st.binary(max_size=12), counts)
def test_keys_with_one_tag_share_a_partition(tag: bytes, rest: bytes, count: int) -> None:
    shift = partition_shift(count)
    for head in (b"\x00\x00", b"\x00\x03web", b"\x00\x04web\x05"):
        alone, tagged = head + b"{" + tag + b"}", head + b"{" + tag + b"}" + rest
        assert tag_in(tagged) == alone
        assert partition_of_key(tagged, shift) == partition_of_key(alone, shift)
        assert partition_of_key(alone, shift) % count == partition_of(key_hash(alone), count)
        assert factor_in(tagged) == factor_in(alone)


@pytest.mark.parametrize("key", [b"{}a", b"{", b"{}", b"{a", b"a{b}", b"{}{b}", b"}{b}", b""])
def test_other_braces_are_no_tag(key: bytes) -> None:
    for head in (b"\x00\x00", b"\x00\x03web"):
        assert tag_in(head + key) == b""
        assert partition_of_key(head + key, 22) == key_hash(head + key) >> 22
    assert tag_in(key) == b""
