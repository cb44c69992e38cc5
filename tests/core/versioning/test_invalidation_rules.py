"""What an invalidated version leaves, by kind. `records/test_invalidate.py` covers packed records."""

import pytest

from dynacache.common.versioning.kernel import (
    BLIND,
    COLLECTION,
    COUNTER,
    EXPIRED,
    LEGACY,
    MAY_BE_OUTLIVED,
    REGISTER,
    TOMBSTONE,
    State,
    Version,
)
from dynacache.core.versioning.invalidation_rules import ALIVE, DEAD, GUARDED, invalidate, oldest_of

DOT = (1, 1), 1


def state_of(version: Version) -> State:
    return State({DOT[0]: 1}, frozenset(), {DOT: version})


@pytest.mark.parametrize(
    ("kind", "flags", "met", "left"),
    [
        (REGISTER, 0, DEAD, EXPIRED | BLIND),
        (COLLECTION, 0, GUARDED, EXPIRED | BLIND | MAY_BE_OUTLIVED),
        (COLLECTION, MAY_BE_OUTLIVED, DEAD, EXPIRED | MAY_BE_OUTLIVED),
        (COLLECTION, LEGACY, DEAD, EXPIRED),
    ],
)
def test_a_collection_invalidated_by_tag_hides_nothing_by_timestamp(kind: int, flags: int, met: int, left: int) -> None:
    ended = invalidate(state_of(Version(kind, flags, 9 << 16, 0, 1, b"\1")), lambda _: met)
    assert (ended.dots[DOT].kind, ended.dots[DOT].flags) == (TOMBSTONE, left)


def test_a_counter_cell_dates_from_its_first_increment() -> None:
    latest = (9 << 16) + 5
    for began_ms, oldest in ((4, 4 << 16), (9, latest), (10, latest)):
        cell = Version(COUNTER, 0, latest, 0, began_ms, b"\1")
        assert oldest_of(cell) == oldest
        assert (invalidate(state_of(cell), lambda v: DEAD if v.time <= 5 << 16 else ALIVE).dots[DOT] is cell) == (
            began_ms > 4
        )
    assert oldest_of(Version(REGISTER, 0, latest, 0, 4, b"\1")) == latest
