"""The later TTL change wins against an expiry. Times are in seconds."""

import attrs
import pytest

from dynacache.common.versioning.actors import ActorIssuer
from dynacache.common.versioning.attachments import attach_sliding_ttl
from dynacache.common.versioning.expiry import remains
from dynacache.common.versioning.hybrid_clock import timestamp_at
from dynacache.common.versioning.kernel import BLIND, EMPTY, LEGACY, SLIDING
from dynacache.common.versioning.layout import decode, expiry_of
from dynacache.core.backup.records import entry_of, record_of
from dynacache.core.datatypes.counter import increment
from dynacache.core.versioning.collections.cells import cell_dot
from dynacache.core.versioning.collections.merge import without_hidden
from dynacache.core.versioning.collections.record import Collection, decode_collection, encode_collection
from dynacache.core.versioning.collections.write import Edit, Shape, write
from dynacache.core.versioning.records import packed
from dynacache.core.versioning.records.fast_merge import successor
from dynacache.core.versioning.records.ttl_extension import confirmed, lacks_mark


def ms(seconds):
    return 1_000_000 + 1_000 * seconds


def added(record, member, at, *, until=30, changed=0, flags=0):
    """Return the record and the delta of a write by a new coordinator. Its TTL was set at `changed`."""
    flags, payload = attach_sliding_ttl(flags, b"\x01", 30_000) if flags & SLIDING else (flags, b"\x01")
    shape = Shape(flags, ms(until), ms(0), payload, ttl_time=timestamp_at(ms(changed)))
    before = Collection(EMPTY) if record is None else decode_collection(record)
    stored, sent = write(
        before, False, ActorIssuer(at + 1), timestamp_at(ms(at)), ms(at), shape, [Edit(member, b"", ())]
    )
    return packed.wire(stored), sent


def merged(first, second):
    """Return the visible members and the expiry of a merge, which must not depend on order or repetition."""
    record = packed.merge(first, second)
    assert packed.is_well_formed(packed.wire(record))
    for again in (packed.merge(second, first), packed.merge(record, first), packed.merge(second, record)):
        assert packed.same(again, record)
    return set(dict(without_hidden(decode_collection(record)).pages.items())), expiry_of(record)


def expired(record):
    return packed.clean(record, ms(40))


def expired_on_an_older_release(record):
    state = decode_collection(record).state
    tombstones = {dot: remains(version) for dot, version in state.dots.items()}
    dots = {dot: attrs.evolve(each, flags=each.flags & ~BLIND | LEGACY) for dot, each in tombstones.items()}
    return encode_collection(Collection(attrs.evolve(state, dots=dots)), 0)


@pytest.mark.parametrize("writes_later", [False, True])
@pytest.mark.parametrize(("flags", "expire"), [(0, expired), (LEGACY, expired), (LEGACY, expired_on_an_older_release)])
def test_an_extension_wins_against_an_expiry(flags, expire, writes_later):
    first, _ = added(None, b"user", 0, flags=flags)
    extended, _ = added(first, b"page", 1, until=90, changed=1)
    isolated = added(first, b"late", 2, flags=flags)[0] if writes_later else first
    assert merged(extended, expire(isolated)) == ({b"user", b"page"}, ms(90))


def test_a_later_shorter_ttl_ends_the_members_that_its_writer_has_not_seen():
    first, _ = added(None, b"user", 0, until=90)
    isolated, _ = added(None, b"late", 2, until=10, changed=2)
    members, _ = merged(first, expired(isolated))
    assert not members


def with_rights():
    first, _ = added(None, b"read", 0, flags=SLIDING)
    return added(first, b"delete", 1, flags=SLIDING)[0]


def replaced(record, member, payload, at):
    """Return the record after a member was overwritten, or with None, removed."""
    before = decode_collection(record)
    (version,) = before.state.dots.values()
    shape = Shape(SLIDING, version.expire_ms, ms(0), version.payload, ttl_time=version.ttl_time)
    edit = Edit(member, payload, (cell_dot(dict(before.pages.items())[member]),))
    edits, gone = ([], [member]) if payload is None else ([edit], [])
    stored, _ = write(before, False, ActorIssuer(at + 1), timestamp_at(ms(at)), ms(at), shape, edits, gone=gone)
    return packed.wire(stored)


@pytest.mark.parametrize("payload", [None, b"no"])
@pytest.mark.parametrize("is_touched", [False, True])
def test_no_extension_brings_back_what_was_removed_from_a_sliding_collection(payload, is_touched):
    first = with_rights()
    revoked = replaced(first, b"delete", payload, 2)
    if is_touched:
        extended, _ = added(first, b"page", 3, until=90, changed=3, flags=SLIDING)
    else:
        extended = packed.touch(first, ms(50))
    members, _ = merged(extended, expired(revoked))
    assert members == ({b"page"} if is_touched else set())


def test_a_renewal_that_has_seen_the_removal_stands():
    revoked = replaced(with_rights(), b"delete", None, 2)
    assert merged(packed.touch(revoked, ms(50)), expired(revoked)) == ({b"read"}, ms(50))


def test_a_write_keeps_the_renewal_that_it_has_missed():
    first, _ = added(None, b"user", 0, flags=SLIDING)
    renewed = packed.touch(first, ms(50))
    isolated, delta = added(first, b"late", 2, flags=SLIDING)
    assert merged(renewed, isolated) == merged(renewed, delta) == ({b"user", b"late"}, ms(50))
    assert merged(renewed, expired(isolated)) == ({b"user"}, ms(50))
    assert successor(renewed, delta) is None


def test_a_renewal_loses_to_a_later_change():
    first, _ = added(None, b"user", 0, flags=SLIDING)
    renewed = packed.touch(first, ms(50))
    shortened, _ = added(first, b"late", 2, until=10, changed=2, flags=SLIDING)
    assert merged(renewed, shortened) == ({b"user", b"late"}, ms(10))
    assert merged(renewed, expired(shortened)) == (set(), 0)


def test_nothing_is_confirmed_beside_a_live_counter_cell():
    _, ended, _ = increment(None, ActorIssuer(1), 1, timestamp_at(ms(0)), ms(30), ms(0), True)
    _, live, _ = increment(None, ActorIssuer(2), 2, timestamp_at(ms(35)), ms(90), ms(35), True)
    assert confirmed(expired(ended), ms(40)) != expired(ended)
    both = packed.merge(expired(ended), live)
    assert confirmed(both, ms(40)) is both


def test_a_restored_collection_has_a_dated_ttl():
    entry = entry_of(added(None, b"\x01user", 0)[0], ms(1))
    time = timestamp_at(ms(2))
    restored = record_of(entry, None, ActorIssuer(9), time, time, 0)
    assert [version.ttl_time for version in decode(restored).dots.values()] == [time]
    assert not lacks_mark(restored)
