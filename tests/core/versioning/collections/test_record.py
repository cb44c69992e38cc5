"""Collection records in their stored and wire forms."""

import pytest

from dynacache.common.versioning.actors import ActorIssuer
from dynacache.core.versioning.collections.record import (
    Collected,
    decode_collection,
    encode_collection,
    flat,
    held,
    is_partial,
    member_count,
)
from dynacache.core.versioning.collections.write import Edit
from dynacache.core.versioning.records import packed
from dynacache.core.versioning.records.summaries import packed_head
from tests.core.versioning.builders import collect

NOW_MS = 1_000_000


def collection(count: int) -> bytes:
    """Return a coordinator's record with this many members."""
    return collect(None, ActorIssuer(1), 1, [Edit(b"%d" % n, b"", ()) for n in range(count)])[0]


@pytest.mark.parametrize("count", [1, 5, 64, 65, 3_000])
def test_a_record_round_trips_through_the_wire_form(count: int) -> None:
    record = collection(count)
    sent = packed.wire(record)
    assert type(sent) is bytes
    assert packed.is_well_formed(sent)
    back = held(sent)
    assert packed.same(back, record)
    assert dict(decode_collection(back).pages.items()) == dict(decode_collection(record).pages.items())
    assert member_count(back) == member_count(sent) == count
    assert packed_head(sent) == packed_head(record) == packed_head(back)


def test_a_large_record_keeps_its_pages_apart_and_counts_them_in_its_length() -> None:
    record = collection(3_000)
    assert isinstance(record, Collected)
    assert len(flat(record)) < len(record) < 1.2 * len(flat(record))
    assert isinstance(packed.strip_local(record), Collected)
    assert packed.strip_local(record)[0] == 0


def test_a_small_record_is_one_byte_string() -> None:
    assert type(collection(20)) is bytes


def test_other_records_open_as_collections_without_members() -> None:
    value, _ = packed.write(None, ActorIssuer(1), 1, 0, 0, b"x", NOW_MS)
    assert decode_collection(value).pages.count == 0
    assert encode_collection(decode_collection(value), value[0]) == value
    assert member_count(value) == 0
    assert not is_partial(value)
