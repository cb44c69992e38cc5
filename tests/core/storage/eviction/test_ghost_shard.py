"""A ghost shard finds its ghosts by fingerprint, and keeps them in order of arrival."""

from hypothesis import given
from hypothesis import strategies as st

from dynacache.core.storage.eviction.ghost_shard import (
    GHOST_CONTRIBUTION_AT,
    GHOST_FINGERPRINT_AT,
    GHOST_TIME_AT,
    Ghost,
    GhostShard,
)
from dynacache.core.storage.merkle.contributions import DELETED

STEPS = st.lists(st.tuples(st.sampled_from(["leave", "leave", "take"]), st.integers(0, 40)), max_size=200)


@given(STEPS)
def test_a_shard_finds_and_removes_its_ghosts(steps: list[tuple[str, int]]) -> None:
    shard = GhostShard()
    model: dict[int, Ghost] = {}
    for step, (kind, name) in enumerate(steps):
        number = name << 50 | name * 0x0101_0101
        if kind == "leave" and number not in model:
            model[number] = (number, step, 16 | name & 1, name)
            shard.leave(*model[number])
        elif kind == "take":
            assert shard.take(number) == model.pop(number, (0, 0, 0, 0))[GHOST_CONTRIBUTION_AT]
        assert shard.find(number) == model.get(number)
        assert shard.count == len(model)
        assert shard.deleted == sum(left[GHOST_CONTRIBUTION_AT] & DELETED for left in model.values())
        assert shard.ghosts() == list(model.values())
    shard.drop(range(0, shard.count, 2))
    assert shard.ghosts() == list(model.values())[1::2]
    assert shard.deleted == sum(left[GHOST_CONTRIBUTION_AT] & DELETED for left in shard.ghosts())


def test_a_fingerprint_is_not_found_across_two_rows() -> None:
    shard = GhostShard()
    shard.leave(7, 1 << 8, 16, 0)
    shard.leave(9, 2, 16, 3)
    for number in (9 << 8, 7 >> 8, 9 << 40):
        assert shard.find(number) is None
        assert shard.take(number) == 0
    assert shard.find(9) == (9, 2, 16, 3)


@given(st.sets(st.integers(0, 30)), st.integers(0, 10))
def test_rows_are_removed_by_position_and_by_age(places: set[int], oldest_count: int) -> None:
    shard = GhostShard()
    ghosts = [(name, 100 + 17 * name % 31, 16 | name & DELETED, 0) for name in range(31)]
    for each in ghosts:
        shard.leave(*each)
    shard.drop(places)
    left = [each for place, each in enumerate(ghosts) if place not in places]
    assert shard.ghosts() == left
    oldest = sorted(left, key=lambda each: each[GHOST_TIME_AT])[:oldest_count]
    if oldest:
        names, marks = [each[GHOST_FINGERPRINT_AT] for each in oldest], [each[GHOST_CONTRIBUTION_AT] for each in oldest]
        assert shard.take_oldest(oldest_count) == (names, marks, [each[GHOST_TIME_AT] for each in oldest])
    assert shard.ghosts() == [each for each in left if each not in oldest]
    assert shard.count == len(shard.ghosts())
    assert shard.deleted == sum(each[GHOST_CONTRIBUTION_AT] & DELETED for each in shard.ghosts())
