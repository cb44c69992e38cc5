"""A coordinator creates no version that it cannot store and replicate."""

import pytest

from dynacache.common.datatypes.operations import OPERATIONS
from dynacache.common.placement.partitions import key_hash
from dynacache.common.wire.messages import CALL, DELETE, DONE, ERROR, FLAG_RECEIPT, GET
from dynacache.common.wire.metadata import META_RECEIPT
from dynacache.core.coordinator.write.group import WriteGroup
from dynacache.core.events import Effects
from dynacache.core.versioning.records import packed
from dynacache.errors import NotEnoughReplicas, OutOfMemory, TimedOut
from dynacache.types import Level, WriteCondition
from tests.fake_cluster import FakeCluster
from tests.messages import set_message

RAW = 1


def test_only_the_coordinators_replica_knows_its_base() -> None:
    cluster = FakeCluster(3)
    cluster.ask("n1", set_message(b"key", b"value", level=Level.ALL))
    own, other = cluster.record("n1", b"key"), cluster.record("n2", b"key")
    assert own is not None
    assert other is not None
    assert (own[0], other[0]) == (packed.OWN_BASE, 0)
    assert own[1:] == other[1:]


def test_an_unreachable_level_writes_nothing() -> None:
    cluster = FakeCluster(3)
    for name in ("n2", "n3"):
        cluster.kill(name)
    for level in (Level.QUORUM, Level.STRICT_QUORUM, Level.ALL):
        reply = cluster.ask("n1", set_message(b"key", b"value", level=level))
        assert (reply[0], reply.code) == (ERROR, NotEnoughReplicas.code)
    assert cluster.holders(b"key") == []


def test_a_full_node_refuses_definitely_and_keeps_what_it_has() -> None:
    cluster = FakeCluster(3)
    cluster.ask("n1", set_message(b"key", b"old", level=Level.ALL))
    engine = cluster.nodes["n1"].engine
    engine.store.set_limit(engine.store.usage().total_bytes + 1_000)
    reply = cluster.ask("n1", set_message(b"key", b"x" * 500_000, level=Level.QUORUM))
    assert (reply[0], reply.code) == (ERROR, OutOfMemory.code)
    assert cluster.ask("n2", [GET, b"key", Level.ALL]).payload == b"old"


def test_a_fallback_without_room_for_hints_refuses() -> None:
    cluster = FakeCluster(5)
    owners = cluster.owners(b"key")
    fallback = min(set(cluster.nodes) - set(owners))
    for owner in owners:
        for name in set(cluster.nodes) - {owner}:
            cluster.cut_link(owner, name)
    node = cluster.nodes[fallback]
    node.hints.total_bytes = node.config.hints.limit_bytes
    reply = cluster.ask(fallback, set_message(b"key", b"value", level=Level.ONE, timeout_ms=100), 0.2)
    assert reply[0] == ERROR
    assert node.hints.find(b"key", node.turn.now_ms) is None


def test_the_receipt_of_a_fallback_names_the_owner_it_replaces() -> None:
    cluster = FakeCluster(5)
    owners = cluster.owners(b"key")
    for owner in owners:
        cluster.kill(owner)
    reply = cluster.ask(min(cluster.nodes), set_message(b"key", b"value", level=Level.QUORUM, flags=FLAG_RECEIPT))
    stood_in = reply.metadata[META_RECEIPT]["stood_in"]
    assert len(set(stood_in) & set(owners)) == 2


def test_sequential_writes_at_one_node_keep_one_clock_entry() -> None:
    cluster = FakeCluster(3)
    for value in (b"1", b"2", b"3"):
        assert cluster.ask("n1", set_message(b"key", value, level=Level.QUORUM))[0] == DONE
    record = cluster.record("n2", b"key")
    assert record is not None
    assert record[3] == 1
    assert packed.live_dot(record)[1] == 3


def test_after_an_eviction_a_fresh_base_is_used() -> None:
    cluster = FakeCluster(3)
    cluster.ask("n1", set_message(b"key", b"1", level=Level.ALL))
    node = cluster.nodes["n1"]
    node.engine.store.remove(cluster.partition(b"key"), b"key")
    cluster.ask("n1", [GET, b"key", Level.ALL])
    assert cluster.record("n1", b"key") is not None, "read repair brought it back"
    cluster.ask("n1", set_message(b"key", b"2", level=Level.ALL))
    record = cluster.record("n1", b"key")
    assert record is not None
    assert record[3] == 2, "the own actor that came back by merge is not resumed"


def test_a_write_after_a_delete_wins() -> None:
    cluster = FakeCluster(3)
    cluster.ask("n1", set_message(b"key", b"1", level=Level.ALL))
    cluster.ask("n2", [DELETE, b"key", Level.ALL])
    cluster.ask("n3", set_message(b"key", b"2", level=Level.ALL))
    assert [cluster.ask(name, [GET, b"key", Level.ALL]).payload for name in cluster.nodes] == [b"2"] * 3


def test_a_conditional_write_to_a_new_key_leaves_no_tombstone_on_expiry() -> None:
    cluster = FakeCluster(3)
    only_if_absent = set_message(
        b"key", b"1", level=Level.ALL, timeout_ms=500, ttl_ms=1_000, condition=WriteCondition.IF_ABSENT, context=None
    )
    assert cluster.ask("n1", [*only_if_absent])[:3:2] == [DONE, True]
    held = cluster.record("n1", b"key")
    assert held is not None
    assert not held[2] & packed.MAY_BE_OUTLIVED
    for node in cluster.nodes.values():
        node.engine.store.set_limit(1)
        node.engine.cleanup.collect(cluster.instant("n1").wall_ms)
        node.engine.store.set_limit(1 << 30)
    assert cluster.record("n1", b"key") is None
    assert cluster.ask("n1", [*only_if_absent])[:3:2] == [DONE, True]
    held = cluster.record("n1", b"key")
    assert held is not None
    assert held[2] & packed.MAY_BE_OUTLIVED, "what was evicted here may live on elsewhere"


def test_abandoned_writes_have_an_unknown_outcome_including_this_turns() -> None:
    """A node whose clock ran ahead removes its versions. None may be sent or acknowledged afterwards."""
    cluster = FakeCluster(3)
    cluster.run(1.0)
    cluster.paused.update(("n2", "n3"))
    assert (
        cluster.ask(
            "n1", set_message(b"begun", b"value", level=Level.QUORUM, timeout_ms=30_000, operation_id=b"id"), 0.0
        )
        is None
    )
    writer = cluster.nodes["n1"].writer
    writer.turn.effects = effects = Effects()
    partition = key_hash(b"gathered") >> writer.cluster.partition_shift
    route = writer.cluster.routes.route(partition)
    writer.set(1, (99, b"gathered", partition, route, RAW, b"value", 0, b"other"), Level.ALL, 30_000)
    writer.give_up()
    ended = [message for sent in effects.sends.values() for message in sent if message[0] == ERROR]
    assert [message[2] for message in ended] == [TimedOut.code] * 2
    assert not TimedOut.definite
    assert not any(isinstance(each, WriteGroup) for each in writer.in_flight.pending.values())
    assert len(writer.operations) == 0
    sends = len(effects.sends)
    writer.flush()
    assert len(effects.sends) == sends, "nothing is left to go out"


@pytest.mark.slow
@pytest.mark.parametrize("tags", [[], [b"tag"]], ids=["plain", "tagged"])
@pytest.mark.parametrize("place", [0, 3], ids=["owner", "fallback"])
def test_the_later_ttl_of_a_blind_addition_applies_to_all(place: int, tags: list[bytes]) -> None:
    """An isolated node's short TTL ends the whole collection, as it would on a healthy cluster."""
    numbers = {operation.name: number for number, operation in OPERATIONS.items()}
    cluster = FakeCluster(5)
    owners = cluster.owners(b"key")
    names = [*owners, *sorted(set(cluster.nodes) - set(owners))]
    for name in set(cluster.nodes) - {names[place]}:
        cluster.cut_link(names[place], name)
    cluster.run(3.0)
    assert cluster.ask(owners[1], [CALL, b"key", numbers["set.add"], [[b"old"]], Level.QUORUM])[2] == 1
    for member in (b"a", b"b"):
        addition = [CALL, b"key", numbers["set.add"], [[member]], Level.ONE, 500, 2_000, tags]
        assert cluster.ask(names[place], addition, 0.3)[2] == 1
    assert set(cluster.ask(names[place], [CALL, b"key", numbers["set.members"], [], Level.ONE])[2]) == {b"a", b"b"}
    cluster.run(4.0)
    cluster.heal()
    cluster.run(40.0)
    for name in cluster.nodes:
        assert cluster.ask(name, [CALL, b"key", numbers["set.members"], [], Level.QUORUM])[2] == []
