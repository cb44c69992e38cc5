"""The first record of a counter or collection is built, validated and stored as the general path does it."""

from itertools import product
from random import Random
from unittest.mock import patch

import pytest

from dynacache.common import fast_paths
from dynacache.common.versioning.actors import ActorIssuer
from dynacache.common.wire.marker_names import FLUSH
from dynacache.core.datatypes.collections import Terms
from dynacache.core.datatypes.counter import increment
from dynacache.core.versioning.records import packed
from dynacache.core.versioning.records.fast_merge import is_first_write
from tests.core.storage.builders import START_MS, engine_of, timers_of, tombstone, value
from tests.core.versioning.collections.calls import run
from tests.core.versioning.records.mutations import mutated

NOW_MS = START_MS
KEY = b"key"
OPTIONS = ("history_unknown", "persist", "ttl_yields", "spares_expired")


def first_increments():
    issuer = ActorIssuer(1)
    cases = product((0, 1, -(2**63), 2**63 - 1), (0, NOW_MS - 1, NOW_MS + 9), product((False, True), repeat=4))
    return [
        increment(None, issuer, delta, NOW_MS << 16 | 7, expire_ms, NOW_MS, **dict(zip(OPTIONS, flags, strict=True)))
        for delta, expire_ms, flags in cases
    ]


def first_members():
    issuer = ActorIssuer(1)
    calls = {
        "set.add": [[b"", b"a", b"a", *[b"%d" % number for number in range(20)]]],
        "hash.set": [[b"a", 1, b"x", b"b", 0, b"\x05"]],
        "hash.increment": [b"a", 3],
        "list.push_left": [[b"a", b"b"]],
        "sorted_set.add": [[1.5, b"a"]],
        "bitmap.set": [9],
        "hyperloglog.add": [[b"a"]],
    }
    ttls = Terms(), Terms(0), Terms(None, NOW_MS + 9), Terms(NOW_MS + 9, NOW_MS + 9), Terms(NOW_MS, NOW_MS)
    done = [run(None, *call, issuer, NOW_MS << 16 | 7, terms) for call, terms in product(calls.items(), ttls)]
    return [(stored, sent, result) for result, stored, sent in done]


def left_by(engine, record):
    return list(engine.overwrites.merge([KEY, record], 32, lambda _: 0, NOW_MS))


def state_of(engine):
    return engine.peek(0, KEY), timers_of(engine.store.live), list(engine.trees.roots), engine.store.usage()


pytestmark = pytest.mark.parametrize("writes", [first_increments, first_members])


def test_the_record_is_that_of_the_general_path(writes):
    with patch.object(fast_paths, "enabled", False):
        expected = writes()
    assert writes() == expected
    assert all(is_first_write(sent) for _, sent, _ in expected)


def test_a_damaged_record_is_accepted_only_if_it_is_well_formed(writes):
    random = Random(1)
    damaged = [mutated(random, sent) for _, sent, _ in random.choices(writes(), k=10_000)]
    accepted = list(filter(is_first_write, damaged))
    assert 0 < len(accepted) < len(damaged) / 2
    assert all(map(packed.is_well_formed, accepted))
    assert not any(map(is_first_write, (None, "text", [], b"", accepted[0][:9], accepted[0] + b"\0")))


def test_a_replica_stores_what_the_general_merge_would(writes):
    for _, sent, _ in Random(1).sample(writes(), 30):
        short, whole = engine_of(), engine_of()
        is_left = bool(left_by(short, sent))
        assert is_left == (packed.clean(sent, NOW_MS) is not sent)
        if not is_left:
            whole.merge(0, KEY, sent, NOW_MS)
        assert state_of(short) == state_of(whole)


@pytest.mark.parametrize("memory", ["value", "tombstone", "ghost", "trace", "watermark", "marker"])
def test_a_key_with_a_past_needs_the_general_merge(writes, memory):
    engine, later_ms = engine_of(), NOW_MS + 1
    (_, sent, _), *_ = writes()
    if memory == "watermark":
        engine.absence.inherit_watermark(0, later_ms << 16)
    elif memory == "marker":
        engine.invalidation.markers.raise_to(FLUSH, b"", b"", later_ms << 16)
        engine.invalidation.schedule_sweep()
    else:
        engine.put(0, KEY, tombstone(now_ms=later_ms) if memory == "tombstone" else value(now_ms=later_ms))
    if memory == "ghost":
        engine.evictor.evict_one()
    elif memory == "trace":
        engine.absence.evict(0, KEY)
    assert left_by(engine, sent) == [(0, None)]
