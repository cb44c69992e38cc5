"""Batches are atomic at the coordinator, at each replica, and for a reader of one replica."""

from typing import Any

import msgpack
import pytest

from dynacache.common.datatypes.operations import OPERATIONS
from dynacache.common.namespaces.names import qualify
from dynacache.common.versioning.marks import make_mark, parse_mark
from dynacache.common.wire.messages import (
    BATCH,
    BATCH_LIMIT_COUNT,
    BATCHED,
    CALL,
    COMMAND,
    DELETE,
    DONE,
    ERROR,
    FLAG_METADATA,
    FLAG_PREVIOUS,
    GET,
    INCREMENT,
    MISS,
    NUMBER,
    RESTORE,
    RESULT,
    SET,
    TOUCH,
    VALUE,
    WRITE,
)
from dynacache.common.wire.metadata import META_CONTEXT, META_SESSION_MARK
from dynacache.config import Config, HintConfig, StorageSettings
from dynacache.core.versioning.records import packed
from dynacache.errors import InvalidRequest, LevelNotAvailable, NotEnoughReplicas, OutOfMemory, WrongType
from dynacache.types import Level, WriteCondition
from tests.fake_cluster import FakeCluster
from tests.messages import set_message

RAW = 1
NUMBERS = {operation.name: number for number, operation in OPERATIONS.items()}
A, B, C = (qualify("", b"{cart}:" + name) for name in (b"a", b"b", b"c"))


def put(key: bytes, value: bytes, condition: int = 0, context: bytes | None = None, flags: int = 0) -> list[Any]:
    return set_message(key, value, flags=flags, condition=condition, context=context)


def read(cluster: FakeCluster, key: bytes, name: str = "n1", level: int = Level.ALL) -> Any:
    reply = cluster.ask(name, [GET, key, level])
    return reply.payload if reply[0] == VALUE else None


def batch(cluster: FakeCluster, *requests: list[Any], name: str = "n1", level: int = 0) -> Any:
    return cluster.ask(name, [BATCH, [*requests], level], 1.0)


def held(cluster: FakeCluster, name: str) -> list[bool]:
    """Return which of the three keys a node holds."""
    records = [cluster.record(name, key) for key in (A, B, C)]
    return [record is not None and record[1] == packed.VALUE for record in records]


def test_every_kind_is_done_and_answered_in_order() -> None:
    cluster = FakeCluster(5)
    cluster.ask("n1", put(B, b"old"))
    for name in cluster.nodes:  # owners or not
        kinds = [put(A, b"new", flags=FLAG_PREVIOUS), [DELETE, B], [INCREMENT, C, 5]]
        reply = batch(cluster, *kinds, name=name)
        assert reply[0] == BATCHED
        assert reply.refused is None
        assert [answer[0] for answer in reply.answers] == [DONE, DONE, NUMBER]
    assert reply.answers[0][2]["p"] == [RAW, b"new"]
    assert reply.answers[2][1] == 25
    assert (read(cluster, A), read(cluster, B), read(cluster, C)) == (b"new", None, msgpack.packb(25))
    assert batch(cluster, put(B, b"back"), [TOUCH, A, 500]).refused is None
    cluster.run(0.6)
    assert (read(cluster, A), read(cluster, B)) == (None, b"back")


def test_a_failed_condition_applies_nothing() -> None:
    cluster = FakeCluster()
    cluster.ask("n1", put(A, b"1"))
    context = cluster.ask("n1", [GET, A, Level.QUORUM, 0, FLAG_METADATA]).metadata[META_CONTEXT]
    before = [cluster.record(name, key) for name in cluster.nodes for key in (A, B, C)]
    refused = [
        ([put(B, b"x"), put(A, b"x", WriteCondition.IF_ABSENT)], [1]),
        ([put(B, b"x", WriteCondition.IF_PRESENT), put(A, b"x"), [TOUCH, C, 900]], [0, 2]),
        ([[INCREMENT, C, 1], put(B, b"x"), [DELETE, A, 0, 0, 0, WriteCondition.IF_ABSENT]], [2]),
    ]
    for requests, places in refused:
        assert batch(cluster, *requests)[2:] == [places, []]
    assert [cluster.record(name, key) for name in cluster.nodes for key in (A, B, C)] == before
    assert batch(cluster, put(A, b"2", WriteCondition.IF_VERSION, context), put(B, b"2")).refused is None
    assert batch(cluster, put(B, b"3"), put(A, b"3", WriteCondition.IF_VERSION, context)).refused == [1]
    assert (read(cluster, A), read(cluster, B)) == (b"2", b"2")


def test_an_invalid_write_applies_nothing() -> None:
    cluster = FakeCluster()
    cluster.ask("n1", put(C, b"no number"))
    reply = batch(cluster, put(A, b"x"), [INCREMENT, C, 1])
    assert reply[:1] + reply[2:3] == [ERROR, WrongType.code]
    assert held(cluster, "n1") == [False, False, True]


def test_keys_of_different_partitions_are_refused_by_name() -> None:
    cluster = FakeCluster()
    reply = batch(cluster, put(A, b"x"), put(b"cart:b", b"x"))
    assert reply.code == InvalidRequest.code
    for word in ("{cart}:a", "cart:b", "hash tag"):
        assert word in reply.text
    assert cluster.record("n1", A) is None


@pytest.mark.parametrize(
    "fields",
    [
        [],
        [None],
        [[]],
        [[SET]],
        [[[]]],
        [[[SET]]],
        [[[GET]]],
        [[[BATCH, [[DELETE, A]]]]],
        [[[SET, 7, RAW, b"x"]]],
        [[[DELETE, A]], 9],
        [[[DELETE, A]], "one"],
        [[[DELETE, A]], 0, -1],
        [[[DELETE, A]], 0, 10**9],
        [[[DELETE, A]], 0, 0, 0],
        [[[DELETE, A]], 0, 0, None, 0],
        [[[DELETE, qualify("", b"{t}%d" % number)] for number in range(BATCH_LIMIT_COUNT + 1)]],
        [[[DELETE, b"\x00"]]],
    ],
)
def test_malformed_batches_are_refused(fields: list[Any]) -> None:
    cluster = FakeCluster(1)
    reply = cluster.ask("n1", [BATCH, *fields])
    assert reply[:1] + reply[2:3] == [ERROR, InvalidRequest.code], reply


def test_a_batch_has_one_consistency_level() -> None:
    cluster = FakeCluster()
    assert batch(cluster, put(A, b"x"), level=Level.STRONG).code == LevelNotAvailable.code
    owners = cluster.owners(A)
    for other in owners[1:]:
        cluster.cut_link(owners[0], other)
    assert batch(cluster, put(A, b"x"), put(B, b"x"), name=owners[0], level=Level.ALL).code == NotEnoughReplicas.code
    assert held(cluster, owners[0]) == [False] * 3
    assert batch(cluster, put(A, b"x"), put(B, b"x"), name=owners[0], level=Level.ONE).refused is None
    assert held(cluster, owners[0]) == [True, True, False]


def test_each_replica_gets_one_message() -> None:
    cluster = FakeCluster()
    cluster.seen.clear()
    batch(cluster, put(A, b"x"), put(B, b"y"), [INCREMENT, C, 1], level=Level.ALL)
    writes = [(target, message) for _, target, _, message in cluster.seen if message[0] == WRITE]
    assert len(writes) == len({target for target, _ in writes}) == 2
    assert all(message.is_batch is True and message.payload[::2] == [A, B, C] for _, message in writes)


def test_a_coordinator_without_room_for_one_record_stores_none() -> None:
    cluster = FakeCluster(1, Config(storage=StorageSettings(limit_bytes=2_000_000, eviction="noeviction")))
    room = cluster.nodes["n1"].engine
    half = (room.budget.limit_bytes - room.budget.used_bytes) * 2 // 3
    before = room.store.usage()
    reply = batch(cluster, put(A, b"x"), put(B, bytes(half)), put(C, bytes(half)))
    assert reply.code == OutOfMemory.code, reply
    assert room.store.usage() == before == room.store.recount()
    assert batch(cluster, put(A, b"x"), put(B, bytes(half))).refused is None


def test_a_replica_without_room_for_one_record_takes_none() -> None:
    cluster = FakeCluster(3, Config(storage=StorageSettings(limit_bytes=2_000_000, eviction="noeviction")))
    cluster.run(3.0)
    first, second, third = cluster.owners(A)
    full = cluster.nodes[third].engine
    full.store.set_limit(full.budget.used_bytes + 3_000)
    assert batch(cluster, put(A, b"x"), put(B, bytes(10_000)), name=first, level=Level.QUORUM).refused is None
    assert held(cluster, second) == [True, True, False]
    assert held(cluster, third) == [False] * 3, "repair may bring single ones later"


def test_a_fallback_stores_all_or_none() -> None:
    hints = HintConfig(target_limit_count=2)
    cluster = FakeCluster(4, Config(hints=hints))
    cluster.run(3.0)
    owners = cluster.owners(A)
    cluster.kill(owners[2])
    assert batch(cluster, put(A, b"x"), put(B, b"x"), put(C, b"x"), name=owners[0]).refused is None
    (stand_in,) = set(cluster.nodes) - set(owners)
    assert not cluster.nodes[stand_in].hints.total_bytes
    assert batch(cluster, put(A, b"y"), put(B, b"y"), name=owners[0]).refused is None
    assert sorted(cluster.nodes[stand_in].hints.keys(owners[2])) == [A, B]


def test_a_fallback_stores_none_when_one_record_must_grow_before_another_shrinks() -> None:
    cluster = FakeCluster(4)
    cluster.run(3.0)
    owners = cluster.owners(A)
    cluster.kill(owners[2])
    assert batch(cluster, put(A, b"x"), put(B, bytes(500)), name=owners[0]).refused is None
    (stand_in,) = set(cluster.nodes) - set(owners)
    hints = cluster.nodes[stand_in].hints
    hints.settings = HintConfig(target_limit_bytes=hints.total_bytes + 100)
    before = [hint.record for _, _, hint in hints.items()]
    assert batch(cluster, put(A, bytes(400)), put(B, b"x"), name=owners[0]).refused is None
    assert [hint.record for _, _, hint in hints.items()] == before


def test_what_the_coordinator_lacks_is_read_first() -> None:
    cluster = FakeCluster()
    owners = cluster.owners(A)
    for key in (A, B):
        cluster.ask("n1", put(key, b"old", flags=0))
    node = cluster.nodes[owners[0]]
    for key in (A, B):
        node.engine.store.remove(cluster.partition(key), key)
    requests = [put(A, b"new", WriteCondition.IF_ABSENT), put(B, b"new", flags=FLAG_PREVIOUS)]
    assert batch(cluster, *requests, name=owners[0]).refused == [0]
    reply = batch(cluster, *requests[1:], put(C, b"new", WriteCondition.IF_ABSENT), name=owners[0])
    assert reply.answers[0][2]["p"] == [RAW, b"old"]
    assert read(cluster, A) == b"old"
    assert read(cluster, B) == read(cluster, C) == b"new"


@pytest.mark.slow
def test_concurrent_batches_have_the_same_winner_for_every_key() -> None:
    cluster = FakeCluster()
    cluster.run(3.0)
    one, other, _ = cluster.owners(A)
    cluster.cut_link(one, other)
    for attempt in range(8):
        keys = [qualify("", b"{cart}%d:%d" % (attempt, number)) for number in range(20)]
        for side, order in ((one, keys), (other, keys[::-1])):
            cluster.nodes[side].turn.clock.last = cluster.nodes[other].turn.clock.last  # as close as can be
            reply = cluster.ask(side, [BATCH, [put(key, side.encode()) for key in order], Level.ONE], 0.0)
            assert reply is None or reply[2] is None
        cluster.run(0.5)
        assert len({read(cluster, key, level=Level.QUORUM) for key in keys}) == 1


def test_both_sides_of_a_network_partition_may_apply_their_batches() -> None:
    cluster = FakeCluster()
    cluster.run(3.0)
    one, other, third = cluster.owners(A)
    cluster.ask(one, [INCREMENT, C, 1, Level.ALL])
    for left, right in ((one, other), (one, third)):
        cluster.cut_link(left, right)
    for side in (one, other):
        assert batch(cluster, put(B, side.encode()), [INCREMENT, C, 1], name=side, level=Level.ONE).refused is None
    assert batch(cluster, put(A, b"x", WriteCondition.IF_ABSENT), name=one).code == NotEnoughReplicas.code
    cluster.heal()
    cluster.run(10.0)
    assert len({read(cluster, B, name) for name in cluster.nodes}) == 1
    assert read(cluster, C) == msgpack.packb(3), "counters add up"


def test_collections_are_changed_together_with_values() -> None:
    cluster = FakeCluster(5)
    add = [CALL, B, NUMBERS["set.add"], [[b"x", b"y"]]]
    for name, added in zip(cluster.nodes, (2, 0, 0, 0, 0), strict=True):
        reply = batch(cluster, put(A, name.encode()), [*add], name=name, level=Level.ALL)
        assert reply[2:] == [None, [[DONE, True], [RESULT, added]]]
    before = cluster.record("n1", B)
    assert batch(
        cluster, [CALL, B, NUMBERS["set.remove"], [[b"x"]]], put(C, b"z", WriteCondition.IF_PRESENT)
    ).refused == [1]
    assert batch(cluster, [CALL, B, NUMBERS["set.remove"], [[b"x"]]], [INCREMENT, A, 1]).code == WrongType.code
    assert batch(cluster, [CALL, B, NUMBERS["set.size"], []]).answers == [[RESULT, 2]]
    assert batch(cluster, [CALL, B, NUMBERS["set.remove"], [[b"z"]]])[2:] == [None, [[RESULT, 0]]]
    assert cluster.record("n1", B) == before


def test_a_replica_without_the_collection_is_sent_the_whole_and_takes_all_at_once() -> None:
    cluster = FakeCluster(repair=False)
    first, second, _ = cluster.owners(A)
    cluster.ask(first, [CALL, B, NUMBERS["set.add"], [[b"x"]], Level.ALL])
    cluster.nodes[second].engine.store.remove(cluster.partition(B), B)
    cluster.seen.clear()
    reply = batch(cluster, put(A, b"1"), [CALL, B, NUMBERS["set.add"], [[b"y"]]], [TOUCH, C, 1], name=first)
    assert reply.refused == [2]
    reply = batch(cluster, put(A, b"1"), [CALL, B, NUMBERS["set.add"], [[b"y"]]], name=first)
    assert reply.refused is None
    assert [
        message.payload[::2] for _, target, _, message in cluster.seen if message[0] == WRITE and target == second
    ] == [
        [A, B],
        [A, B],
    ]
    assert packed.same(cluster.record(first, B), cluster.record(second, B))
    assert cluster.record(second, A) is not None


def test_a_replica_that_evicts_the_collection_to_make_room_takes_nothing_before_it_has_the_whole() -> None:
    storage = StorageSettings(limit_bytes=2_000_000)
    cluster = FakeCluster(3, Config(storage=storage), repair=False, delay_s=0.01)
    cluster.run(3.0)
    first, second, _ = cluster.owners(A)
    add = [CALL, B, NUMBERS["set.add"]]
    assert cluster.ask(first, [*add, [[b"%d" % number * 10 for number in range(600)]], Level.ALL])[0] == RESULT
    for number in range(40):
        cluster.ask(first, put(b"other %d" % number, bytes(5_000)), 0.05)
    full = cluster.nodes[second].engine
    full.store.set_limit(full.budget.used_bytes + 4_000)
    assert cluster.record(second, B) is not None
    cluster.ask(first, [BATCH, [put(A, bytes(10_000)), [*add, [[b"x"]]]], Level.QUORUM], 0.015)
    assert cluster.record(second, B) is None
    assert cluster.record(second, A) is None
    cluster.run(0.1)
    assert cluster.record(second, A) is not None
    assert packed.same(cluster.record(first, B), cluster.record(second, B))


def test_a_batch_and_a_session_exchange_timestamps() -> None:
    cluster = FakeCluster()
    ahead = cluster.nodes["n1"].turn.clock.last + (50 << 16)
    for name in cluster.nodes:
        for request, refused in ((put(A, b"x"), None), (put(A, b"x", WriteCondition.IF_ABSENT), [0])):
            reply = cluster.ask(name, [BATCH, [request], Level.STRICT_QUORUM, 0, make_mark(ahead)])
            assert reply.refused == refused
            assert parse_mark(reply.metadata[META_SESSION_MARK])[0] >= ahead
    assert cluster.ask("n1", [BATCH, [put(A, b"x")], 0, 0, b"no mark"]).code == InvalidRequest.code


def test_a_batch_in_a_namespace_with_its_own_replication_factor() -> None:
    cluster = FakeCluster(5)
    cluster.run(3.0)
    cluster.ask("n1", [COMMAND, "namespace_set", {"name": "wide", "options": {"replication_factor": 5}}], 2.0)
    keys = [qualify("wide", b"{t}%d" % number) for number in range(3)]
    for name in cluster.nodes:
        assert batch(cluster, *[put(key, name.encode()) for key in keys], name=name, level=Level.ALL).refused is None
        assert [read(cluster, key) for key in keys] == [name.encode()] * 3
    assert cluster.ask("n1", [GET, keys[0][:-1] + b"9"])[0] == MISS


def test_a_batch_cannot_hold_a_restore() -> None:
    """A batch needs the write role, and a restore the admin role."""
    reply = batch(FakeCluster(1), [RESTORE, A, b"entry"])
    assert reply.code == InvalidRequest.code
    assert f"a request of kind {RESTORE}" in reply.text
