"""A node that has missed a change of a collection, and has no member left, does not take the key for a free one."""

from typing import Any

import pytest

from dynacache.errors import NotEnoughReplicas, WrongType
from dynacache.types import Level
from dynacache.versioning.collected import Collection, opened
from dynacache.wire.epoch_names import TAG
from dynacache.wire.messages import CALL, DELETE, DONE, INCREMENT, NUMBER
from tests.coordination.test_calls import KEY, NUMBERS, members
from tests.coordination.test_invalidate import invalidate
from tests.fake_cluster import FakeCluster

TTL_MS = 30_000


@pytest.fixture(params=["n1", "n3"], ids=["a gap shows it", "nothing shows it"])
def cluster(request: pytest.FixtureRequest) -> FakeCluster:
    """A set with the tag ``t``, of which n2 has the first and the last member, and has missed the one between."""
    cluster = FakeCluster(3)
    assert change(cluster, "n1", "set.add", [b"first"], Level.ALL, 500, TTL_MS, [b"t"]) == 1
    cluster.cut.add(frozenset(("n1", "n2")))
    assert change(cluster, "n1", "set.add", [b"missed"]) == 1
    cluster.cut.clear()
    assert change(cluster, request.param, "set.add", [b"last"]) == 1
    assert bool(held(cluster).state.cloud) == (request.param == "n1")
    return cluster


def change(cluster: FakeCluster, name: str, operation: str, named: list[bytes], *fields: Any) -> Any:
    """Return the result of an operation; no time passes for hints or repair, unless it waits for others in vain."""
    return cluster.ask(name, [CALL, KEY, NUMBERS[operation], [named], *fields], 0.6 if Level.ONE in fields else 0.02)[2]


def held(cluster: FakeCluster) -> Collection:
    return opened(cluster.record("n2", KEY) or b"")


def empty_alone(cluster: FakeCluster) -> None:
    """Cut n2 off, and let it remove what it knows."""
    cluster.cut_link("n2", "n1")
    cluster.cut_link("n2", "n3")
    assert change(cluster, "n2", "set.remove", [b"first", b"last"], Level.ONE, 500) == 2


def healed(cluster: FakeCluster) -> set[bytes]:
    cluster.heal()
    cluster.run(20.0)
    return members(cluster, "n1", level=Level.ALL)


def test_it_asks_before_it_takes_the_last_member(cluster: FakeCluster) -> None:
    assert change(cluster, "n2", "set.remove", [b"first", b"last"]) == 2
    assert held(cluster).pages.count == 1


def test_it_asks_before_it_writes_where_others_took_its_last_member(cluster: FakeCluster) -> None:
    assert change(cluster, "n3", "set.remove", [b"first", b"last"]) == 2
    assert held(cluster).pages.count == 0
    assert cluster.ask("n2", [INCREMENT, KEY, 1], 0.02)[2] == WrongType.code
    assert held(cluster).pages.count == 1


@pytest.mark.parametrize("end", ["tag", "life"])
def test_what_it_has_missed_keeps_its_tags_and_its_life(cluster: FakeCluster, end: str) -> None:
    empty_alone(cluster)
    assert change(cluster, "n2", "set.add", [b"new"], Level.ONE, 500) == 1
    assert healed(cluster) == {b"missed", b"new"}
    if end == "tag":
        assert invalidate(cluster, "n1", TAG, b"t", Level.ALL)[0] == DONE
    else:
        cluster.run(TTL_MS / 1000)
    assert members(cluster, "n1", level=Level.ALL) == set()


def test_it_gives_the_key_no_other_type(cluster: FakeCluster) -> None:
    empty_alone(cluster)
    assert change(cluster, "n2", "list.push_right", [b"a"], Level.ONE, 500) == WrongType.code
    assert cluster.ask("n2", [INCREMENT, KEY, 1, Level.ONE, 500], 0.6)[2] == NotEnoughReplicas.code
    assert healed(cluster) == {b"missed"}


def test_a_delete_frees_the_key(cluster: FakeCluster) -> None:
    empty_alone(cluster)
    assert cluster.ask("n2", [DELETE, KEY, Level.ONE])[0] == DONE
    assert cluster.ask("n2", [INCREMENT, KEY, 1, Level.ONE])[::2] == [NUMBER, 1]


def test_a_quorum_that_has_no_member_frees_the_key(cluster: FakeCluster) -> None:
    empty_alone(cluster)
    assert change(cluster, "n1", "set.remove", [b"missed"]) == 1
    assert healed(cluster) == set()
    assert change(cluster, "n2", "list.push_right", [b"a"]) == 1
