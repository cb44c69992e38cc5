"""Removals are counted by their cause, exactly or from a sample."""

import pytest

from dynacache.common.wire.marker_names import TAG, marker_name
from dynacache.core.observability.removals import COVERED_S, KEYS_LIMIT, Removals


def by_name(removals):
    return {row["name"]: row["removed"] for row in removals.most()}


@pytest.mark.parametrize("batch", [1, 50])
def test_a_large_invalidation_is_estimated_from_few_records(batch):
    examined = []
    removals = Removals(lambda key, record: examined.append(key) or marker_name(TAG, b"", record))
    total = 20 * KEYS_LIMIT
    for start in range(0, total, batch):
        keys = [b"%d" % number for number in range(start, start + batch)]
        removals.add(keys, [b"first" if start < total // 4 else b"second"] * batch)
    assert by_name(removals) == pytest.approx({b"second": 0.75 * total, b"first": 0.25 * total}, rel=0.01)
    assert len(examined) < 4 * KEYS_LIMIT
    assert sum(removals.cause_for(key) is not None for key in examined) == KEYS_LIMIT


def test_old_removals_are_forgotten():
    removals = Removals(lambda key, record: marker_name(TAG, b"", record))
    removals.add([b"a", b"b"], [b"tag", b"tag"])
    for now_s in range(int(COVERED_S)):
        removals.tick(now_s)
    assert by_name(removals) == {b"tag": 2}
    for now_s in range(int(COVERED_S), int(1.2 * COVERED_S)):
        removals.tick(now_s)
    assert by_name(removals) == {}
