"""Of two owners that delete one value at once, at most one answers true."""

from itertools import pairwise
from random import Random

import pytest

from dynacache.common.wire.messages import DELETE, GET, INCREMENT, MISS, SET
from dynacache.common.wire.requests import RID_AT, build
from dynacache.types import Level
from tests.core.node.direct.rig import DirectCluster, key_of
from tests.fake_cluster import FakeCluster


def cluster_with_token(size=3, write=(SET, 1, b"valid")):
    """Return a cluster, a key, and its owners. Each coordinates its clients' requests, as after a client's timeout."""
    cluster = DirectCluster(size, repair=False)
    cluster.run(1.0003)
    key = key_of(cluster)
    cluster.ask("n1", [write[0], key, *write[1:]])
    return cluster, key, cluster.owners(key)


def start_delete(cluster, name, key, operation_id, level=Level.QUORUM):
    """Return a function that returns the result."""
    message = build(DELETE, key=key, level=level, operation_id=operation_id)
    del message[RID_AT]
    rid = cluster.next_rid
    cluster.ask(name, message, 0.0)
    return lambda: cluster.replies[rid][0].applied


def race(cluster, key, attempts, level=Level.QUORUM, gap_s=0.0003):
    """Return the results of deletes that begin before any has reached another owner."""
    results = []
    for name, operation_id in attempts:
        results.append(start_delete(cluster, name, key, operation_id, level))
        cluster.run(gap_s)
    cluster.run(0.8)
    assert cluster.ask("n1", [GET, key])[0] == MISS
    return [result() for result in results]


@pytest.mark.parametrize("write", [(SET, 1, b"valid"), (INCREMENT, 1)])
@pytest.mark.parametrize("places", [(0, 1), (1, 0), (1, 2)])
def test_the_delete_that_reaches_the_third_owner_first_wins(places, write):
    cluster, key, owners = cluster_with_token(write=write)
    attempts = [(owners[place], b"caller %d" % place) for place in places]
    assert race(cluster, key, attempts) == [True, False]


@pytest.mark.parametrize("level", [Level.STRICT_QUORUM, Level.ALL])
def test_a_strict_delete_has_one_winner_too(level):
    cluster, key, (first, second, _) = cluster_with_token()
    assert race(cluster, key, [(first, b"one"), (second, b"other")], level) == [True, False]


def test_nobody_wins_if_the_deciding_owner_is_away():
    cluster, key, (first, second, third) = cluster_with_token()
    cluster.kill(third)
    assert race(cluster, key, [(first, b"one"), (second, b"other")]) == [False, False]


@pytest.mark.parametrize("size", [2, 3])
def test_a_repeated_delete_is_no_rival_of_its_first_attempt(size):
    cluster, key, (first, second, *_) = cluster_with_token(size)
    _, repeated = race(cluster, key, [(first, b"same"), (second, b"same")])
    assert repeated is True


def test_a_retry_at_the_same_owner_keeps_the_result():
    cluster, key, (first, second, _) = cluster_with_token()
    assert race(cluster, key, [(first, b"one"), (first, b"one")]) == [True, True]
    assert race(cluster, key, [(first, b"one"), (second, b"other")]) == [True, False]


@pytest.mark.parametrize("has_been_answered", [True, False])
def test_the_loser_does_not_win_by_a_retry(has_been_answered):
    cluster, key, (first, second, _) = cluster_with_token()
    attempts = [(second, b"winner"), (first, b"loser"), (first, b"loser")]
    if has_been_answered:
        results = race(cluster, key, attempts[:2]) + race(cluster, key, attempts[2:])
    else:
        results = race(cluster, key, attempts)
    assert results == [True, False, False]


def test_a_later_delete_of_the_same_coordinator_is_no_rival():
    cluster = FakeCluster(3)
    cluster.run(3)
    draws = Random(1)
    for number in range(40):
        key = b"k%d" % number
        kinds = [draws.choice((SET, DELETE, DELETE)) for _ in range(6)]
        timeouts_ms = [draws.choice((900, 2_000)) for _ in kinds]  # writes with different timeouts travel apart
        pipeline = [
            [SET, key, 1, b"v", 0, 900] if kind == SET else [DELETE, key, 0, timeout_ms]
            for kind, timeout_ms in zip(kinds, timeouts_ms, strict=True)
        ]
        replies = cluster.ask_many(cluster.owners(key)[0], pipeline, 0.06)
        expected = [kind == SET or before == SET for before, kind in pairwise([DELETE, *kinds])]
        assert [reply.applied for reply in replies] == expected
