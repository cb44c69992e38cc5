"""Merge and comparison of packed records. `test_replicas` covers whole traces."""

from itertools import product
from random import Random

import pytest

from dynacache.common.versioning.actors import ActorIssuer
from dynacache.common.versioning.layout import OWN_BASE, decode
from dynacache.core.versioning.records import packed
from tests.core.versioning.builders import (
    NOW,
    issuer,
    put,
    siblings,
)


def test_merge_returns_the_same_object_when_nothing_is_new() -> None:
    by = issuer()
    first = put(None, by)
    second = put(first, by)
    assert packed.merge(second, packed.strip_local(first)) is second
    assert packed.merge(second, packed.strip_local(second)) is second
    many = siblings(3)
    assert packed.merge(many, packed.strip_local(many)) is many
    assert packed.merge(many, packed.strip_local(put(None, issuer(2), time=2))) is many


def test_merge_keeps_byte_0_of_the_local_record() -> None:
    held = put(None, issuer(7))
    later = packed.strip_local(put(packed.strip_local(held), issuer(8)))
    assert packed.merge(held, later)[0] == OWN_BASE
    assert packed.merge(packed.strip_local(held), later) is later
    assert packed.merge(packed.strip_local(held), bytes([OWN_BASE]) + later[1:]) == later
    assert packed.merge(held, packed.strip_local(put(None, issuer(9))))[0] == OWN_BASE


def test_merge_takes_the_longer_ttl_of_one_version() -> None:
    record = packed.strip_local(put(None, issuer(), expire_ms=2_000_000))
    touched = packed.touch(record, 3_000_000)
    assert packed.merge(record, touched) == touched
    assert packed.merge(touched, record) is touched


# Comparison.


def test_the_prefix_of_a_value_is_its_header_and_clock_and_of_many_a_hash() -> None:
    by = issuer()
    record = put(None, by, payload=b"payload")
    assert packed.version_prefix(record) == record[1:45]
    assert packed.version_prefix(packed.strip_local(record)) == packed.version_prefix(record)
    assert packed.matches_prefix(record, record[1:45])
    assert not packed.matches_prefix(put(record, by), record[1:45])
    assert not packed.matches_prefix(record, b"")
    prefix = packed.version_prefix(siblings(3))
    assert (prefix[:1], len(prefix)) == (b"M", 17)


def test_the_digest_has_64_bits_and_ignores_byte_0() -> None:
    record = put(None, issuer())
    assert 0 <= packed.version_digest(record) < 2**64
    assert packed.version_digest(record) == packed.version_digest(packed.strip_local(record))


# Limits.


def test_since_keeps_what_is_not_older() -> None:
    first = packed.write(None, ActorIssuer(1), 10 << 16, 0, packed.RAW, b"1", 10)[1]
    second = packed.write(None, ActorIssuer(2), 20 << 16, 0, packed.RAW, b"2", 20)[1]
    both = packed.merge(first, second)
    assert packed.since(first, 10 << 16) is first
    assert packed.since(first, 11 << 16) is None
    assert packed.since(both, 10 << 16) is both
    newer = packed.since(both, 15 << 16)
    assert newer is not None
    assert newer == second
    assert packed.merge(both, newer) is both, "what was left out is removed nowhere else"
    assert packed.since(both, 21 << 16) is None


def test_since_with_context_still_covers_superseded_versions() -> None:
    first = packed.write(None, ActorIssuer(1), 10 << 16, 0, packed.RAW, b"1", 10)[1]
    second = packed.write(first, ActorIssuer(2), 20 << 16, 0, packed.RAW, b"2", 20)[1]
    beside = packed.write(None, ActorIssuer(3), 15 << 16, 0, packed.RAW, b"3", 15)[1]
    both = packed.merge(second, beside)
    bare, knowing = packed.since(both, 18 << 16), packed.since(both, 18 << 16, with_context=True)
    assert bare is not None
    assert knowing is not None
    assert len(decode(packed.merge(first, bare)).dots) == 2, "a sibling that is none"
    assert packed.merge(first, knowing) == knowing == second
    assert decode(packed.merge(beside, knowing)).dots.keys() == decode(both).dots.keys()
    assert packed.since(both, 10 << 16, with_context=True) is both
    assert packed.since(both, 21 << 16, with_context=True) is None


@pytest.mark.parametrize("seed", range(40))
def test_since_removes_dropped_versions_nowhere_else_and_keeps_other_removals(seed: int) -> None:
    random = Random(seed)
    issuers = [ActorIssuer(number) for number in range(1, 5)]
    held: list[bytes | None] = [None] * 4
    for time in range(1, 30):
        place = random.randrange(4)
        old = held[place]
        if old is None or random.random() < 0.4:
            old = held[place] = packed.write(old, issuers[place], time << 16, 0, packed.RAW, b"%d" % time, time)[0]
        other = held[random.randrange(4)]
        if other is not None and random.random() < 0.6:
            mine = held[place]
            held[place] = packed.strip_local(other) if mine is None else packed.merge(mine, packed.strip_local(other))
    records = [packed.strip_local(record) for record in held if record is not None]
    for record, other in product(records, records):
        kept = packed.since(record, random.randrange(30) << 16, with_context=True)
        if kept is None:
            continue
        left_out = decode(record).dots.keys() - decode(kept).dots.keys()
        before = decode(packed.merge(other, record)).dots.keys()
        after = decode(packed.merge(other, kept)).dots.keys()
        assert after >= (before - left_out) | (left_out & decode(other).dots.keys())
        assert all(any(actor == each[0] and n >= each[1] for each in left_out) for actor, n in after - before)


def test_since_gives_up_the_local_actor() -> None:
    by = issuer()
    first = put(None, by, time=10 << 16)
    local, wire = packed.write(first, by, 15 << 16, 0, 0, b"\xc0", NOW)
    foreign = put(None, issuer(8), time=20 << 16)
    merged = packed.merge(local, foreign)
    assert merged[0] & OWN_BASE
    left = packed.since(merged, 18 << 16)
    assert left is not None
    again = packed.merge(packed.merge(left, packed.strip_local(first)), foreign)
    dots = decode(put(again, by, time=30 << 16)).dots
    assert not set(dots) & set(decode(wire).dots), "a dot was minted twice"
