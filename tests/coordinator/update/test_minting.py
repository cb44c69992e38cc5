"""Judging and minting store nothing: only what is kept afterwards is there."""

from typing import Any

from dynacache.coordinator.dispatch.requests import parse
from dynacache.coordinator.update.conditional import prepare
from dynacache.types import WriteCondition
from dynacache.versioning import packed
from dynacache.wire.messages import DELETE, INCREMENT, NUMBER, SET, TOUCH
from tests.fake_cluster import FakeCluster

RAW = 1


def asked(cluster: FakeCluster, *message: Any) -> tuple[Any, Any, Any]:
    """Return the minter of a node, and a request that it has looked at with the route of its key."""
    node = cluster.nodes["n1"]
    minter = node.gate.conditional.minter
    prepared = prepare(node.shared, parse([message[0], 1, *message[1:]], 2, 500, 60_000))
    route = node.shared.routes.route(prepared.partition)
    minter.look(prepared, route, None)
    return minter, prepared, route


def test_what_is_minted_is_stored_by_who_asked() -> None:
    cluster = FakeCluster(1)
    cluster.ask("n1", [SET, b"k", RAW, b"old"])
    before = cluster.record("n1", b"k")
    for message in ([SET, b"k", RAW, b"new"], [DELETE, b"k"], [TOUCH, b"k", 900], [SET, b"fresh", RAW, b"new"]):
        minter, prepared, route = asked(cluster, *message)
        assert minter.holds(prepared)
        minted = minter.mint(prepared, route)
        assert packed.is_well_formed(minted.replica)
        assert minted.local != before
    assert cluster.record("n1", b"k") is before
    assert cluster.record("n1", b"fresh") is None


def test_a_dot_that_was_never_stored_is_used_again() -> None:
    cluster = FakeCluster(1)
    cluster.ask("n1", [SET, b"k", RAW, b"old"])
    minted = []
    for _ in range(2):
        minter, prepared, route = asked(cluster, SET, b"k", RAW, b"new")
        minted.append(packed.live_dot(minter.mint(prepared, route).replica))
    assert minted[0] == minted[1]


def test_conditions_are_judged_by_what_is_there() -> None:
    cluster = FakeCluster(1)
    cluster.ask("n1", [SET, b"k", RAW, b"old"])

    def holds(key: bytes, condition: int) -> bool:
        minter, prepared, _ = asked(cluster, SET, key, RAW, b"", 0, 0, 0, 0, int(condition))
        found: bool = minter.holds(prepared)
        return found

    assert [holds(key, WriteCondition.IF_ABSENT) for key in (b"k", b"none")] == [False, True]
    assert [holds(key, WriteCondition.IF_PRESENT) for key in (b"k", b"none")] == [True, False]
    minter, prepared, route = asked(cluster, TOUCH, b"none", 900)
    assert not minter.holds(prepared)
    minter, prepared, route = asked(cluster, INCREMENT, b"none", 3)
    assert minter.mint(prepared, route).reply == (NUMBER, 1, 3)
