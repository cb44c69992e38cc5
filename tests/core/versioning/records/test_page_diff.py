"""Exchanging sketches gives the same result as exchanging whole records."""

from random import Random

import pytest

from dynacache.common.versioning.actors import ActorIssuer
from dynacache.core.versioning.collections.cells import cell_dot, listed
from dynacache.core.versioning.collections.record import decode_collection
from dynacache.core.versioning.collections.write import Edit
from dynacache.core.versioning.records import packed
from dynacache.core.versioning.records.page_diff import answer, gain, is_large, is_sketch, rebuilt, sketch
from tests.core.versioning.builders import collect


def grown(record: bytes, by: ActorIssuer, random: Random, time: int, count: int) -> bytes:
    """Return the record after more writes that add, change and remove members."""
    for _ in range(count):
        member = b"%d" % random.randrange(4_000)
        dots = tuple(map(cell_dot, listed(decode_collection(record).pages.find(member))))
        payload = None if random.random() < 0.3 else b"%d" % random.randrange(99)
        record, _ = collect(record, by, time, [Edit(member, payload, dots)])
    return record


@pytest.mark.parametrize("seed", range(12))
def test_rebuilt_and_gain_reproduce_the_full_record(seed: int) -> None:
    random = Random(seed)
    first, second = ActorIssuer(1), ActorIssuer(2)
    common, _ = collect(None, first, 1, [Edit(b"%d" % number, b"", ()) for number in range(3_000)])
    ours = grown(common, first, random, 2, random.choice((0, 1, 30)))
    theirs = grown(packed.strip_local(common), second, random, 3, random.choice((0, 1, 30, 400)))
    reported = answer(theirs, sketch(ours))
    if reported is True:
        assert packed.same(ours, theirs)
        return
    assert packed.is_well_formed(reported[0])
    back = rebuilt(ours, reported)
    assert packed.same(back, theirs)
    merged = packed.merge(ours, back)
    news = gain(back, merged)
    assert packed.is_well_formed(news)
    assert packed.same(packed.merge(theirs, news), merged)
    later = grown(theirs, second, random, 4, 3)  # a concurrent write, which must survive
    assert packed.same(packed.merge(later, news), packed.merge(later, packed.strip_local(merged)))


def test_a_small_difference_costs_few_bytes() -> None:
    by = ActorIssuer(1)
    record, _ = collect(None, by, 1, [Edit(b"%d" % number, b"", ()) for number in range(20_000)])
    more, _ = collect(record, by, 2, [Edit(b"one more", b"", ())])
    assert is_large(record)
    asked = sketch(record)
    assert is_sketch(asked)
    reported = answer(more, asked)
    assert len(reported[0]) < 6_000
    assert len(gain(record, more)) < 300
    assert len(packed.wire(more)) > 500_000


def test_a_malformed_sketch_is_refused() -> None:
    record, _ = collect(None, ActorIssuer(1), 1, [Edit(b"a", b"", ())])
    with pytest.raises(ValueError, match="expected a list of byte strings"):
        answer(record, b"S123")
