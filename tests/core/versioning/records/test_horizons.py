"""A record replaces the unrelated ones before its horizon, and the fast paths agree with the general ones."""

from random import Random

import pytest

from dynacache.common.versioning.actors import ActorIssuer
from dynacache.common.versioning.layout import decode
from dynacache.config import StorageSettings
from dynacache.core.datatypes.counter import increment
from dynacache.core.datatypes.reading import read
from dynacache.core.storage.engine import Engine
from dynacache.core.versioning.records import packed
from dynacache.core.versioning.records.horizons import horizon_of, with_horizon

HORIZON = 500


def value(time, old=None, writer=1):
    return packed.write(old, ActorIssuer(writer), time, 0, packed.RAW, b"%d" % time, 1)[1]


def anew():
    return packed.write_anew(ActorIssuer(2), 900, 0, packed.RAW, b"new", 1, HORIZON)[1]


@pytest.mark.parametrize("expire_ms", [0, 50])
@pytest.mark.parametrize("flags", [0, packed.RAW | packed.FILL])
def test_write_anew_equals_a_write_with_that_context(expire_ms, flags):
    fields = (900, expire_ms, flags, b"x", 1)
    records = packed.write_anew(ActorIssuer(2), *fields, HORIZON)
    assert records == packed.write(None, ActorIssuer(2), *fields, with_horizon(None, HORIZON))
    assert packed.is_well_formed(records[1])


def test_later_versions_inherit_the_horizon_and_replace_older_records_in_either_order():
    deleted = packed.delete(anew(), ActorIssuer(3), 950, 1)[1]
    for record in (anew(), deleted, value(990, deleted)):
        assert horizon_of(record) == HORIZON
        assert packed.merge(record, value(HORIZON - 1)) == packed.merge(value(HORIZON - 1), record) == record


def test_a_later_write_of_an_old_actor_stays():
    issuer = ActorIssuer(1)
    old, _ = packed.write(None, issuer, 100, 0, 0, b"x", 1)
    _, later = packed.write(old, issuer, HORIZON, 0, 0, b"y", 1)
    assert len(decode(packed.merge(anew(), later)).dots) == 2


def test_a_version_that_was_kept_beside_the_horizon_still_merges():
    both = packed.union(value(100), anew())
    assert packed.merge(both, anew()) == packed.merge(value(100), both) == both
    appended = packed.merge(both, value(101, value(100)))
    assert {version.time for version in decode(appended).dots.values()} == {101, 900}


def stored_directly(record, ghost_time=0):
    engine = Engine(StorageSettings(limit_bytes=200_000), 1, Random(1))
    if ghost_time:
        engine.put(0, b"key", value(ghost_time))
        engine.evictor.evict_one()
    is_taken = not list(engine.overwrites.merge([b"key", record], 32, len, 1))
    assert engine.peek(0, b"key") == (record if is_taken else None)
    assert engine.replica.check_trees(0)
    return is_taken


def test_a_replica_stores_it_directly_unless_it_has_a_later_ghost():
    assert [stored_directly(anew(), time) for time in (0, HORIZON - 1, HORIZON, 950)] == [True, True, False, False]


def test_a_replica_stores_no_malformed_record_directly():
    record = anew()
    for position in range(len(record)):
        for byte in (b"\0", b"\xff"):
            changed = record[:position] + byte + record[position + 1 :]
            assert packed.is_well_formed(changed) or not stored_directly(changed)


@pytest.mark.parametrize("horizon", [0, HORIZON])
def test_delete_anew_equals_a_delete_with_that_context(horizon):
    general = packed.delete(None, ActorIssuer(2), 900, 1, with_horizon(None, horizon), blind=True)
    assert packed.delete_anew(ActorIssuer(2), 900, 1, horizon) == general


def split_counter():
    """Return a counter with a subtotal of 100 before the horizon, and one of 5 after it."""
    issuer = ActorIssuer(1)
    _, old, _ = increment(None, issuer, 100, HORIZON - 1, 0, 1)
    return increment(old, issuer, 5, 950, 0, 1)[1]


@pytest.mark.parametrize(("flags", "total"), [(0, 12), (packed.FILL, 112)])
def test_a_set_replaces_the_forgotten_part_of_a_counter_and_a_fill_does_not(flags, total):
    _, seven = packed.write_anew(ActorIssuer(2), 900, 0, flags, b"\x07", 1, HORIZON)
    merged = packed.merge(seven, split_counter())
    assert read(merged, 1).content == bytes([total])
    assert packed.merge(split_counter(), seven) == merged
    assert packed.merge(merged, split_counter()) is merged
    assert packed.merge(packed.union(seven, split_counter()), merged) == merged
