"""Only subtotals and their tombstones are named after their actor's latest write."""

import pytest

from dynacache.common.versioning.kernel import BLIND, EXPIRED, LEGACY, TOMBSTONE, State, Version
from dynacache.common.versioning.layout import encode
from sim.recording.states import decode


@pytest.mark.parametrize(
    ("flags", "held", "named"),
    [(EXPIRED, [2], [5]), (EXPIRED, [2, 5], [2, 5]), (EXPIRED | LEGACY, [2], [2]), (EXPIRED | BLIND, [2], [2])],
)
def test_the_tombstone_of_a_collection_or_a_value_keeps_its_dot(flags, held, named) -> None:
    actor = (1 << 16, 1)
    dots = {(actor, n): Version(TOMBSTONE, flags, n << 16, 0, 0, b"") for n in held}
    state = decode(encode(State({actor: 5}, frozenset(), dots), 0))
    assert sorted(n for _, n in state.dots) == named


def test_a_tombstone_that_is_known_to_be_a_collections_keeps_its_dot():
    actor, other = (1 << 16, 1), (2 << 16, 1)
    dots = {dot: Version(TOMBSTONE, EXPIRED, 2 << 16, 0, 0, b"") for dot in ((actor, 2), (other, 1))}
    record = encode(State({actor: 7, other: 1}, frozenset(), dots), 0)
    assert (actor, 7) in decode(record).dots
    assert decode(record, {(actor, 2)}).dots == dots
