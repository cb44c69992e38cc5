"""The fast path of reads gives the same result as the general one, with one message to one peer."""

import attrs
import pytest

from dynacache.common.namespaces.names import qualify
from dynacache.common.wire.codec import pack_message
from dynacache.common.wire.messages import (
    DELETE,
    DONE,
    ERROR,
    FORWARD_REPLY,
    FRAME_LIMIT_BYTES,
    GET,
    MISS,
    READ,
    READ_REPLY,
    VALUE,
    WRITE,
)
from dynacache.config import Config, CoordinationConfig
from dynacache.errors import Overloaded
from dynacache.types import Level, MissReason
from tests.fake_cluster import FakeCluster
from tests.messages import set_message


def _loaded(config: Config | None = None) -> FakeCluster:
    cluster = FakeCluster(3, config or Config())
    cluster.ask_many(
        "n1", [set_message(b"key %d" % index, b"value %d" % index, level=Level.QUORUM) for index in range(40)]
    )
    cluster.seen.clear()
    return cluster


def test_level_one_is_answered_from_the_local_replica() -> None:
    cluster = _loaded()
    assert cluster.ask("n2", [GET, b"key 1", Level.ONE]).payload == b"value 1"
    assert [content for *_, content in cluster.seen if content[0] == READ] == []


def test_a_batch_at_quorum_is_one_message_to_one_peer() -> None:
    cluster = _loaded()
    replies = cluster.ask_many("n2", [[GET, b"key %d" % index, Level.QUORUM] for index in range(40)])
    assert [reply.payload for reply in replies] == [b"value %d" % index for index in range(40)]
    read_messages = [content for *_, content in cluster.seen if content[0] == READ]
    assert len(read_messages) == 1
    assert not any(content[0] == WRITE for *_, content in cluster.seen), "equal replicas need no repair"


def test_the_answer_for_equal_versions_carries_no_record() -> None:
    cluster = _loaded()
    cluster.ask("n2", [GET, b"key 1", Level.QUORUM])
    answers = [content.answers for *_, content in cluster.seen if content[0] == READ + 1]
    assert answers == [[True]]


def test_successive_batches_rotate_over_the_owners() -> None:
    cluster = _loaded()
    for _ in range(6):
        cluster.ask("n2", [GET, b"key 1", Level.QUORUM])
    asked = [target for _, target, _, content in cluster.seen if content[0] == READ]
    assert {name: asked.count(name) for name in ("n1", "n3")} == {"n1": 3, "n3": 3}


@pytest.mark.parametrize("level", [Level.ONE, Level.QUORUM, Level.STRICT_QUORUM, Level.ALL])
def test_plain_and_flagged_reads_agree(level: int) -> None:
    cluster = _loaded()
    for key in (b"key 1", b"nothing"):
        plain = cluster.ask("n3", [GET, key, level])
        flagged = cluster.ask("n3", [GET, key, level, 0, 2])
        assert plain[0] == flagged[0]
        assert plain[2:] == flagged[2 : len(plain)]


def test_a_key_that_every_replica_misses() -> None:
    cluster = _loaded()
    reply = cluster.ask("n1", [GET, b"nothing", Level.QUORUM])
    assert (reply[0], reply.reason) == (MISS, MissReason.NEVER_WRITTEN)


@pytest.mark.slow
@pytest.mark.parametrize("is_owner", [True, False])
def test_replies_between_nodes_fit_a_frame(is_owner: bool) -> None:
    cluster = FakeCluster(4)
    keys = [qualify("", b"{large}%d" % number) for number in range(3)]
    owners = cluster.owners(keys[0])
    (stranger,) = set(cluster.nodes) - set(owners)
    for key in keys:
        assert cluster.ask(owners[0], set_message(key, bytes(15 << 20), level=Level.ALL), 1.0)[0] == DONE
        cluster.nodes[owners[0]].engine.store.remove(cluster.partition(key), key)
    cluster.seen.clear()
    asked = owners[0] if is_owner else stranger
    replies = cluster.ask_many(asked, [[GET, key, Level.QUORUM] for key in keys], 1.0)
    assert [reply[0] for reply in replies] == [VALUE] * 3
    sent = [message for _, _, _, message in cluster.seen if message[0] in (READ_REPLY, FORWARD_REPLY)]
    assert sent
    assert max(len(pack_message(message)) for message in sent) < FRAME_LIMIT_BYTES


def test_the_limit_of_requests_in_flight_refuses_definitely() -> None:
    cluster = _loaded(Config(coordination=CoordinationConfig(pending_limit=1)))
    cluster.paused = {"n2", "n3"}
    assert cluster.ask("n1", [GET, b"key 2", Level.ALL], 0.0) is None
    for message in ([GET, b"key 1", Level.ALL], set_message(b"key 1", b"new", level=Level.QUORUM)):
        reply = cluster.ask("n1", message, 0.0)
        assert (reply[0], reply.code) == (ERROR, Overloaded.code)
    cluster.paused = set()
    cluster.run(1.0)
    reply = cluster.ask("n1", [GET, b"key 1", Level.QUORUM])
    assert (reply[0], reply.payload) == (VALUE, b"value 1")


@pytest.mark.parametrize("flags", [0, 1], ids=["plain", "with metadata"])
def test_a_frame_full_of_reads_of_large_values_is_bounded(flags: int) -> None:
    cluster = FakeCluster(3, attrs.evolve(Config(), coordination=CoordinationConfig(turn_reply_limit_bytes=100_000)))
    cluster.ask("n1", set_message(b"large", b"x" * 40_000, level=Level.ALL))
    replies = cluster.ask_many("n1", [[GET, b"large", Level.ONE, 0, flags] for _ in range(10)])
    assert [reply[0] for reply in replies] == [VALUE] * 3 + [ERROR] * 7
    assert {reply.code for reply in replies[3:]} == {Overloaded.code}
    assert cluster.ask("n1", [GET, b"large", Level.ONE])[0] == VALUE, "the next turn starts anew"


@pytest.mark.parametrize("level", [Level.ONE, Level.QUORUM, Level.STRICT_QUORUM, Level.ALL])
def test_a_sole_owner_reports_the_same_miss_on_both_read_paths(level: int) -> None:
    cluster = FakeCluster(1, copies=1)
    node = cluster.nodes["n1"]
    cluster.ask("n1", set_message(b"deleted", b"", level=Level.ONE))
    cluster.ask("n1", [DELETE, b"deleted", Level.ONE])
    cluster.ask("n1", set_message(b"expired", b"", level=Level.ONE, ttl_ms=2_000))
    cluster.run(5.0)
    cluster.ask("n1", set_message(b"evicted", b"", level=Level.ONE))
    node.engine.store.set_limit(node.engine.store.usage().total_bytes - 1)
    node.engine.cleanup.collect(node.turn.now_ms)
    reasons = []
    for key in (b"nothing", b"deleted", b"expired", b"evicted"):
        plain, recorded = cluster.ask("n1", [GET, key, level]), node.turn.misses.last(key)
        flagged, recorded_by_operation = cluster.ask("n1", [GET, key, level, 0, 2]), node.turn.misses.last(key)
        assert plain[0] == flagged[0] == MISS
        assert plain.reason == flagged.reason
        assert recorded is not None
        assert recorded_by_operation is not None
        assert recorded | {"at_ms": 0} == recorded_by_operation | {"at_ms": 0}
        reasons.append(plain.reason)
    assert reasons == [MissReason.NEVER_WRITTEN, MissReason.DELETED, MissReason.EXPIRED, MissReason.EVICTED]
    assert node.turn.counters.misses == 8
