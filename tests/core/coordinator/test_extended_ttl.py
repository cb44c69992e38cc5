"""A version whose TTL a disconnected node has extended does not outlive the write that replaces it."""

from itertools import product

import pytest

from dynacache.common.wire.messages import CALL, DONE, FLAG_METADATA, GET, INCREMENT, MISS, RESULT, TOUCH, VALUE, WRITE
from dynacache.common.wire.metadata import META_FILL_TOKEN
from dynacache.core.storage.records import is_tombstone
from dynacache.core.versioning.records.packed import RAW, SLIDING
from dynacache.types import Level, MissReason, WriteCondition
from tests.core.coordinator.interruptions import (
    ADD,
    KEY,
    MEMBERS,
    NUMBERS,
    OLD,
    after_healing,
    expiry,
    interrupted,
    isolate_once_extended,
)
from tests.fake_cluster import FakeCluster
from tests.messages import set_message


def assert_stays_gone(cluster, name):
    cluster.run(8.0)
    cluster.heal()
    cluster.run(0.01)
    assert [cluster.ask(name, [GET, KEY, Level.STRICT_QUORUM], 0.02)[0] for _ in range(2)] == [MISS] * 2
    cluster.run(3.0)
    assert [cluster.ask(each, [GET, KEY, Level.ALL])[0] for each in cluster.nodes] == [MISS] * 3


@pytest.mark.slow
@pytest.mark.parametrize("kind", OLD)
@pytest.mark.parametrize("ttl_ms", [600_000, 0])
@pytest.mark.parametrize(("writer", "level"), [(1, Level.QUORUM), (2, Level.QUORUM), (2, Level.STRICT_QUORUM)])
def test_a_touch_on_an_isolated_node(kind, ttl_ms, writer, level):
    cluster = FakeCluster(3)
    owners = cluster.owners(KEY)
    cluster.ask(owners[0], list(OLD[kind]))
    before = expiry(cluster, owners[0])
    cluster.ask(owners[0], [TOUCH, KEY, ttl_ms], 0.0)
    isolate_once_extended(cluster, owners[0], before)
    assert cluster.ask(owners[writer], set_message(KEY, b"new", level=level, ttl_ms=3_000))[0] == DONE
    assert_stays_gone(cluster, owners[0])


@pytest.mark.parametrize("overwritten_after_s", [0.0, 4.0])
def test_an_addition_that_extends_a_collection_on_an_isolated_node(overwritten_after_s):
    cluster = FakeCluster(3)
    first, second, _ = cluster.owners(KEY)
    cluster.ask(first, list(OLD["set"]))
    before = expiry(cluster, first)
    cluster.ask(first, [CALL, KEY, ADD, [[b"\x01more"]], Level.QUORUM, 0, 600_000], 0.0)
    isolate_once_extended(cluster, first, before)
    cluster.run(overwritten_after_s)
    assert cluster.ask(second, set_message(KEY, b"new", level=Level.QUORUM, ttl_ms=3_000))[0] == DONE
    assert_stays_gone(cluster, first)


@pytest.mark.parametrize("kind", [*OLD, "addition"])
def test_a_replica_that_missed_an_extension_does_not_undo_it_with_its_tombstone(kind):
    cluster = FakeCluster(3)
    first, _, last = cluster.owners(KEY)
    cluster.ask(first, list(OLD.get(kind, OLD["set"])))
    assert cluster.ask(first, [TOUCH, KEY, 3_000]).applied is True
    for other in cluster.nodes.keys() - {last}:
        cluster.cut_link(last, other)
    addition = [CALL, KEY, ADD, [[b"\x01more"]], Level.QUORUM, 0, 600_000]
    assert cluster.ask(first, addition if kind == "addition" else [TOUCH, KEY, 600_000])[2]
    read = [GET, KEY, Level.ALL] if kind in ("value", "counter") else [CALL, KEY, MEMBERS, [], Level.ALL]
    before = cluster.ask(first, [*read[:-1], Level.QUORUM], 6.0)
    assert is_tombstone(cluster.record(last, KEY))
    cluster.heal()
    for name in (last, first, last):
        cluster.run(1.0)
        after = cluster.ask(name, list(read))
        assert (after[0], sorted(after[-1])) == (before[0], sorted(before[-1]))
    assert before[0] in (VALUE, RESULT)


@pytest.mark.parametrize("writing_owners", [1, 2])
@pytest.mark.parametrize("is_created_again", [False, True])
def test_changes_of_members_survive_an_extension_that_their_side_of_a_partition_missed(
    writing_owners, is_created_again
):
    cluster = FakeCluster(4)
    owners = cluster.owners(KEY)
    fallback = next(iter(cluster.nodes.keys() - set(owners)))
    writing = owners[:2] if writing_owners == 2 else [owners[0], fallback]
    cluster.ask(owners[0], [CALL, KEY, ADD, [[b"\x01kept", b"\x01removed"]], Level.ALL, 0, 14_000])
    for name, other in product(writing, cluster.nodes.keys() - set(writing)):
        cluster.cut_link(name, other)
    cluster.run(8.0)
    assert cluster.ask(owners[0], [CALL, KEY, ADD, [[b"\x01added"]], Level.QUORUM]).result == 1
    assert cluster.ask(owners[0], [CALL, KEY, NUMBERS["set.remove"], [[b"\x01removed"]], Level.QUORUM]).result == 1
    if is_created_again:
        cluster.run(7.0)
        assert cluster.ask(owners[2], [CALL, KEY, ADD, [[b"\x01new"]], Level.QUORUM, 0, 600_000]).result == 1
    else:
        assert cluster.ask(owners[2], [TOUCH, KEY, 600_000]).applied is True
    cluster.run(8.0)
    assert is_tombstone(cluster.record(owners[0], KEY))
    if writing_owners == 1:
        cluster.kill(owners.pop(0))  # the fallback node's hint is all that is left of the changes
    cluster.heal()
    cluster.run(30.0)
    expected = [b"\x01new"] if is_created_again else [b"\x01added", b"\x01kept"]
    for name in owners:
        assert sorted(cluster.ask(name, [CALL, KEY, MEMBERS, [], Level.ONE]).result) == expected


@pytest.mark.slow
@pytest.mark.parametrize("kind", [*OLD, "unread set"])
@pytest.mark.parametrize("ttl_ms", [600_000, 0])
@pytest.mark.parametrize(
    "look", [[GET, KEY, Level.QUORUM], [TOUCH, KEY, 1_000], set_message(KEY, b"", condition=WriteCondition.IF_PRESENT)]
)
def test_an_interrupted_touch_does_not_revive_a_key_that_was_seen_expired(kind, ttl_ms, look):
    cluster, owners = interrupted(kind, [TOUCH, KEY, ttl_ms])
    reply = cluster.ask(owners[1], list(look))
    assert [reply[0], reply[2]] in ([MISS, MissReason.EXPIRED], [DONE, False])
    assert {reply[0] for reply in after_healing(cluster, [GET, KEY, Level.QUORUM, 0, FLAG_METADATA])} == {MISS}


@pytest.mark.parametrize("kind", ["set", "unread set"])
@pytest.mark.parametrize("is_created_again", [False, True])
def test_an_interrupted_addition_does_not_revive_members_that_were_seen_expired(kind, is_created_again):
    cluster, owners = interrupted(kind, [CALL, KEY, ADD, [[b"\x01late"]], Level.QUORUM, 0, 600_000])
    members = [CALL, KEY, MEMBERS, [], Level.QUORUM]
    if is_created_again:
        assert cluster.ask(owners[1], [CALL, KEY, ADD, [[b"\x01new"]], Level.QUORUM]).result == 1
    else:
        assert cluster.ask(owners[1], list(members)).result == []
    for reply in after_healing(cluster, members):
        assert set(reply.result) - {b"\x01late"} == ({b"\x01new"} if is_created_again else set())


def test_an_interrupted_touch_does_not_add_an_expired_count_to_the_next():
    cluster, owners = interrupted("counter", [TOUCH, KEY, 600_000])
    assert cluster.ask(owners[1], [INCREMENT, KEY, 1]).value == 1
    assert {reply.payload for reply in after_healing(cluster, [GET, KEY, Level.QUORUM])} == {b"\x01"}


def test_an_expiry_is_confirmed_once_and_keeps_a_fill_token_valid():
    cluster = FakeCluster(3)
    cluster.ask("n1", list(OLD["value"]))
    cluster.ask("n1", [TOUCH, KEY, 3_000], 4.0)
    token, writes = cluster.ask("n1", [GET, KEY, Level.ONE, 0, FLAG_METADATA]).metadata[META_FILL_TOKEN], []
    for name in ("n1", "n1", "n2", "n3"):
        cluster.seen.clear()
        assert cluster.ask(name, [GET, KEY, Level.QUORUM])[0] == MISS
        writes.append(sum(message[0] == WRITE for *_, message in cluster.seen))
    assert writes == [2, 0, 0, 0]
    assert cluster.ask("n2", set_message(KEY, b"new", tags=[], fill=token)).applied is True
    assert cluster.ask("n3", [GET, KEY, Level.ALL]).payload == b"new"


@pytest.mark.parametrize("writer", ["n2", "n3"])
def test_a_sliding_ttl_renewed_on_an_isolated_node(writer):
    cluster = FakeCluster(3)
    cluster.ask("n1", set_message(KEY, b"old", payload_flags=RAW | SLIDING, level=Level.ALL, ttl_ms=12_000), 11.0)
    before = expiry(cluster, "n1")
    assert cluster.ask("n1", [GET, KEY, Level.ONE], 0.0)[0] == VALUE
    isolate_once_extended(cluster, "n1", before)
    assert cluster.ask(writer, set_message(KEY, b"new", level=Level.QUORUM, ttl_ms=1_500))[0] == DONE
    assert_stays_gone(cluster, "n1")


@pytest.mark.parametrize("writer", [1, 2])
@pytest.mark.parametrize("delay_s", [0.0, 0.0005, 0.0015, 0.0025])
def test_a_write_concurrent_with_the_touch(writer, delay_s):
    cluster = FakeCluster(3)
    owners = cluster.owners(KEY)
    cluster.ask(owners[0], list(OLD["value"]))
    cluster.cut_link(owners[0], owners[writer])
    cluster.ask(owners[0], [TOUCH, KEY, 600_000], delay_s)
    cluster.ask(owners[writer], set_message(KEY, b"new", level=Level.QUORUM, ttl_ms=3_000), 0.0042 - delay_s)
    cluster.cut_link(owners[0], owners[3 - writer])
    cluster.run(8.0)
    cluster.heal()
    cluster.run(0.01)
    assert not [reply for name in owners if (reply := cluster.ask(name, [GET, KEY, Level.QUORUM], 0.02))[-1] == b"old"]


def test_only_the_first_extension_of_a_version_needs_the_extra_write():
    cluster = FakeCluster(3)
    first = cluster.owners(KEY)[0]
    cluster.ask(first, list(OLD["value"]))
    writes = []
    for ttl_ms in (10_000, 20_000):
        cluster.seen.clear()
        assert cluster.ask(first, [TOUCH, KEY, ttl_ms]).applied is True
        writes.append(sum(message[0] == WRITE for *_, message in cluster.seen))
    assert writes == [3, 2]
    assert cluster.nodes[first].counters.read_repairs == 0


def test_keys_that_were_never_extended_or_have_one_replica_expire_without_a_tombstone():
    for size, touches in ((3, False), (1, True)):
        cluster = FakeCluster(size)
        cluster.ask("n1", list(OLD["value"]))
        if touches:
            assert cluster.ask("n1", [TOUCH, KEY, 2_800]).applied is True
        cluster.ask("n1", set_message(KEY, b"new", level=Level.ALL, ttl_ms=3_000), 6.0)
        assert cluster.holders(KEY) == []
