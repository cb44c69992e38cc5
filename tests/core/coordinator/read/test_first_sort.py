"""The first rank of a large sorted set waits for its view as long as its caller does."""

import pytest

from dynacache.common.wire.messages import CALL, ERROR, RESULT
from dynacache.core.datatypes.members import NotYet
from dynacache.core.datatypes.sorted_views import SortedViews
from dynacache.errors import error_from_code
from dynacache.types import Level
from tests.core.coordinator.transaction.collection_requests import KEY, NUMBERS, call
from tests.fake_cluster import FakeCluster

SORTING_S = 2.5
"""Longer than the default timeout of a read."""


@pytest.fixture
def cluster(monkeypatch):
    cluster = FakeCluster(4, repair=False)
    call(cluster, "n1", "sorted_set.add", [part for at in range(200) for part in (at, b"%d" % at)], level=Level.ALL)
    turn = cluster.nodes[cluster.owners(KEY)[0]].turn
    sorted_s = turn.now_s + SORTING_S
    view_of = SortedViews.of

    def slowly(*arguments):
        if turn.now_s < sorted_s:
            raise NotYet
        return view_of(*arguments)

    monkeypatch.setattr(SortedViews, "of", slowly)
    return cluster


def rank(cluster, is_forwarded, timeout_ms):
    owners = cluster.owners(KEY)
    (other,) = cluster.nodes.keys() - owners
    request = [CALL, KEY, NUMBERS["sorted_set.rank"], [b"7"], Level.ONE, timeout_ms]
    return cluster.ask(other if is_forwarded else owners[0], request, SORTING_S + 0.5)


@pytest.mark.parametrize("is_forwarded", [False, True])
@pytest.mark.parametrize("timeout_ms", [0, 3_000])
def test_it_waits_beyond_the_default_timeout(cluster, is_forwarded, timeout_ms):
    reply = rank(cluster, is_forwarded, timeout_ms)
    assert (reply[0], reply[2]) == (RESULT, [7, 7.0])


@pytest.mark.parametrize("is_forwarded", [False, True])
def test_after_its_timeout_it_is_refused_and_not_uncertain(cluster, is_forwarded):
    reply = rank(cluster, is_forwarded, 500)
    assert reply[0] == ERROR
    assert error_from_code(reply.code, "").definite
    assert "sorting" in reply.text
