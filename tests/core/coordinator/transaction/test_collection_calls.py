"""Operations on collections in whole nodes."""

from typing import Any

import msgpack
import pytest

from dynacache.common.namespaces.names import qualify
from dynacache.common.wire.messages import (
    BATCH,
    CALL,
    COMMAND,
    DELETE,
    DONE,
    ERROR,
    FLAG_METADATA,
    FLAG_NO_PAYLOAD,
    GET,
    INCREMENT,
    INVALIDATE,
    MISS,
    READ,
    REPORTED,
    RESULT,
    SET,
    TOUCH,
    VALUE,
    WRITE,
)
from dynacache.common.wire.metadata import META_COLLECTION
from dynacache.config import Config, CoordinationConfig
from dynacache.core.versioning.collections.record import member_count
from dynacache.core.versioning.records import packed
from dynacache.errors import InvalidRequest, WrongType
from dynacache.types import Level
from tests.core.coordinator.transaction.collection_requests import KEY, NUMBERS, call, members
from tests.fake_cluster import FakeCluster


@pytest.mark.parametrize("level", [Level.ONE, Level.QUORUM, Level.ALL])
def test_what_one_node_adds_every_node_reads(level: Level) -> None:
    cluster = FakeCluster(5)
    assert call(cluster, "n1", "set.add", [b"a", b"b"], level=Level.ALL) == 2
    assert call(cluster, "n2", "set.add", [b"b", b"c"], level=Level.ALL) == 1
    for name in cluster.nodes:
        assert members(cluster, name, level=level) == {b"a", b"b", b"c"}
        assert call(cluster, name, "set.size", level=level) == 3
    assert call(cluster, "n3", "set.remove", [b"a", b"x"], level=Level.ALL) == 1
    assert members(cluster, "n4", level=level) == {b"b", b"c"}


def test_only_the_delta_is_replicated() -> None:
    cluster = FakeCluster(3)
    call(cluster, "n1", "set.add", [b"member %d" % number for number in range(2_000)])
    cluster.seen.clear()
    call(cluster, "n1", "set.add", [b"one more"])
    writes = [message for _, _, _, message in cluster.seen if message[0] == WRITE]
    assert writes
    assert max(len(write.payload[1]) for write in writes) < 300
    assert call(cluster, "n3", "set.size", level=Level.ALL) == 2_001


def test_a_replica_that_evicted_the_collection_is_sent_the_whole() -> None:
    cluster = FakeCluster(3, repair=False)
    call(cluster, "n1", "set.add", [b"a", b"b"], level=Level.ALL)
    partition = cluster.partition(KEY)
    cluster.nodes["n2"].engine.store.remove(partition, KEY)
    assert call(cluster, "n1", "set.add", [b"c"], level=Level.ALL) == 1
    assert packed.same(cluster.record("n1", KEY), cluster.record("n2", KEY))
    cluster.nodes["n1"].engine.store.remove(partition, KEY)
    assert call(cluster, "n1", "set.add", [b"d"], level=Level.ALL) == 1
    for name in cluster.nodes:
        assert members(cluster, name, level=Level.ONE) == {b"a", b"b", b"c", b"d"}


def test_a_stale_replica_is_read_when_no_other_has_the_collection() -> None:
    """Stored as a delta, it would be hidden from readers without the rest of the collection."""
    cluster = FakeCluster(3, repair=False)
    call(cluster, "n1", "set.add", [b"old"], level=Level.ALL)
    cluster.run(2.0)
    young_ms = cluster.nodes["n1"].turn.now_ms
    call(cluster, "n1", "set.add", [b"young"], level=Level.ALL)
    partition = cluster.partition(KEY)
    cluster.nodes["n1"].engine.replica.discard_older(partition, young_ms)
    for name in ("n2", "n3"):
        cluster.nodes[name].engine.store.remove(partition, KEY)
    for name in cluster.nodes:
        assert members(cluster, name, level=Level.ALL) == {b"young"}


def test_both_sides_of_a_network_partition_keep_their_additions() -> None:
    cluster = FakeCluster(3)
    call(cluster, "n1", "set.add", [b"old", b"gone"], level=Level.ALL)
    for other in ("n1", "n2"):
        cluster.cut_link(other, "n3")
    assert call(cluster, "n1", "set.add", [b"left"], level=Level.ONE) == 1
    assert call(cluster, "n1", "set.remove", [b"gone"], level=Level.ONE) == 1
    assert call(cluster, "n3", "set.add", [b"right"], level=Level.ONE) == 1
    cluster.heal()
    cluster.run(30.0)
    for name in cluster.nodes:
        assert members(cluster, name, level=Level.ONE) == {b"old", b"left", b"right"}


@pytest.mark.parametrize("is_batch", [False, True])
def test_removing_the_last_known_member_leaves_missed_ones(is_batch: bool) -> None:
    cluster = FakeCluster(3, pinned=True)
    call(cluster, "n1", "set.add", [b"a"], level=Level.ALL)
    cluster.cut_link("n1", "n2")
    assert call(cluster, "n2", "set.add", [b"missed"]) == 1
    cluster.heal()
    cluster.run(0.05)
    assert call(cluster, "n1", "set.add", [b"b"], level=Level.ONE) == 1
    assert call(cluster, "n2", "set.remove", [b"a"], level=Level.ALL) == 1
    assert member_count(cluster.record("n1", KEY)) == 1, "the hint has not come yet"
    removal = [CALL, KEY, NUMBERS["set.remove"], [[b"b"]]]
    reply = cluster.ask("n1", [BATCH, [removal]] if is_batch else removal)
    assert reply[2:] == ([None, [[RESULT, 1]]] if is_batch else [1])
    cluster.run(30.0)
    for name in cluster.nodes:
        assert members(cluster, name) == {b"missed"}


def test_an_isolated_node_may_remove_the_last_member_at_level_one() -> None:
    cluster = FakeCluster(3)
    call(cluster, "n2", "set.add", [b"a"], level=Level.ALL)
    cut_off(cluster, "n1")
    cluster.run(3.0)
    assert call(cluster, "n1", "set.remove", [b"a"])[:1] == [ERROR]
    assert call(cluster, "n1", "set.remove", [b"a"], level=Level.ONE) == 1


def test_a_sole_writer_empties_a_collection_without_a_read() -> None:
    cluster = FakeCluster(3)
    call(cluster, "n1", "list.push_right", [b"a"], level=Level.ALL)
    cluster.seen.clear()
    assert call(cluster, "n1", "list.pop_left") == [b"a"]
    assert not [message for _, _, _, message in cluster.seen if message[0] == READ]


def test_no_argument_of_a_client_costs_a_peer_its_connection() -> None:
    cluster = FakeCluster(3)
    call(cluster, "n1", "list.push_right", [b"a"], level=Level.ALL)
    cluster.nodes["n2"].engine.store.remove(cluster.partition(KEY), KEY)  # so that it asks a peer first
    assert call(cluster, "n2", "list.remove", b"a", -(2**63)) == 1
    assert call(cluster, "n2", "bitmap.positions", 0, 2**62).code == InvalidRequest.code


def test_a_collection_never_outgrows_one_message() -> None:
    cluster = FakeCluster(1)
    replies = [call(cluster, "n1", "list.push_right", [bytes(1 << 20)] * 5) for _ in range(4)]
    assert replies[:3] == [5, 10, 15]
    assert replies[3].code == InvalidRequest.code
    assert call(cluster, "n1", "list.pop_left") == [bytes(1 << 20)]
    assert call(cluster, "n1", "list.length") == 14


def test_the_replies_of_one_turn_are_bounded() -> None:
    cluster = FakeCluster(1, Config(coordination=CoordinationConfig(turn_reply_limit_bytes=100_000)))
    call(cluster, "n1", "list.push_right", [b"", bytes(60_000)])
    replies = cluster.ask_many("n1", [[CALL, KEY, NUMBERS["list.range"], [], Level.ONE] for _ in range(4)])
    assert [reply[0] for reply in replies] == [RESULT, RESULT, ERROR, ERROR]


def test_a_restarted_node_receives_the_collection_again() -> None:
    cluster = FakeCluster(3)
    call(cluster, "n1", "sorted_set.add", [2.0, b"two", 1.0, b"one"], level=Level.ALL)
    cluster.kill("n2")
    cluster.restart("n2")
    assert call(cluster, "n1", "sorted_set.add", [3.0, b"three"]) == 1
    cluster.run(30.0)
    assert packed.same(cluster.record("n1", KEY), cluster.record("n2", KEY))
    assert call(cluster, "n2", "sorted_set.range", level=Level.ONE)[::2] == [b"one", b"two", b"three"]


def test_a_key_has_one_type() -> None:
    cluster = FakeCluster(3)
    call(cluster, "n1", "set.add", [b"a"])
    assert call(cluster, "n2", "hash.get", [b"a"])[:1] == [ERROR]
    assert call(cluster, "n2", "list.push_right", [b"a"]).code == WrongType.code
    assert cluster.ask("n2", [GET, KEY]).code == WrongType.code
    assert cluster.ask("n2", [INCREMENT, KEY, 1]).code == WrongType.code
    assert members(cluster, "n3") == {b"a"}
    assert cluster.ask("n2", [SET, KEY, 1, b"plain"])[:1] == [DONE]
    assert call(cluster, "n3", "set.add", [b"a"]).code == WrongType.code
    cluster.ask("n2", [DELETE, KEY])
    assert call(cluster, "n3", "set.add", [b"b"]) == 1
    assert members(cluster, "n1") == {b"b"}


def test_a_metadata_read_returns_the_type_and_no_value() -> None:
    cluster = FakeCluster(3)
    call(cluster, "n1", "hash.set", [b"a", 1, b"x", b"b", 1, b"y"])
    reply = cluster.ask("n2", [GET, KEY, Level.QUORUM, 0, FLAG_METADATA])
    assert (reply[0], reply.payload) == (VALUE, b"")
    assert reply.metadata[META_COLLECTION] == [2, 2]
    assert cluster.ask("n2", [GET, KEY, Level.QUORUM, 0, FLAG_NO_PAYLOAD])[0] == VALUE
    assert "holds a hash" in cluster.ask("n2", [GET, KEY]).text


def test_a_collection_that_was_deleted_or_emptied_is_a_miss_and_can_be_recreated() -> None:
    cluster = FakeCluster(3)
    call(cluster, "n1", "set.add", [b"a"])
    assert call(cluster, "n1", "set.remove", [b"a"]) == 1
    assert cluster.ask("n2", [GET, KEY])[0] == MISS
    call(cluster, "n2", "set.add", [b"b", b"c"])
    assert cluster.ask("n3", [DELETE, KEY]).applied is True
    assert members(cluster, "n1") == set()
    assert call(cluster, "n3", "hash.set", [b"field", 0, b"\x01"]) == 1


def test_the_ttl_applies_to_the_whole_collection() -> None:
    cluster = FakeCluster(3)
    call(cluster, "n1", "set.add", [b"a"], ttl_ms=10_000)
    call(cluster, "n2", "set.add", [b"b"])
    cluster.run(8.0)
    assert members(cluster, "n3") == {b"a", b"b"}
    assert cluster.ask("n1", [TOUCH, KEY, 20_000]).applied is True
    cluster.run(8.0)
    assert members(cluster, "n3") == {b"a", b"b"}
    assert cluster.ask("n1", [TOUCH, KEY, 1_000]).applied is True
    cluster.run(2.0)
    assert members(cluster, "n2") == set()
    assert not cluster.holders(KEY) or call(cluster, "n2", "set.size") == 0


def test_large_replicas_exchange_only_their_difference() -> None:
    cluster = FakeCluster(3)
    many = [b"member %05d" % number for number in range(6_000)]
    call(cluster, "n1", "set.add", many, level=Level.ALL)
    cluster.cut_link("n1", "n3")
    cluster.cut_link("n2", "n3")
    call(cluster, "n1", "set.add", [b"left"], level=Level.ONE)
    call(cluster, "n3", "set.add", [b"right"], level=Level.ONE)
    call(cluster, "n3", "set.remove", many[:2], level=Level.ONE)
    for node in cluster.nodes.values():  # no hint shall do it
        for target, key, _ in list(node.hints.items()):
            node.hints.remove(target, key)
    cluster.heal()
    cluster.run(1.0)
    cluster.seen.clear()
    cluster.run(30.0)
    assert packed.same(cluster.record("n1", KEY), cluster.record("n3", KEY))
    assert packed.same(cluster.record("n2", KEY), cluster.record("n3", KEY))
    assert call(cluster, "n2", "set.size", level=Level.ONE) == 6_000
    sent = [len(str(message)) for _, _, _, message in cluster.seen]
    assert max(sent) < 40_000  # the whole is 300,000 bytes


def test_a_read_of_a_large_collection_under_way_costs_its_difference() -> None:
    cluster = FakeCluster(3, repair=False)
    call(cluster, "n1", "set.add", [b"member %05d" % number for number in range(6_000)], level=Level.ALL)
    cluster.cut_link("n1", "n3")
    call(cluster, "n1", "set.add", [b"new"], level=Level.ONE)
    cluster.heal()
    cluster.run(0.1)
    cluster.seen.clear()
    assert call(cluster, "n3", "set.contains", [b"new"], level=Level.ALL) == [True]
    assert max(len(str(message)) for _, _, _, message in cluster.seen) < 40_000


def test_reads_renew_a_collections_ttl_in_a_sliding_namespace() -> None:
    cluster = FakeCluster(3)
    settings = {"name": "web", "options": {"default_ttl_ms": 8_000, "sliding": True}}
    assert cluster.ask("n1", [COMMAND, "namespace_set", settings])[0] == REPORTED
    cluster.run(1.0)
    key = qualify("web", b"cart")
    call(cluster, "n1", "set.add", [b"a"], key=key)
    for _ in range(5):
        cluster.run(4.0)
        assert members(cluster, "n2", key=key) == {b"a"}
    cluster.run(9.0)
    assert members(cluster, "n2", key=key) == set()


def test_invalidating_a_tag_removes_the_collection_and_its_members() -> None:
    cluster = FakeCluster(3)
    fields = [Level.ALL, 500, 0, [b"shoes"]]
    assert cluster.ask("n1", [CALL, KEY, NUMBERS["set.add"], [[b"old"]], *fields]).result == 1
    assert cluster.ask("n2", [INVALIDATE, 116, b"", b"shoes"], 1.0)[0] == DONE
    assert members(cluster, "n3") == set()
    cluster.run(2.0)
    call(cluster, "n1", "set.add", [b"new"])
    assert members(cluster, "n3") == {b"new"}


def cut_off(cluster: FakeCluster, name: str) -> None:
    """Cut all links of one node."""
    for other in cluster.nodes:
        if other != name:
            cluster.cut_link(name, other)


ADDITIONS: list[tuple[str, list[Any]]] = [
    ("set.add", [[b"a"]]),
    ("hash.set", [[b"a", 0, b"\x01"]]),
    ("hash.increment", [b"a", 1]),
    ("sorted_set.add", [[1.0, b"a"]]),
    ("sorted_set.increment", [b"a", 1.0]),
    ("list.push_right", [[b"a"]]),
    ("bitmap.set", [7]),
    ("hyperloglog.add", [[b"a"]]),
]
REFUSED: list[tuple[str, list[Any]]] = [
    ("set.remove", [[b"a"]]),
    ("set.pop", []),
    ("hash.set_if_absent", [b"a", 0, b"\x01"]),
    ("sorted_set.add", [[1.0, b"a"], 1]),
    ("list.pop_left", []),
    ("bitmap.set", [7, False]),
]


@pytest.mark.parametrize("place", [0, 3], ids=["owner", "fallback"])
@pytest.mark.parametrize(("operation", "arguments"), ADDITIONS)
def test_additions_need_one_node_at_level_one(place: int, operation: str, arguments: list[Any]) -> None:
    cluster = FakeCluster(5)
    names = [*cluster.owners(KEY), *sorted(set(cluster.nodes) - set(cluster.owners(KEY)))]
    cut_off(cluster, names[place])
    cluster.run(3.0)
    reply = call(cluster, names[place], operation, *arguments, level=Level.ONE)
    assert not isinstance(reply, list), reply
    assert call(cluster, names[place], operation, *arguments, level=Level.QUORUM)[0] == ERROR


@pytest.mark.parametrize(("operation", "arguments"), REFUSED)
def test_operations_that_need_the_current_value_are_refused(operation: str, arguments: list[Any]) -> None:
    cluster = FakeCluster(3)
    cut_off(cluster, "n1")
    cluster.run(3.0)
    assert call(cluster, "n1", operation, *arguments, level=Level.ONE)[:1] == [ERROR]


def test_blind_additions_merge_with_the_rest() -> None:
    cluster = FakeCluster(5)
    owners = cluster.owners(KEY)
    lonely = min(set(cluster.nodes) - set(owners))
    call(cluster, owners[0], "set.add", [b"a", b"b"], level=Level.ALL)
    cluster.ask(owners[0], [INCREMENT, b"count", 5, Level.ALL])
    cut_off(cluster, lonely)
    cluster.run(3.0)
    assert call(cluster, lonely, "set.add", [b"b", b"c"], level=Level.ONE) == 2
    assert call(cluster, lonely, "set.add", [b"d"], level=Level.ONE) == 1
    assert cluster.ask(lonely, [INCREMENT, b"count", 2, Level.ONE]).value in (2, 7)
    call(cluster, owners[0], "set.remove", [b"a", b"b"])
    cluster.heal()
    cluster.run(40.0)
    for name in cluster.nodes:
        assert members(cluster, name) == {b"b", b"c", b"d"}
        assert cluster.ask(name, [GET, b"count", Level.QUORUM]).payload == b"\x07"


def add(cluster: FakeCluster, name: str, kind: str, delta: int) -> Any:
    """Add to a counter, or to a member of a collection, at level one."""
    if kind == "counter":
        return cluster.ask(name, [INCREMENT, KEY, delta, Level.ONE])[2]
    return call(cluster, name, f"{kind}.increment", b"a", delta, level=Level.ONE)


def sum_of(cluster: FakeCluster, name: str, kind: str) -> Any:
    """Return what a node reads of it."""
    if kind == "counter":
        return msgpack.unpackb(cluster.ask(name, [GET, KEY, Level.QUORUM])[3])
    if kind == "hash":
        return msgpack.unpackb(call(cluster, name, "hash.get", [b"a"])[1])
    return call(cluster, name, "sorted_set.scores", [b"a"])[0]


@pytest.mark.slow
@pytest.mark.parametrize("place", [0, 3], ids=["owner", "fallback"])
@pytest.mark.parametrize("kind", ["counter", "hash", "sorted_set"])
def test_blind_increments_count_once_even_after_eviction(kind: str, place: int) -> None:
    """A node counts alone, hands over what it counted, counts alone again, and once more after a loss of memory."""
    cluster = FakeCluster(5)
    names = [*cluster.owners(KEY), *sorted(set(cluster.nodes) - set(cluster.owners(KEY)))]
    lonely, total = names[place], 0
    for delta in (1, 10, 100):
        if delta == 100:
            cluster.kill(lonely)
            cluster.restart(lonely)
            cluster.run(1.0)
        cut_off(cluster, lonely)
        cluster.run(3.0)
        for _ in range(2):
            assert type(add(cluster, lonely, kind, delta)) in (int, float)
            total += delta
        cluster.heal()
        cluster.run(40.0)
        assert {name: sum_of(cluster, name, kind) for name in cluster.nodes} == dict.fromkeys(cluster.nodes, total)
