"""Malformed collection records are refused without an exception."""

import struct
from random import Random
from typing import Any

import msgpack
import pytest

from dynacache.common.versioning.actors import ActorIssuer, Dot
from dynacache.common.versioning.kernel import COLLECTION, TAGGED, UNEVEN, State, Version
from dynacache.common.versioning.layout import COLLECTED_HEAD, HEADER, MANY
from dynacache.core.versioning.collections.cells import NEVER_OLD
from dynacache.core.versioning.collections.pages import DIGEST_BYTES, pages_of
from dynacache.core.versioning.collections.record import Collection, encode_collection, flat
from dynacache.core.versioning.collections.validation import is_collection
from dynacache.core.versioning.collections.write import Edit
from dynacache.core.versioning.records import packed
from tests.core.versioning.builders import collect


def records() -> list[bytes]:
    issuer = ActorIssuer(1)
    edits = [Edit(b"%d" % number, b"payload", ()) for number in range(200)]
    whole, sent = collect(None, issuer, 1, edits)
    return [sent, collect(whole, issuer, 2, edits[:3])[1]]


@pytest.mark.slow
@pytest.mark.parametrize("record", records(), ids=["whole", "delta"])
def test_a_corrupted_record_is_refused_or_harmless(record: bytes) -> None:
    random = Random(1)
    assert packed.is_well_formed(record)
    refused = 0
    for _ in range(1_500):
        garbled = bytearray(record)
        for _ in range(random.randrange(1, 4)):
            garbled[random.randrange(len(garbled))] = random.randrange(256)
        cut = bytes(garbled[: random.randrange(29, len(garbled) + 1)]) if random.random() < 0.3 else bytes(garbled)
        if packed.is_well_formed(cut):
            packed.merge(records()[0], cut)
            packed.clean(cut, 5_000)
        else:
            refused += 1
    assert refused > 500


def test_unknown_flags_are_refused() -> None:
    record = bytearray(records()[0])
    record[2] |= 4
    assert not is_collection(bytes(record))


@pytest.mark.parametrize("dot", [((1, 2**40), 1), ((1, 1), 2**33), ((-1, 1), 1), ((1, 1), -1)])
def test_a_dot_that_no_clock_can_hold_is_refused(dot: Dot) -> None:
    version = Version(COLLECTION, 0, 5, 0, 0, b"\x01")
    delta = flat(encode_collection(Collection(State({}, frozenset(), {dot: version}), is_partial=True), 0))
    assert not packed.is_well_formed(delta)


@pytest.mark.parametrize(
    ("flags", "payload", "expected"),
    [
        (0, b"\1", True),
        (0, b"", False),
        (0, b"\0\2\1x\1", False),
        (TAGGED, b"\0\2\1x\1", True),
        (TAGGED, b"\0\2\1x", False),
        (TAGGED | UNEVEN, b"\0\2\1x\1", True),
        (TAGGED | UNEVEN, b"\0\2\1x\0\2\1x\1", True),
        (TAGGED | UNEVEN, b"\0\2\1x\0\2\1x\1\1", False),
        (TAGGED | UNEVEN, b"\0\2\1x\0\1", False),
        (TAGGED, b"\0\2\1x\0\2\1x\1", False),
    ],
)
def test_a_collection_has_its_tags_and_its_type(flags: int, payload: bytes, expected: bool) -> None:
    version, dot = Version(COLLECTION, flags, 5, 0, 0, payload), ((1, 2), 3)
    state = State({}, frozenset({dot}), {dot: version})
    assert packed.is_well_formed(flat(encode_collection(Collection(state, is_partial=True), 0))) == expected


@pytest.mark.parametrize(("n", "expected"), [(0, False), (1, True)])
def test_a_delta_with_a_zero_counter_is_refused(n: int, expected: bool) -> None:
    version, dot = Version(COLLECTION, 0, 5, 0, 0, b"\x01"), ((1, 2), 3)
    state = State({}, frozenset({dot, ((1, 1), n)}), {dot: version})
    assert packed.is_well_formed(flat(encode_collection(Collection(state, is_partial=True), 0))) == expected


@pytest.mark.parametrize("page", [[], 7, "text", [b"member"], {b"member": 7}])
def test_a_page_that_is_not_a_map_of_cells_is_refused(page: Any) -> None:
    versions = msgpack.packb([[], []])
    record = (
        HEADER.pack(0, MANY, 3, 1, 0, 0, 0, NEVER_OLD)
        + struct.pack(">QII", 1, 1, 1)
        + COLLECTED_HEAD.pack(0, 0, len(versions), bytes(DIGEST_BYTES))
        + versions
        + msgpack.packb([bytes(4), bytes(DIGEST_BYTES) + msgpack.packb(page)])
    )
    assert not packed.is_well_formed(record)


def test_only_a_delta_names_members_without_cells() -> None:
    version = Version(COLLECTION, 0, 5, 0, 0, b"\x01")
    state = State({(1, 1): 1}, frozenset(), {((1, 1), 1): version})
    for is_partial in (True, False):
        record = flat(encode_collection(Collection(state, pages_of({b"gone": []}), is_partial=is_partial), 0))
        assert packed.is_well_formed(record) == is_partial
