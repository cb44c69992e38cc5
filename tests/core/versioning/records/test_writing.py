"""Writes and deletes of packed records. `test_replicas` covers whole traces."""

import pytest

from dynacache.common.versioning.kernel import (
    BLIND,
    FILL,
    MAY_BE_OUTLIVED,
    RAW,
    REGISTER,
    State,
    Version,
)
from dynacache.common.versioning.layout import HEADER, MANY, N_LIMIT, OWN_BASE, TOMBSTONE, VALUE, decode, encode
from dynacache.core.versioning.records import packed
from dynacache.core.versioning.records.context import Context
from dynacache.errors import TooManySiblings
from tests.core.versioning.builders import (
    NOW,
    context_of,
    created_ms_of,
    flags_of,
    issuer,
    put,
    remove,
    siblings,
)

OURS = issuer().writer

# Dots and actors.


def test_a_writer_keeps_its_actor_while_it_holds_the_key() -> None:
    by = issuer()
    record = put(None, by)
    for n in range(2, 5):
        record = put(record, by)
        assert packed.live_dot(record) == ((1, OURS), n)


def test_a_record_that_came_back_by_merge_gets_a_new_actor() -> None:
    by = issuer()
    wire = packed.strip_local(put(put(None, by), by))
    again = put(wire, by)
    assert packed.live_dot(again) == ((2, OURS), 1)
    assert decode(again).context == {(1, OURS): 2, (2, OURS): 1}


def test_a_writer_with_several_actors_continues_the_youngest() -> None:
    by, other = issuer(7), issuer(8)
    lost = packed.strip_local(put(None, by))
    held = put(None, by)
    merged = packed.merge(held, lost)
    assert packed.live_dot(put(merged, by)) == ((2, OURS), 2)
    over = packed.merge(held, packed.strip_local(put(packed.strip_local(held), other)))
    assert packed.live_dot(put(over, by)) == ((2, OURS), 2)


def test_a_new_incarnation_never_resumes_an_old_actor() -> None:
    record = put(None, issuer(7))
    assert packed.live_dot(put(record, issuer(8))) == ((1, issuer(8).writer), 1)


def test_an_exhausted_actor_is_replaced() -> None:
    by = issuer()
    state = State({(1, OURS): N_LIMIT}, frozenset(), {((1, OURS), N_LIMIT): Version(REGISTER, 0, 1, 0, 0, b"")})
    assert packed.live_dot(put(encode(state, OWN_BASE), by)) == ((2, OURS), 1)


def test_a_context_with_unknown_dots_of_our_actor_cannot_hide_our_writes() -> None:
    by = issuer()
    record = put(None, by)
    forged = Context({(1, OURS): 50, (2, OURS): 50}, b"forged")
    written = put(record, by, context=forged)
    ((dot, _),) = decode(written).dots.items()
    assert dot == ((3, OURS), 1)


def test_a_merged_clock_that_claims_our_next_actor_makes_us_skip_it() -> None:
    by = issuer()
    state = State({(1, OURS): 9, (8, 1): 1}, frozenset(), {((8, 1), 1): Version(REGISTER, 0, 1, 0, 0, b"")})
    assert packed.live_dot(put(encode(state, 0), by)) == ((2, OURS), 1)


# What a write supersedes and inherits.


def test_a_write_without_context_supersedes_all_siblings() -> None:
    record = put(siblings(3), issuer(1), payload=b"\x01")
    assert record[1] == VALUE
    assert len(decode(record).context) == 3


def test_a_write_with_the_current_context_is_the_same_as_one_without() -> None:
    record = put(None, issuer())
    first, second = issuer(), issuer()
    assert put(record, first, context=context_of(record)) == put(record, second)


def test_a_write_with_an_old_context_leaves_a_sibling() -> None:
    by = issuer()
    record = put(None, by, payload=b"\x01")
    seen = context_of(record)
    record = put(put(record, by, payload=b"\x02"), by, payload=b"\x03", context=seen)
    assert record[1] == MANY
    assert sorted(v.payload for v in decode(record).dots.values()) == [b"\x02", b"\x03"]


def test_the_sibling_cap_is_an_error_and_changes_nothing() -> None:
    record = siblings(8)
    copy = bytes(bytearray(record))
    with pytest.raises(TooManySiblings):
        put(record, issuer(1), payload=b"\x09", context=Context({}, b"other"))
    assert record == copy
    assert put(record, issuer(1), context=context_of(record))[1] == VALUE


def test_the_creation_time_is_inherited_only_from_a_live_value() -> None:
    by = issuer()
    record = put(None, by, now_ms=100, expire_ms=500)
    assert created_ms_of(put(record, by, now_ms=200)) == 100
    assert created_ms_of(put(record, by, now_ms=500)) == 500
    assert created_ms_of(put(packed.strip_local(record), by, now_ms=200)) == 100
    assert created_ms_of(put(packed.strip_local(record), by, now_ms=500)) == 500
    assert created_ms_of(put(remove(record, by, now_ms=150), by, now_ms=200)) == 200
    both = packed.merge(record, packed.strip_local(put(None, issuer(8), now_ms=120)))
    assert created_ms_of(put(both, by, now_ms=200)) == 120


def test_flags_and_payload_are_kept_as_given() -> None:
    record = put(None, issuer(), flags=RAW | FILL, payload=b"\x00raw")
    assert flags_of(record) == RAW | FILL
    assert record.endswith(b"\x00raw")
    assert len(record) == 45 + 4


@pytest.mark.parametrize("own", [True, False])
@pytest.mark.parametrize(
    ("held_expire_ms", "expire_ms", "unknown", "outlived"),
    [
        (0, 0, False, False),
        (0, 0, True, False),
        (0, 2_000_000, False, True),
        (3_000_000, 2_000_000, False, True),
        (2_000_000, 2_000_000, False, False),
        (1_500_000, 2_000_000, False, False),
        (1_500_000, 2_000_000, True, True),
    ],
)
def test_a_write_that_an_older_version_may_outlive_is_flagged(
    own: bool, held_expire_ms: int, expire_ms: int, unknown: bool, outlived: bool
) -> None:
    by = issuer()
    held = put(None, by, expire_ms=held_expire_ms)
    record = put(held if own else packed.strip_local(held), by, expire_ms=expire_ms, history_unknown=unknown)
    assert bool(flags_of(record) & MAY_BE_OUTLIVED) is outlived


def test_may_be_outlived_is_inherited() -> None:
    by = issuer()
    first = put(None, by, expire_ms=2_000_000, history_unknown=True)
    assert flags_of(put(first, by, expire_ms=3_000_000)) & MAY_BE_OUTLIVED
    assert flags_of(put(remove(first, by), by, expire_ms=3_000_000)) & MAY_BE_OUTLIVED
    assert not flags_of(put(first, by, expire_ms=0)) & MAY_BE_OUTLIVED


def test_a_context_with_unknown_versions_sets_may_be_outlived() -> None:
    record = put(None, issuer(), expire_ms=2_000_000, context=Context({(3, 1): 1}, b"other"))
    assert flags_of(record) & MAY_BE_OUTLIVED


# Deletes.


def test_a_delete_over_an_own_value() -> None:
    by = issuer()
    record = remove(put(None, by, payload=b"value"), by, time=9, now_ms=NOW + 1)
    assert HEADER.unpack_from(record) == (OWN_BASE, TOMBSTONE, 0, 1, 0, 9, 0, NOW + 1)
    assert len(record) == 45
    assert packed.live_dot(record) == ((1, OURS), 2)


def test_a_blind_delete_of_a_key_that_is_not_held_beats_older_values_only() -> None:
    tomb = packed.strip_local(remove(None, issuer(1), time=5, blind=True))
    assert flags_of(tomb) == BLIND
    older, newer = (packed.strip_local(put(None, issuer(2), time=time)) for time in (4, 6))
    assert HEADER.unpack_from(packed.merge(tomb, older))[1] == MANY
    assert HEADER.unpack_from(packed.merge(tomb, newer))[1] == MANY


def test_a_delete_with_context_leaves_what_that_does_not_cover() -> None:
    by = issuer()
    record = put(None, by, payload=b"\x01")
    seen = context_of(record)
    record = put(record, by, payload=b"\x02")
    local, _ = packed.delete(record, by, 3, NOW, seen)
    assert sorted(v.kind for v in decode(local).dots.values()) == [VALUE, TOMBSTONE]
