"""Invalidation of packed records agrees with the kernel in any order, and lets no older version return."""

from collections.abc import Callable

import pytest
from hypothesis import given
from hypothesis import strategies as st

from dynacache.common.versioning import kernel
from dynacache.common.versioning.actors import ActorIssuer
from dynacache.common.versioning.attachments import pack_tags, tags_of
from dynacache.common.versioning.kernel import (
    BLIND,
    EXPIRED,
    FILL,
    MAY_BE_OUTLIVED,
    REGISTER,
    TAGGED,
    TOMBSTONE,
    State,
    Version,
)
from dynacache.common.versioning.layout import MANY, decode, encode
from dynacache.core.datatypes.counter import increment
from dynacache.core.datatypes.reading import read
from dynacache.core.versioning import invalidation_rules
from dynacache.core.versioning.invalidation_rules import ALIVE, DEAD, GUARDED, WIPED
from dynacache.core.versioning.records import packed
from dynacache.core.versioning.records.invalidate import invalidate, remains
from tests.strategies import record_lists, timestamps

NOW = 1_000_000


def fate_at(marker: int, margin: int) -> Callable[[Version], int]:
    def fate(version: Version) -> int:
        return ALIVE if version.time > marker else WIPED if version.time <= marker - margin else DEAD

    return fate


def written(old: bytes | None, time: int, tags: list[bytes], by: int = 7, unknown: bool = False, ttl: int = 0) -> bytes:
    payload = (pack_tags(tags) if tags else b"") + b"\xc0"
    flags = TAGGED if tags else 0
    expire_ms = NOW + ttl if ttl else 0
    local, _ = packed.write(old, ActorIssuer(by), time, expire_ms, flags, payload, NOW, None, unknown)
    return local


@pytest.mark.slow
@given(record_lists(1), timestamps, st.sampled_from([0, 1 << 16, 2**63]))
def test_the_packed_result_equals_the_kernels(records: list[bytes], marker: int, margin: int) -> None:
    record = records[0]
    times = sorted(v.time for v in decode(record).dots.values())
    for at in (marker, *times):
        fate = fate_at(at, margin)
        left = invalidation_rules.invalidate(decode(record), fate)
        answer = invalidate(record, fate)
        if left == decode(record):
            assert answer is record
        elif kernel.is_spent(left):
            assert answer is None
        else:
            assert answer == encode(left, record[0])
            assert packed.is_well_formed(packed.strip_local(answer))
            assert invalidate(answer, fate) is answer


@pytest.mark.slow
@given(record_lists(2, is_undated=True), timestamps)
def test_invalidation_commutes_with_merge(records: list[bytes], marker: int) -> None:
    """This holds if every invalidated version leaves a tombstone."""
    first, second = (decode(record) for record in records)
    for at in (marker, *(v.time for v in first.dots.values())):
        fate = fate_at(at, 2**64)
        together = invalidation_rules.invalidate(kernel.merge(first, second), fate)
        apart = kernel.merge(invalidation_rules.invalidate(first, fate), invalidation_rules.invalidate(second, fate))
        assert invalidation_rules.invalidate(apart, fate) == together


def test_an_invalidated_subtotal_cannot_be_brought_back_by_a_longer_ttl() -> None:
    counter = increment(None, ActorIssuer(1), 5, 7, NOW + 50, NOW, history_unknown=True)[1]
    expired, extended = packed.clean(counter, NOW + 50), packed.set_expiry(counter, NOW + 900, 9, NOW)
    later = increment(b"\x01" + counter[1:], ActorIssuer(1), 1, 8, 0, NOW)[1]
    assert read(packed.merge(expired, extended), NOW + 60).found
    invalidated = invalidate(packed.clean(later, NOW + 50), fate_at(8, 2**63))
    assert not read(packed.merge(invalidated, extended), NOW + 60).found


def test_only_a_value_that_may_be_outlived_leaves_a_tombstone() -> None:
    record = written(None, 5, [b"a"])
    assert remains(record) is None
    assert invalidate(record, fate_at(5, 100)) is None
    outlived = written(None, 5, [b"a"], unknown=True, ttl=50)
    left = invalidate(outlived, fate_at(5, 100))
    assert left == remains(outlived)
    assert left is not None
    assert (left[1], left[2]) == (TOMBSTONE, MAY_BE_OUTLIVED | EXPIRED | BLIND)
    assert left == packed.clean(outlived, NOW + 50), "as the expiry would leave it"
    assert packed.merge(left, outlived) == outlived, "whoever has not heard of the invalidation yet keeps the value"
    assert invalidate(outlived, fate_at(5, 0)) is None


def test_a_tag_that_the_older_version_lacks_makes_the_newer_one_leave_a_tombstone() -> None:
    for older, newer, leaves in (([], [b"a"], True), ([b"a"], [b"a"], False), ([b"a", b"b"], [b"a"], False)):
        first = written(None, 5, older)
        second = written(first, 6, newer)
        left = invalidate(second, lambda v: DEAD if b"a" in tags_of(v.flags, v.payload) else ALIVE)
        assert (left is not None) == leaves
        if left is not None:
            assert packed.merge(first, left)[1] == TOMBSTONE, "the older version is superseded"
    other = written(written(None, 5, [], by=8), 6, [b"a"])
    assert other[2] & MAY_BE_OUTLIVED, "under another actor too"
    assert written(written(other, 7, [b"a"]), 8, [b"a"])[2] & MAY_BE_OUTLIVED, "and for all that follow"
    deleted, _ = packed.delete(other, ActorIssuer(7), 9, NOW)
    assert written(deleted, 10, [b"a"])[2] & MAY_BE_OUTLIVED


def test_an_older_sibling_does_not_take_the_place_of_an_invalidated_winner() -> None:
    both = packed.merge(written(None, 5, [], by=1), packed.strip_local(written(None, 6, [b"a"], by=2)))
    assert both[1] == MANY
    left = invalidate(both, lambda v: DEAD if v.flags & TAGGED else ALIVE)
    assert left is not None
    assert kernel.resolve(decode(left).dots, NOW).winner is None


def test_deletes_stay_unless_everything_older_is_wiped() -> None:
    deleted, _ = packed.delete(written(None, 5, []), ActorIssuer(7), 6, NOW)
    assert invalidate(deleted, fate_at(6, 100)) is deleted
    assert invalidate(deleted, fate_at(6, 0)) is None


def test_a_fill_loses_to_any_concurrent_write() -> None:
    fill = Version(REGISTER, FILL, 9, 0, 0, b"\xc0")
    value = Version(REGISTER, 0, 5, 0, 0, b"\xc0")
    for other in (
        value,
        Version(TOMBSTONE, 0, 5, 0, 0, b""),
        Version(TOMBSTONE, BLIND, 5, 0, 0, b""),
        Version(TOMBSTONE, BLIND | EXPIRED, 5, 0, 0, b""),
        Version(REGISTER, 0, 5, NOW, 0, b"\xc0"),
    ):
        dots = {((1, 1), 1): fill, ((2, 1), 1): other}
        assert kernel.resolve(dots, NOW).winner == (((2, 1), 1) if other is value else None)
    assert kernel.resolve({((1, 1), 1): fill}, NOW).winner == ((1, 1), 1)
    fills = {((1, 1), 1): fill, ((2, 1), 1): Version(REGISTER, FILL, 5, 0, 0, b"\xc0")}
    assert kernel.resolve(fills, NOW).winner == ((1, 1), 1)


def test_a_guarded_version_always_leaves_a_tombstone() -> None:
    record = written(None, 5, [])
    left = invalidate(record, lambda _: GUARDED)
    assert left == remains(record, guarded=True)
    assert left is not None
    assert left[2] == MAY_BE_OUTLIVED | EXPIRED | BLIND


def test_a_wiped_version_leaves_its_dot_in_the_context() -> None:
    state = State({(1, 1): 1, (2, 1): 1}, frozenset(), {((1, 1), 1): Version(REGISTER, 0, 5, 0, 0, b"a")})
    assert invalidation_rules.invalidate(state, fate_at(5, 0)) == State(state.context, frozenset(), {})
