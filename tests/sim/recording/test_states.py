"""Only counter cells and their tombstones are named after their actor's latest write."""

import pytest

from dynacache.versioning.kernel import BLIND, EXPIRED, TOMBSTONE, YIELDING, State, Version
from dynacache.versioning.layout import encode
from sim.recording.states import decode


@pytest.mark.parametrize(("flags", "number"), [(EXPIRED, 4), (EXPIRED | YIELDING, 2), (EXPIRED | BLIND, 2)])
def test_the_tombstone_of_a_collection_or_a_value_keeps_its_dot(flags: int, number: int) -> None:
    actor = (1 << 16, 1)
    dots = {(actor, n): Version(TOMBSTONE, flags, n << 16, 0, 0, b"") for n in (2, 5)}
    state = decode(encode(State({actor: 5}, frozenset(), dots), 0))
    assert sorted(state.dots) == [(actor, number), (actor, 5)]
