"""What is written just before an invalidation and just after it."""

from random import Random
from typing import Any

import pytest

from dynacache.errors import JustInvalidated
from dynacache.types import Level, WriteCondition
from dynacache.wire.messages import (
    BATCH,
    BATCHED,
    CALL,
    DONE,
    ERROR,
    FLAG_METADATA,
    FLAG_PREVIOUS,
    GET,
    INCREMENT,
    NUMBER,
    RESULT,
    SET,
)
from tests.coordinator.test_ended_versions import ENDS, RAW, get, put
from tests.coordinator.update.test_collection_calls import NUMBERS
from tests.fake_cluster import FakeCluster


@pytest.mark.parametrize("seed", range(12))
def test_what_is_written_before_is_over_and_what_follows_stays_whatever_the_clocks(seed: int) -> None:
    random, names = Random(seed), ("n1", "n2", "n3")
    cluster = FakeCluster(3)
    cluster.wall_offset_ms = {name: random.choice([0, 90, 240, 480]) for name in names}
    cluster.run(0.2)
    for _ in range(12):
        before, author, after = random.choices(names, k=3)
        end = ENDS[random.choice(["tag", "pattern", "flush"])]
        assert put(cluster, before, b"before", b"t", level=Level.ONE)[0] == DONE
        missed = cluster.ask(before, [GET, b"none", Level.QUORUM, 0, FLAG_METADATA], 0.01)
        assert cluster.ask(author, list(end), 0.01)[0] == DONE
        assert get(cluster, before) is None
        late = [SET, b"none", RAW, b"stale", 0, 0, 0, 0, 0, None, None, [b"t"], missed[3]["f"]]
        if end is not ENDS["pattern"]:
            assert cluster.ask(after, late, 0.01)[2] is False
        assert put(cluster, after, b"after", b"t")[0] == DONE
        assert get(cluster, author) == b"after"
        cluster.run(random.choice([0.0, 0.05, 0.3]))


def test_after_a_flush_one_caller_gets_the_lock_and_no_count_is_lost() -> None:
    cluster = FakeCluster(3)
    assert cluster.ask("n1", list(ENDS["flush"]), 0.01)[0] == DONE
    assert [put(cluster, "n1", b"", condition=WriteCondition.IF_ABSENT)[2] for _ in range(2)] == [True, False]
    assert [cluster.ask("n2", [INCREMENT, b"c", 1])[2] for _ in range(2)] == [1, 2]
    missed = cluster.ask("n3", [GET, b"loaded", Level.QUORUM, 0, FLAG_METADATA])
    fill = [SET, b"loaded", RAW, b"fresh", 0, 0, 0, 0, 0, None, None, None, missed[3]["f"]]
    assert cluster.ask("n1", fill)[2] is True


@pytest.mark.parametrize("was_ahead_ms", [0, 300])
def test_counts_that_begin_in_the_millisecond_of_a_flush_go_on(was_ahead_ms: int) -> None:
    cluster = FakeCluster(1)
    cluster.wall_offset_ms["n1"] = was_ahead_ms
    cluster.run(0.2)
    cluster.wall_offset_ms["n1"] = 0  # hybrid time stands until the wall clock has caught up
    for number in range(20):
        assert cluster.ask("n1", list(ENDS["flush"]), 0.0)[0] == DONE
        assert [cluster.ask("n1", [INCREMENT, b"c%d" % number, 1], 0.0007)[2] for _ in range(4)] == [1, 2, 3, 4]


@pytest.mark.parametrize("silent", [False, True])
def test_while_a_member_does_not_answer_nobody_is_told_what_is_over_already(silent: bool) -> None:
    """It may have written anything that clocks allow, so the invalidation reaches ahead."""
    cluster = FakeCluster(3, pinned=True)
    if silent:
        cluster.paused.add("n3")
    else:
        cluster.kill("n3")
    assert cluster.ask("n1", list(ENDS["flush"]))[0] == DONE
    told: list[list[Any]] = [
        [SET, b"k", RAW, b"", 0, 0, 0, 0, int(WriteCondition.IF_ABSENT)],
        [SET, b"k", RAW, b"", 0, 0, 0, FLAG_PREVIOUS],
        [INCREMENT, b"c", 1],
        [CALL, b"s", NUMBERS["set.add"], [[b"a"]]],
        [BATCH, [[INCREMENT, b"d", 1]]],
    ]
    for message in told:
        assert cluster.ask("n1", list(message), 0.01)[::2] == [ERROR, JustInvalidated.code]
    assert put(cluster, "n1", b"v", level=Level.QUORUM)[0] == DONE, "a plain write is a miss"
    assert get(cluster, "n1") is None
    cluster.run(0.6)
    assert {cluster.ask("n1", list(message), 0.1)[0] for message in told} <= {DONE, NUMBER, RESULT, BATCHED}
