"""The byte primitives of records. Both builds run these tests, so a wrong C type in ``encoding.pxd`` fails one."""

import struct

import pytest

from dynacache.common.versioning import encoding

WIDTHS_BYTES = {
    "pack_header": (1, 1, 1, 1, 1, 8, 8, 8),
    "pack_dot": (8, 4, 4),
    "pack_counts": (4, 4, 4),
    "pack_stamp": (8, 4, 4, 8),
}


def large_fields(name):
    """Return distinct numbers that need every bit of their fields."""
    return tuple(256**width - 1 - at for at, width in enumerate(WIDTHS_BYTES[name]))


def packed(name):
    return getattr(encoding, name)(*large_fields(name))


@pytest.mark.parametrize("name", WIDTHS_BYTES)
def test_fields_are_big_endian_and_in_order(name):
    assert packed(name) == b"".join(map(int.to_bytes, large_fields(name), WIDTHS_BYTES[name]))


def test_fields_are_read_back_whole():
    assert encoding.read_header(packed("pack_header") + b"rest") == large_fields("pack_header")
    assert encoding.read_dot(b"ab" + packed("pack_dot"), 2) == large_fields("pack_dot")
    assert encoding.read_counts(b"ab" + packed("pack_counts"), 2) == large_fields("pack_counts")
    assert encoding.read_stamp_time(packed("pack_stamp")) == large_fields("pack_stamp")[-1:]


@pytest.mark.parametrize("name", WIDTHS_BYTES)
def test_a_number_must_fit_its_field(name):
    for at, width in enumerate(WIDTHS_BYTES[name]):
        for number in (-1, 256**width):
            fields = list(large_fields(name))
            fields[at] = number
            with pytest.raises((struct.error, OverflowError)):
                getattr(encoding, name)(*fields)


def test_nothing_is_read_beyond_the_bytes():
    with pytest.raises(struct.error):
        encoding.read_header(bytes(28))
    with pytest.raises(struct.error):
        encoding.read_dot(bytes(32), 17)
    with pytest.raises(IndexError):
        encoding.picked(b"ab", b"\2")
    with pytest.raises(IndexError):
        encoding.filled(b"ab", b"\0\1", b"cd", 1)


def test_slices_and_columns():
    assert encoding.part(b"abcd", 1, 9) == b"bcd"
    assert encoding.with_part(b"abcd", 1, 3, b"x") == b"axd"
    assert encoding.picked(b"abcd", b"\3\1") == b"db"
    assert encoding.filled(b"a-c-", b"\3\1", b"..db", 2) == b"abcd"


def test_messagepack_is_decoded_from_a_slice():
    value = [2**64 - 1, {b"name": b"\xff"}]
    for pack, unpack in ((encoding.pack, encoding.unpack), (encoding.pack_raw, encoding.unpack_raw)):
        data = pack(value)
        assert unpack(b"ab" + data + b"cd", 2, 2 + len(data)) == value
