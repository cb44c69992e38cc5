"""Faults between two slices of an operation. Its client gets one answer, and no acknowledged write is lost."""

from typing import Any

import pytest

from dynacache.common.wire.messages import CALL, DELETE, DONE, ERROR, INVALIDATE, RESULT, SET
from dynacache.core.runtime.jobs import Task
from dynacache.errors import error_from_code
from dynacache.types import Level
from tests.core.coordinator.transaction.collection_requests import KEY, NUMBERS, call
from tests.fake_cluster import FakeCluster

COUNT = 120
REMOVALS: dict[str, tuple[list[Any], int, range]] = {
    "sorted_set.remove_range": ([10, 90], 80, range(10, 90)),
    "sorted_set.remove_by_score": ([10, 89, 0], 80, range(10, 90)),
    "list.trim": ([60, None], 60, range(60)),
    "list.remove": ([b"x", 0], 80, range(10, 90)),
}
"""Arguments, what is returned, and which members go."""

ENDED: dict[str, list[list[Any]]] = {
    "deleted": [[DELETE, KEY]],
    "a plain value": [[SET, KEY, 0, b"\x01"]],
    "of another type": [[DELETE, KEY], [CALL, KEY, NUMBERS["set.add"], [[b"a"]]]],
    "invalidated": [[INVALIDATE, 116, b"", b"t"]],
}


@pytest.fixture(autouse=True)
def _small_slices(monkeypatch: pytest.MonkeyPatch) -> None:
    for name in (
        "core.datatypes.lists.TURN",
        "core.datatypes.removals.SCATTERED",
        "core.datatypes.removals.LOOKED_AT",
    ):
        monkeypatch.setattr(f"dynacache.{name}", 8)
    monkeypatch.setattr("dynacache.core.versioning.collections.pages.PAGE_MEMBERS", 4)


def begun(operation: str, size: int = 3, through: int = 0, ttl_ms: int = 0) -> tuple[FakeCluster, str, int]:
    """Return a cluster with a half-finished operation, the node that received it and the request id."""
    cluster = FakeCluster(size, repair=False, pinned=True)
    owners = cluster.owners(KEY)
    node = [*owners, *sorted(set(cluster.nodes) - set(owners))][through]
    if operation.startswith("list"):
        values = [
            b"x" if 10 <= number < 90 and operation == "list.remove" else b"%d" % number for number in range(COUNT)
        ]
        filling = [CALL, KEY, NUMBERS["list.push_right"], [values]]
    else:
        entries = [part for number in range(COUNT) for part in (number, b"%d" % number)]
        filling = [CALL, KEY, NUMBERS["sorted_set.add"], [entries, 0]]
    assert cluster.ask(owners[0], [*filling, Level.ALL, 0, ttl_ms, [b"t"]], 0.01)[0] == RESULT
    assert cluster.ask(node, [CALL, KEY, NUMBERS[operation], REMOVALS[operation][0]], 0.01) is None
    return cluster, node, cluster.next_rid - 1


def shown(cluster: FakeCluster, operation: str) -> list[list[bytes]]:
    """Return what each node shows of the collection."""
    if operation.startswith("list"):
        return [call(cluster, name, "list.range", 0, None) for name in cluster.nodes]
    return [call(cluster, name, "sorted_set.range", 0, None, False)[::2] for name in cluster.nodes]


@pytest.mark.parametrize("event", ENDED)
@pytest.mark.parametrize("operation", REMOVALS)
def test_the_collection_is_removed(operation: str, event: str) -> None:
    cluster, node, rid = begun(operation)
    other = cluster.owners(KEY)[1]
    for request in ENDED[event]:
        assert cluster.ask(other, list(request), 0.005)
    cluster.run(2.0)
    (reply,) = cluster.replies[rid]
    assert reply[0] == RESULT or not error_from_code(reply.code, "").definite
    assert not cluster.nodes[node].updater.context.acknowledgements.awaited
    assert cluster.ask(other, [DELETE, KEY, Level.ALL])[0] == DONE
    assert shown(cluster, operation) == [[]] * 3, "the rest of the operation has brought something back"


@pytest.mark.parametrize("operation", REMOVALS)
def test_the_collection_has_expired(operation: str) -> None:
    cluster, _, rid = begun(operation, ttl_ms=25)
    cluster.run(2.0)
    assert len(cluster.replies[rid]) == 1
    assert shown(cluster, operation) == [[]] * 3


@pytest.mark.slow
@pytest.mark.parametrize("event", ["evicted", "cut"])
@pytest.mark.parametrize("through", [0, 3], ids=["owner", "forwarded"])
@pytest.mark.parametrize("operation", REMOVALS)
def test_a_replica_or_a_link_is_lost(operation: str, through: int, event: str) -> None:
    cluster, _, rid = begun(operation, 5, through)
    first, second, *_ = cluster.owners(KEY)
    if event == "cut":
        cluster.cut_link(first, second)
    else:
        cluster.nodes[first].engine.store.remove(cluster.partition(KEY), KEY)
    cluster.run(2.0)
    cluster.heal()
    cluster.run(2.0)
    _, returned, gone = REMOVALS[operation]
    assert [reply[2] for reply in cluster.replies[rid]] == [returned]
    assert shown(cluster, operation) == [[b"%d" % number for number in range(COUNT) if number not in gone]] * 5


def runs_slices(node):
    """Return whether a node waits for the acknowledgement of a slice, or pauses before the next one."""
    is_paused = any(isinstance(each, Task) for each in node.in_flight.pending.values())
    return is_paused or bool(node.updater.context.acknowledgements.awaited)


def test_the_forwarding_link_is_lost() -> None:
    cluster, node, rid = begun("sorted_set.remove_range", 5, 3)
    (serving,) = [name for name, each in cluster.nodes.items() if runs_slices(each)]
    cluster.cut_link(node, serving)
    cluster.run(2.0)
    ((kind, _, code, _),) = cluster.replies[rid]
    assert kind == ERROR
    assert not error_from_code(code, "").definite
    cluster.heal()
    cluster.run(2.0)
    assert [len(each) for each in shown(cluster, "sorted_set.remove_range")] == [COUNT - 80] * 5
    assert not runs_slices(cluster.nodes[serving])
