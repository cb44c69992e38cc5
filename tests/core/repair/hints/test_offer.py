"""An offered hint succeeds when a quorum of every owner set has stored it."""

from dynacache.common.datatypes.operations import OPERATIONS
from dynacache.common.wire.messages import CALL, DONE, WRITE
from dynacache.core.repair.hints.offer import Offer, OfferedHint, Result
from dynacache.core.repair.hints.store import Hint
from dynacache.core.versioning.records import packed
from dynacache.types import Level
from tests.fake_cluster import FakeCluster
from tests.messages import set_message


class _Told:
    """Records the result of each hint."""

    def __init__(self) -> None:
        self.reached: dict[bytes, bool] = {}

    def offered(self, hint: OfferedHint, result: Result) -> None:
        assert hint.key not in self.reached, "told once"
        self.reached[hint.key] = result is Result.QUORUM


def _offer(cluster: FakeCluster, name: str, count: int = 3, level: int = Level.ALL) -> _Told:
    """Let a node offer hints for ``count`` keys of one route."""
    told, hints = _Told(), []
    node = cluster.nodes[name]
    for number in range(count):
        key = b"key %d" % number
        assert cluster.ask("n1", set_message(key, b"value", level=level, timeout_ms=100))[0] == DONE
        record = packed.strip_local(cluster.record("n1", key) or b"")
        for each in cluster.nodes.values():
            each.engine.store.remove(cluster.partition(key), key)
        hint = Hint(b"", cluster.partition(key), node.turn.now_ms, True, False, False, 0, record)
        hints.append(OfferedHint("n9", key, hint, record))
    cluster._turn(name, [], [])
    Offer(
        node.turn,
        node.cluster,
        node.local,
        node.in_flight,
        node.cluster.routes.route(hints[0].hint.partition),
        hints,
        told,
    ).start()
    cluster.perform(name, node.turn.effects)
    return told


def test_hints_reach_all_owners_in_one_message_each() -> None:
    cluster = FakeCluster(3, repair=False)
    cluster.seen.clear()
    told = _offer(cluster, "n1")
    cluster.run(0.1)
    assert told.reached == {b"key 0": True, b"key 1": True, b"key 2": True}
    assert cluster.holders(b"key 0") == ["n1", "n2", "n3"]
    assert len([1 for *_, content in cluster.seen if content[0] == WRITE]) == 3 * 2 + 2


def test_an_isolated_node_reaches_no_quorum() -> None:
    cluster = FakeCluster(3, repair=False)
    told = _offer(cluster, "n1", 1)
    cluster.cut_link("n1", "n2")
    cluster.cut_link("n1", "n3")
    cluster.run(0.1)
    assert told.reached == {b"key 0": False}


def test_a_stale_replica_does_not_count() -> None:
    cluster = FakeCluster(3, repair=False)
    for name in ("n2", "n3"):
        cluster.nodes[name].engine.stale.update(range(1024))
    told = _offer(cluster, "n1", 2, Level.ONE)
    cluster.run(0.1)
    assert told.reached == {b"key 0": False, b"key 1": False}
    assert cluster.holders(b"key 0") == ["n1", "n2", "n3"], "but it is taken"


def test_an_owner_without_room_is_left_out_by_position() -> None:
    cluster = FakeCluster(3, repair=False)
    told = _offer(cluster, "n1", 2)
    for name in ("n2", "n3"):
        cluster.nodes[name].engine.store.set_limit(1)
    cluster.run(0.1)
    assert told.reached == {b"key 0": False, b"key 1": False}


def test_a_delta_is_dropped_when_each_owner_has_applied_it_or_lacks_the_collection() -> None:
    cluster = FakeCluster(3, repair=False)
    add = next(number for number, operation in OPERATIONS.items() if operation.name == "set.add")
    for member in (b"a", b"b"):
        cluster.seen.clear()
        cluster.ask("n1", [CALL, b"key", add, [[member]], Level.ALL, 100, 0])
    change = next(content.payload[1] for *_, content in cluster.seen if content[0] == WRITE)
    assert packed.is_partial(change)
    node, partition = cluster.nodes["n1"], cluster.partition(b"key")
    for name in ("n1", "n2"):
        cluster.nodes[name].engine.store.remove(partition, b"key")
    assert node.hints.add("n2", partition, b"key", change, node.turn.now_ms, counted=False)
    cluster.run(20.0)
    assert not node.hints.targets()
