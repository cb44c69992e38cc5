"""Both sides reach the same decision about a key, and applying it removes the difference."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from dynacache.core.repair.anti_entropy.differences import (
    BOTH,
    ENTRY_BYTES,
    EVICT,
    LEAVE,
    SEND,
    TELL,
    WANT,
    WITNESS,
    Entry,
    decide,
    pack_entries,
    unpack_entries,
)
from dynacache.core.storage.merkle.listing import GHOST, REAPED, RESIDENT, TOMBSTONE

ENTRIES = st.builds(
    Entry,
    fingerprint=st.just(1),
    version_hash=st.integers(1, 3),
    time_ms=st.integers(1, 3),
    expire_s=st.just(0),
    kind=st.integers(0, 3),
)
MIRRORED = {
    LEAVE: LEAVE,
    SEND: WANT,
    WANT: SEND,
    BOTH: BOTH,
    TELL: WITNESS,
    WITNESS: TELL,
    EVICT: LEAVE,
}


def _entry(kind: int, time_ms: int = 5, version_hash: int = 0) -> Entry:
    return Entry(1, version_hash or 10 * time_ms + kind, time_ms, 0, kind)


@given(st.none() | ENTRIES, st.none() | ENTRIES)
def test_both_sides_decide_alike(ours: Entry | None, theirs: Entry | None) -> None:
    if ours is None and theirs is None:
        return
    here, there = decide(ours, theirs), decide(theirs, ours)
    assert MIRRORED[here] == there or (here, there) == (LEAVE, EVICT)


@pytest.mark.parametrize(
    ("ours", "theirs", "expected"),
    [
        (None, _entry(RESIDENT), WANT),
        (None, _entry(TOMBSTONE), WANT),
        (None, _entry(GHOST), LEAVE),
        (None, _entry(REAPED), LEAVE),
        (_entry(RESIDENT, 5), _entry(GHOST, 6), EVICT),
        (_entry(RESIDENT, 4), _entry(RESIDENT, 5), WANT),
        (_entry(RESIDENT, 5, 1), _entry(TOMBSTONE, 5, 2), BOTH),
        (_entry(GHOST, 4), _entry(RESIDENT, 5), WANT),
        (_entry(GHOST, 4), _entry(TOMBSTONE, 5), WANT),
        (_entry(GHOST, 6), _entry(RESIDENT, 5), LEAVE),
        (_entry(GHOST, 6), _entry(TOMBSTONE, 5), LEAVE),
        (_entry(REAPED, 6), _entry(RESIDENT, 5), TELL),
        (_entry(REAPED, 6), _entry(TOMBSTONE, 5), LEAVE),
        (_entry(GHOST, 4), _entry(GHOST, 5), WITNESS),
        (_entry(REAPED, 6), _entry(GHOST, 5), TELL),
        (_entry(GHOST, 5, 1), _entry(GHOST, 5, 2), LEAVE),
        (_entry(RESIDENT, 5, 9), _entry(GHOST, 7, 9), LEAVE),
    ],
)
def test_the_decision_table(ours: Entry | None, theirs: Entry, expected: int) -> None:
    assert decide(ours, theirs) == expected


@given(st.none() | ENTRIES, st.none() | ENTRIES)
def test_an_applied_decision_removes_the_difference_or_leaves_it_for_good(
    ours: Entry | None, theirs: Entry | None
) -> None:
    """A model of merging: the newer record wins, the hash breaks ties, and a ghost replaces the other entry."""
    if ours is None and theirs is None:
        return
    for _ in range(2):
        action = decide(ours, theirs) if ours or theirs else LEAVE
        if action in (SEND, WANT, BOTH):
            merged = max((e for e in (ours, theirs) if e), key=lambda e: (e.is_held, e.time_ms, e.version_hash))
            ours = theirs = merged
        elif action == TELL:
            assert ours is not None
            theirs = Entry(1, ours.version_hash, ours.time_ms, 0, GHOST)
        elif action == WITNESS:
            assert theirs is not None
            ours = Entry(1, theirs.version_hash, theirs.time_ms, 0, GHOST)
        elif action == EVICT:
            ours = None
    assert action == LEAVE or (ours and ours.version_hash) == (theirs and theirs.version_hash)


@given(st.lists(st.builds(Entry, *[st.integers(0, 2**64 - 1)] * 3, st.integers(0, 2**32 - 1), st.integers(0, 3))))
def test_entries_round_trip(entries: list[Entry]) -> None:
    packed = pack_entries(entries)
    assert len(packed) == ENTRY_BYTES * len(entries)
    assert unpack_entries(packed) == entries


@pytest.mark.parametrize("packed", [None, "x", b"12345", bytes(28) + b"\x04"])
def test_malformed_entries_are_refused(packed: object) -> None:
    with pytest.raises(ValueError, match="entries"):
        unpack_entries(packed)


def test_an_entry_is_built_from_a_store_listing() -> None:
    entry = Entry.of((3, 11, 22, TOMBSTONE, 5_000, 9_000, b"key"))
    assert entry == Entry(11, 22, 5_000, 9, TOMBSTONE)
    assert entry.ghost == (11, 22, 5_000 << 16, 9, True)
    assert entry.is_held
    assert Entry.of((3, 11, 22, GHOST, 5_000, 0, None)).ghost == (11, 22, 5_000 << 16, 0, False)


def test_an_expiry_beyond_32_bits_of_seconds_fits_in_an_entry():
    entry = Entry.of((0, 1, 2, RESIDENT, 3, 1000 * 2**33, b"key"))
    assert unpack_entries(pack_entries([entry])) == [Entry(1, 2, 3, 2**32 - 1, RESIDENT)]
