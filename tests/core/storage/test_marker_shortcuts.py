"""The shortcuts for records that are younger than their markers never miss an invalidation."""

from collections import Counter
from contextlib import suppress
from random import Random
from unittest.mock import patch

import pytest

from dynacache.common import fast_paths
from dynacache.common.versioning.actors import ActorIssuer
from dynacache.common.versioning.attachments import ANY_TAG, join_tags
from dynacache.common.versioning.layout import KIND_AT, MANY
from dynacache.common.wire.marker_names import ALL_TAGS, FLUSH, PATTERN, TAG
from dynacache.core.datatypes import counter
from dynacache.core.datatypes.collections import Terms, perform
from dynacache.core.datatypes.implementations import IMPLEMENTATIONS
from dynacache.core.datatypes.sorted_views import SortedViews
from dynacache.core.storage import markers as markers_module
from dynacache.core.storage.markers import Markers
from dynacache.core.versioning.records import packed
from dynacache.core.versioning.records.fast_merge import successor
from dynacache.errors import WrongType
from tests.core.datatypes.replicas import BY_NAME
from tests.core.storage.builders import START_MS, engine_of, value

KEY = b"key"
SCOPES = [(FLUSH, b""), (ALL_TAGS, b""), (TAG, b"a"), (TAG, b"b"), (PATTERN, b"k*"), (PATTERN, b"*y"), (PATTERN, b"x*")]


def increment(random, held, issuer, time):
    expire_ms = random.choice([0, 0, (time >> 16) + 40])
    return counter.increment(held, issuer, 1, time, expire_ms, time >> 16, False)[:2]


def change_hash(random, held, issuer, time):
    field = b"f%d" % random.randrange(3)
    several_pages = [part for number in range(100) for part in (b"g%d" % number, 1, b"x" * 100)]
    calls = [("set", [[field, 0, b"\x05"]]), ("increment", [field, 2]), ("remove", [[field]]), ("set", [several_pages])]
    ((name, arguments),) = random.choices(calls, [10, 6, 4, 0.3])
    now_ms = time >> 16
    choices = [Terms(), Terms(now_ms + 40), Terms(tags=(b"a",)), Terms(now_ms + 90, now_ms + 90, 90, (b"b",))]
    (terms,) = random.choices(choices, [8, 1, 1, 1])
    return call_hash(held, issuer, time, name, arguments, terms)


def call_hash(held, issuer, time, name, arguments, terms):
    operation = BY_NAME[f"hash.{name}"]
    done = perform(
        held, KEY, operation.type_code, IMPLEMENTATIONS[operation.number], arguments,
        issuer=issuer, time=time, now_ms=time >> 16, terms=terms, random=Random(1),
        sorted_views=SortedViews.standalone(),
    )  # fmt: skip
    return done.local, done.replica


def overwrite(random, held, issuer, time):
    tags = random.choice([b"", join_tags([b"a"]), join_tags([b"a", b"b"]), join_tags([ANY_TAG])])
    return packed.write(held, issuer, time, 0, packed.TAGGED if tags else 0, tags + b"\x05", time >> 16)


def delete(random, held, issuer, time):
    return packed.delete(held, issuer, time, time >> 16, None, random.random() < 0.5)


def deliveries(random, write):
    """Yield what a replica holds, what it receives, and the times of all writes so far. Some messages are lost."""
    issuers = [ActorIssuer(1), ActorIssuer(2)]
    copies = [None, None]
    times = [START_MS << 16]
    writer = 0
    for _ in range(16):
        time = times[-1] + random.choice([2, 1 << 16, 30 << 16])
        times.append(time)
        writer ^= random.random() < 0.15
        copies = [each and packed.clean(each, time >> 16) for each in copies]
        (change,) = random.choices([write, overwrite, delete], [16, 1, 1])
        with suppress(WrongType):
            stored, sent = change(random, copies[writer], issuers[writer], time)
            copies[writer] = stored or copies[writer]
            if stored is None or random.random() < 0.15:
                continue
            held = copies[1 - writer]
            if held is None or not packed.is_collected(held):
                sent = packed.wire(stored)
            copies[1 - writer] = packed.held(sent if held is None else packed.merge(held, sent))
            if held is not None:
                yield held, sent, times


def takes(engine, record, now_ms):
    return not list(engine.overwrites.merge([KEY, record], 32, lambda _: 0, now_ms))


def raise_some(random, times, *all_markers):
    margin = random.choice([0, 20 << 16])
    for kind, argument in random.sample(SCOPES, random.choice([1, 2])):
        stamp = random.choice(times) + random.choice([-1, 0, 1])
        for markers in all_markers:
            markers.margin = margin
            markers.raise_to(kind, b"", argument, stamp)


@pytest.mark.slow
@pytest.mark.parametrize("write", [increment, change_hash, overwrite])
def test_markers_leave_the_same_of_a_record_that_is_not_decoded(write):
    is_spared = Counter()
    for random in map(Random, range(60)):
        for held, sent, times in deliveries(random, write):
            for record in [each for each in (held, sent) if each[KIND_AT] == MANY] * 6:
                fast, general = Markers(), Markers()
                raise_some(random, times, fast, general)
                with patch.object(fast_paths, "enabled", False):
                    expected = general.without_invalidated(KEY, record)
                left = fast.without_invalidated(KEY, record)
                assert (left, left is record) == (expected, expected is record)
                is_spared[left is record] += 1
    assert min(is_spared[True], is_spared[False]) > 20


@pytest.mark.slow
@pytest.mark.parametrize("write", [increment, change_hash])
def test_a_successor_is_stored_as_the_general_merge_would_before_and_after_the_sweep(write):
    is_taken = Counter()
    for random in map(Random, range(60)):
        for held, sent, times in deliveries(random, write):
            now_ms = times[-1] >> 16
            fast, general = engines = engine_of(1), engine_of(1)
            raise_some(random, times, fast.invalidation.markers, general.invalidation.markers)
            sweeps = random.random() < 0.5
            for engine in engines:
                engine.put(0, KEY, held, is_valid=True)
                engine.invalidation.schedule_sweep()
                if sweeps:
                    engine.invalidation.sweep(now_ms, 1_000)
                    assert engine.invalidation.is_swept
            was_taken = takes(fast, sent, now_ms)
            with patch.object(fast_paths, "enabled", False):
                if not was_taken:  # it has at most removed what is invalidated
                    if fast.peek(0, KEY) != general.peek(0, KEY):
                        general.invalidation.check(0, KEY, general.peek(0, KEY))
                    assert fast.peek(0, KEY) == general.peek(0, KEY)
                    fast.merge(0, KEY, sent, now_ms)
                general.merge(0, KEY, sent, now_ms)
            assert fast.peek(0, KEY) == general.peek(0, KEY)
            is_taken[was_taken] += 1
    assert min(is_taken[True], is_taken[False]) > 50


def test_a_late_successor_with_an_invalidated_member_is_left_to_the_general_merge():
    issuer, time = ActorIssuer(1), START_MS << 16
    held, _ = call_hash(None, issuer, time, "set", [[b"kept", 0, b"\x05"]], Terms())
    held, _ = call_hash(held, issuer, time + 1, "set", [[b"a", 0, b"\x05"]], Terms(tags=(b"a",)))
    _, sent = call_hash(held, issuer, time + 2, "set", [[b"a", 0, b"\x06"]], Terms(tags=(b"a",)))
    engine = engine_of(1)
    engine.put(0, KEY, held)
    engine.invalidation.markers.raise_to(TAG, b"", b"a", time + 3)
    engine.invalidation.schedule_sweep()
    engine.invalidation.sweep(START_MS, 1_000)
    assert engine.invalidation.is_swept
    assert successor(engine.peek(0, KEY), sent) is not None
    assert not takes(engine, sent, START_MS)


def test_an_increment_does_not_bring_in_a_subtotal_that_began_before_a_marker():
    issuer, time = ActorIssuer(1), START_MS << 16
    held, _, _ = counter.increment(None, issuer, 1, time, 0, START_MS, False)
    _, sent, _ = counter.increment(held, issuer, 1, time + (9 << 16), 0, START_MS + 9, False)
    markers = Markers()
    markers.raise_to(FLUSH, b"", b"", time)
    assert markers.without_invalidated(KEY, sent) is None


@pytest.mark.parametrize("write", [increment, change_hash])
def test_older_and_unrelated_markers_need_no_decoding(write):
    markers = Markers()
    markers.raise_to(FLUSH, b"", b"", (START_MS - 1) << 16)
    markers.raise_to(PATTERN, b"", b"x*", (START_MS + 9_000) << 16)
    with patch.object(markers_module, "invalidate", None):
        for held, sent, _ in deliveries(Random(1), write):
            assert markers.without_invalidated(KEY, held) is held
            assert markers.without_invalidated(KEY, sent) is sent


@pytest.mark.parametrize("ticks", [-1, 0, 1])
def test_a_value_is_stored_only_if_it_is_later_than_the_marker(ticks):
    engine = engine_of(1)
    engine.invalidation.markers.raise_to(FLUSH, b"", b"", (START_MS << 16) - ticks)
    engine.invalidation.schedule_sweep()
    engine.insert(0, b"inserted", value())
    engine.put(0, b"replaced", value(now_ms=START_MS + 9))
    engine.replace(0, b"replaced", engine.peek(0, b"replaced"), value())
    list(engine.overwrites.merge([b"merged", packed.wire(value())], 32, None, START_MS))
    assert engine.store.live.count == (3 if ticks > 0 else 0)
