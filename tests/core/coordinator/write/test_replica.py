"""The replica's side: stale senders are corrected, bad records refused by position, wrong clocks not merged."""

from typing import Any

import pytest

from dynacache.common.datatypes.operations import OPERATIONS
from dynacache.common.namespaces.names import qualify
from dynacache.common.placement.partitions import fingerprint
from dynacache.common.versioning.actors import ActorIssuer
from dynacache.common.versioning.layout import ENTRY_LIMIT, decode, encode_clock
from dynacache.common.wire.messages import (
    BATCH,
    CALL,
    DONE,
    ERROR,
    GET,
    MISS,
    READ,
    READ_REPLY,
    SET,
    STALE_TABLE,
    VALUE,
    WRITE,
    WRITE_ACK,
)
from dynacache.common.wire.peers import TAKEN_UNCOUNTED, WHOLE_GROUP
from dynacache.core.datatypes.reading import read
from dynacache.core.versioning.records import packed
from dynacache.core.versioning.records.context import make_context, parse_context
from dynacache.errors import ClockUnsafe, InvalidRequest
from dynacache.types import Level, MissReason
from tests.fake_cluster import FakeCluster
from tests.messages import set_message

RAW = 1
SET_ADD = next(number for number, operation in OPERATIONS.items() if operation.name == "set.add")


def _deliver(cluster: FakeCluster, message: list[Any]) -> list[Any]:
    """Hand a message to n2 as if n1 had sent it, and return n2's answer."""
    inbound = cluster.inbound("n2", "n1")
    effects = cluster.nodes["n2"].handle(cluster.instant("n2"), [(inbound, [message])])
    return [list(each) for each in effects.sends[inbound]]


def _clock(cluster: FakeCluster) -> int:
    return cluster.nodes["n2"].turn.clock.last


def _record(cluster: FakeCluster) -> bytes:
    cluster.ask("n1", set_message(b"key", b"value", level=Level.ALL))
    record = cluster.record("n3", b"key")
    assert record is not None
    return record


def test_a_sender_with_another_table_is_corrected_before_it_is_served() -> None:
    cluster = FakeCluster(3)
    record = _record(cluster)
    for message in (
        [WRITE, 9, _clock(cluster), 12345, 100, None, [b"other", record]],
        [READ, 9, _clock(cluster), 12345, 100, [b"other", None]],
    ):
        answer = _deliver(cluster, message)
        assert [each[:2] for each in answer] == [[STALE_TABLE, 9]]
    assert cluster.record("n2", b"other") is None


def test_malformed_records_are_refused_by_position() -> None:
    cluster = FakeCluster(3)
    record = _record(cluster)
    digest = cluster.nodes["n2"].cluster.digest
    payload = [b"a", record, b"b", b"garbage", b"", record, b"d", record]
    ((kind, request_id, _, exceptions),) = _deliver(cluster, [WRITE, 9, _clock(cluster), digest, 100, None, payload])
    assert (kind, request_id) == (WRITE_ACK, 9)
    assert exceptions == [[1, InvalidRequest.code], [2, InvalidRequest.code]]
    assert cluster.record("n2", b"d") is not None


def test_a_message_from_the_future_is_not_merged() -> None:
    cluster = FakeCluster(3)
    record = _record(cluster)
    digest = cluster.nodes["n2"].cluster.digest
    ahead = (cluster.instant("n2").wall_ms + 501) << 16
    ((_, _, _, exceptions),) = _deliver(cluster, [WRITE, 9, ahead, digest, 100, None, [b"a", record]])
    assert exceptions == [[-1, ClockUnsafe.code]]
    assert cluster.record("n2", b"a") is None
    assert _clock(cluster) < ahead


def test_a_fast_peer_clock_advances_ours_only_up_to_the_bound() -> None:
    cluster = FakeCluster(3)
    record = _record(cluster)
    digest = cluster.nodes["n2"].cluster.digest
    wall_ms = cluster.instant("n2").wall_ms
    reported = []
    for ahead_ms in (400, 800, 1_200):
        clock = (wall_ms + ahead_ms) << 16
        ((_, _, _, exceptions),) = _deliver(cluster, [WRITE, 9, clock, digest, 100, None, [b"a", record]])
        reported.append(exceptions)
    assert reported == [None, [[-1, ClockUnsafe.code]], [[-1, ClockUnsafe.code]]]
    assert _clock(cluster) >> 16 <= wall_ms + 500


def test_a_message_that_waited_too_long_is_dropped_unacknowledged() -> None:
    cluster = FakeCluster(3)
    record = _record(cluster)
    digest = cluster.nodes["n2"].cluster.digest
    old = _clock(cluster) - (5_001 << 16)
    with pytest.raises(KeyError):
        _deliver(cluster, [WRITE, 9, old, digest, 100, None, [b"a", record]])
    assert cluster.record("n2", b"a") is None
    assert cluster.nodes["n2"].counters.old_messages == 1


def test_a_replica_sends_the_shortest_correct_answer() -> None:
    cluster = FakeCluster(3)
    record = _record(cluster)
    digest = cluster.nodes["n2"].cluster.digest
    from dynacache.core.versioning.records.packed import version_prefix

    payload = [b"key", version_prefix(record), b"key", None, b"nothing", None]
    ((kind, _, _, answers),) = _deliver(cluster, [READ, 9, _clock(cluster), digest, 100, payload])
    assert kind == READ_REPLY
    assert answers == [True, record, None]


def test_a_malformed_group_closes_the_connection_and_the_node_serves_on() -> None:
    cluster = FakeCluster(3)
    inbound = cluster.inbound("n2", "n1")
    effects = cluster.nodes["n2"].handle(cluster.instant("n2"), [(inbound, [[WRITE, 1]])])
    assert any(getattr(each, "connection", None) == inbound for each in effects.others)
    assert cluster.ask("n2", [GET, b"key", Level.ONE]) is not None


def test_clocks_that_are_too_long_together_are_pruned_in_replicas_and_hints() -> None:
    cluster = FakeCluster(3)
    actors = [{(9, base): 1 for base in range(low, low + 200)} for low in (1, 1_000)]
    records: list[bytes] = []
    for clock in actors:
        token = make_context(None, fingerprint(b"key")) + encode_clock(clock)
        context = parse_context(token, fingerprint(b"key"))
        issuer = ActorIssuer(len(records) + 50)
        records.append(packed.write(None, issuer, _clock(cluster), 0, RAW, b"value", 1, context)[1])
    digest = cluster.nodes["n2"].cluster.digest
    for hint_for in (None, "n1"):
        for record in records:
            (reply,) = _deliver(cluster, [WRITE, 9, _clock(cluster), digest, 100, hint_for, [b"key", record]])
            assert reply[3] is None
    for merged in (cluster.record("n2", b"key"), cluster.nodes["n2"].hints.get("n1", b"key").record):
        assert len(decode(merged).context) <= ENTRY_LIMIT
        assert read(merged, 0).payload == b"value"
    partition = cluster.partition(b"key")
    cluster.nodes["n1"].engine.put(partition, b"key", records[1])
    assert cluster.ask("n1", [GET, b"key", Level.QUORUM, 300], 1.0)[0] in (VALUE, ERROR)


def test_what_an_evicted_version_superseded_does_not_come_back() -> None:
    """A late hint must not bring back an overwritten value."""
    cluster = FakeCluster(3)
    old = _record(cluster)
    cluster.ask("n1", set_message(b"key", b"new", level=Level.ALL))
    engine = cluster.nodes["n2"].engine
    limit_bytes = engine.statistics().limit_bytes
    engine.store.set_limit(engine.store.usage().total_bytes - 1)
    engine.cleanup.collect(cluster.instant("n2").wall_ms)
    engine.store.set_limit(limit_bytes)
    assert cluster.record("n2", b"key") is None
    digest = cluster.nodes["n2"].cluster.digest
    ((kind, _, _, exceptions),) = _deliver(cluster, [WRITE, 9, _clock(cluster), digest, 100, None, [b"key", old]])
    assert (kind, exceptions) == (WRITE_ACK, None)
    assert cluster.record("n2", b"key") is None
    newest = cluster.record("n1", b"key")
    assert newest is not None
    _deliver(cluster, [WRITE, 10, _clock(cluster), digest, 100, None, [b"key", packed.strip_local(newest)]])
    assert cluster.record("n2", b"key") is not None


@pytest.mark.parametrize("late", [0, 1])
def test_a_late_collection_delta_does_not_change_a_hint(late: int) -> None:
    """A hint that does not know its successor must not treat it as current."""
    cluster = FakeCluster(3, repair=False)
    for member in (b"a", b"b", b"c", b"d"):
        cluster.ask("n1", [CALL, b"key", SET_ADD, [[member]], Level.ALL])
    changes = [message.payload[1] for _, target, _, message in cluster.seen if message[0] == WRITE and target == "n2"]
    assert [packed.is_partial(change) for change in changes] == [False, True, True, True]
    node = cluster.nodes["n2"]
    node.hints.add("n3", cluster.partition(b"key"), b"key", changes[3], 1, counted=True)
    message = [WRITE, 9, _clock(cluster), node.cluster.digest, 100, None, [b"key", changes[late]]]
    assert _deliver(cluster, message)[0][3] is None
    assert [hint.record for _, hint in node.hints.of_key(b"key")] == [changes[3]]


def test_writes_to_stale_replicas_are_reported_by_position_or_as_a_group() -> None:
    cluster = FakeCluster(3, repair=False)
    record = _record(cluster)
    node = cluster.nodes["n2"]
    node.engine.stale.add(cluster.partition(b"a"))
    digest = node.cluster.digest
    payload = [b"a", record, b"b", record, b"c", b"not a record"]
    ((*_, exceptions),) = _deliver(cluster, [WRITE, 9, _clock(cluster), digest, 100, None, payload])
    assert sorted(exceptions) == [[0, TAKEN_UNCOUNTED], [2, InvalidRequest.code]]
    assert cluster.record("n2", b"a") is not None
    ((*_, exceptions),) = _deliver(cluster, [WRITE, 9, _clock(cluster), digest, 100, None, payload[:2]])
    assert exceptions == [[WHOLE_GROUP, TAKEN_UNCOUNTED]]


def test_an_incomplete_replica_answers_with_data_that_does_not_count() -> None:
    cluster = FakeCluster(3, repair=False)
    record = _record(cluster)
    node = cluster.nodes["n2"]
    message = [READ, 9, _clock(cluster), node.cluster.digest, 100, [b"key", None, b"nothing", None]]
    node.engine.warming.add(cluster.partition(b"key"))
    node.engine.warming.add(cluster.partition(b"nothing"))
    ((*_, answers),) = _deliver(cluster, message)
    assert answers == [[record], False]
    node.engine.warming.clear()
    node.engine.stale.add(cluster.partition(b"key"))
    ((*_, answers),) = _deliver(cluster, message)
    assert answers == [[record, (node.turn.now_ms - node.local.stale_after_ms) << 16], None]


def test_a_quarantined_replica_accepts_nothing_and_answers_unknown() -> None:
    cluster = FakeCluster(3, repair=False)
    record = _record(cluster)
    node = cluster.nodes["n2"]
    node.turn.state.clock_safe = False
    ((*_, exceptions),) = _deliver(cluster, [WRITE, 9, _clock(cluster), node.cluster.digest, 100, None, [b"a", record]])
    assert exceptions == [[WHOLE_GROUP, ClockUnsafe.code]]
    ((*_, answers),) = _deliver(cluster, [READ, 9, _clock(cluster), node.cluster.digest, 100, [b"key", None]])
    assert answers == [False]
    assert cluster.record("n2", b"a") is None


def test_what_was_deleted_and_reaped_does_not_come_back() -> None:
    cluster = FakeCluster(3, repair=False)
    record = _record(cluster)
    node = cluster.nodes["n2"]
    partition = cluster.partition(b"key")
    node.engine.store.remove(partition, b"key")
    time = packed.HEADER.unpack_from(record)[5] + 1
    fingerprint = node.engine.store.fingerprint(b"key")
    node.engine.replica.witness_many(partition, [(fingerprint, 4, time, node.turn.now_ms // 1000 + 1_000, True)])
    message = [WRITE, 9, _clock(cluster), node.cluster.digest, 100, None, [b"key", record]]
    ((*_, exceptions),) = _deliver(cluster, message)
    assert exceptions is None, "it counts as taken: something newer was witnessed"
    assert cluster.record("n2", b"key") is None
    assert node.counters.late_versions_discarded == 1
    cluster.nodes["n1"].engine.store.remove(partition, b"key")
    reply = cluster.ask("n2", [GET, b"key", Level.ALL])
    assert (reply[0], reply.reason) == (MISS, MissReason.DELETED), "n3's old value is superseded by what n2 remembers"


def test_siblings_that_a_merge_creates_are_counted_once() -> None:
    cluster = FakeCluster(3, repair=False)
    _record(cluster)
    node = cluster.nodes["n2"]
    other = packed.write(None, ActorIssuer(77), _clock(cluster), 0, RAW, b"other", 1)[1]
    message = [WRITE, 9, _clock(cluster), node.cluster.digest, 100, None, [b"key", other]]
    for _ in range(2):
        _deliver(cluster, message)
    assert node.counters.siblings_created == 1
    assert cluster.ask("n2", set_message(b"key", b"both seen", level=Level.ALL))[0] == DONE
    assert node.counters.siblings_resolved == 1


def test_a_batch_with_one_record_below_the_watermark_is_refused_whole() -> None:
    cluster = FakeCluster(3, repair=False)
    held, absent = qualify("", b"{t}held"), qualify("", b"{t}absent")
    first, _, last = cluster.owners(held)
    cluster.ask(first, set_message(held, b"old", level=Level.ALL))
    future = cluster.nodes[last].turn.clock.last + (1_000 << 16)
    cluster.nodes[last].engine.absence.inherit_watermark(cluster.partition(held), future)
    cluster.ask(first, [BATCH, [[SET, key, RAW, b"new"] for key in (held, absent)]], 0.01)
    assert [name for name in cluster.nodes if name != last] == cluster.holders(absent)
    assert cluster.record(last, held).endswith(b"old")
