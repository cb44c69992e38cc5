"""Sessions at the coordinator: which replicas answer, and the effect of clock skew."""

from typing import Any

import pytest

from dynacache.common.datatypes.operations import OPERATIONS
from dynacache.common.versioning.marks import make_mark, parse_mark
from dynacache.common.wire.messages import BATCH, CALL, DELETE, DONE, ERROR, GET, INCREMENT, MISS, NUMBER, TOUCH, VALUE
from dynacache.common.wire.metadata import META_SESSION_MARK
from dynacache.errors import InvalidRequest, NotEnoughReplicas, SessionAhead
from dynacache.types import Level, MissReason
from tests.fake_cluster import WALL_MS, FakeCluster
from tests.messages import set_message

STRICT = Level.STRICT_QUORUM
NUMBERS = {operation.name: number for number, operation in OPERATIONS.items()}
NEW = make_mark(0)


def get(cluster: FakeCluster, name: str, mark: bytes, key: bytes = b"key") -> Any:
    """Read in a session."""
    return cluster.ask(name, [GET, key, STRICT, 0, 0, None, mark])


def put(cluster: FakeCluster, name: str, value: bytes, mark: bytes = NEW, key: bytes = b"key", ttl_ms: int = 0) -> Any:
    """Write in a session."""
    return cluster.ask(name, set_message(key, value, level=STRICT, ttl_ms=ttl_ms, seen=mark))


def alone(cluster: FakeCluster) -> int:
    """Return how many session reads the local replica has answered alone."""
    return sum(node.counters.session_reads_alone for node in cluster.nodes.values())


def asked(cluster: FakeCluster) -> int:
    """Return how many reads the nodes have sent each other."""
    return sum(node.counters.replica_reads for node in cluster.nodes.values())


def test_a_replica_with_the_sessions_version_answers_alone() -> None:
    cluster = FakeCluster(3)
    written = put(cluster, "n1", b"value")
    assert written[0] == DONE
    reply = get(cluster, "n1", written.metadata[META_SESSION_MARK])
    assert (reply[0], reply.payload) == (VALUE, b"value")
    assert (alone(cluster), asked(cluster)) == (1, 1), "only the write has read"
    assert parse_mark(reply.metadata[META_SESSION_MARK])[1] == parse_mark(written.metadata[META_SESSION_MARK])[1]


def test_a_session_that_remembers_nothing_of_a_key_asks_a_strict_quorum() -> None:
    cluster = FakeCluster(3)
    put(cluster, "n1", b"value")
    assert get(cluster, "n2", NEW).payload == b"value"
    assert (alone(cluster), asked(cluster)) == (0, 2), "the write and the read"


def test_a_replica_that_is_behind_or_ahead_does_not_answer_alone() -> None:
    cluster = FakeCluster(3, repair=False)
    old = put(cluster, "n1", b"old").metadata[META_SESSION_MARK]
    cluster.cut_link("n1", "n3")
    cluster.cut_link("n2", "n3")
    new = put(cluster, "n1", b"new", old).metadata[META_SESSION_MARK]
    assert get(cluster, "n3", new).code == NotEnoughReplicas.code
    for node in cluster.nodes.values():
        for target, hinted, _ in list(node.hints.items()):
            node.hints.remove(target, hinted)
    cluster.heal()
    cluster.run(0.05)
    assert get(cluster, "n3", new).payload == b"new"
    assert get(cluster, "n1", old).payload == b"new"
    assert alone(cluster) == 0


def test_a_delete_that_the_session_saw_is_remembered_like_a_value() -> None:
    cluster = FakeCluster(3)
    put(cluster, "n1", b"value")
    deleted = cluster.ask("n1", [DELETE, b"key", STRICT, 0, 0, 0, None, None, NEW])
    assert (deleted[0], deleted.applied) == (DONE, True)
    before = asked(cluster)
    reply = get(cluster, "n1", deleted.metadata[META_SESSION_MARK])
    assert (reply[0], reply.reason) == (MISS, MissReason.DELETED)
    assert (alone(cluster), asked(cluster)) == (1, before)


def test_every_write_answers_with_a_mark_and_a_refused_one_with_no_version() -> None:
    cluster = FakeCluster(3)
    added = cluster.ask("n1", [INCREMENT, b"count", 2, STRICT, 0, 0, None, NEW])
    assert (added[0], added.value) == (NUMBER, 2)
    assert get(cluster, "n1", added.metadata[META_SESSION_MARK], b"count")[0] == VALUE
    put(cluster, "n1", b"value", ttl_ms=5_000)
    touched = cluster.ask("n1", [TOUCH, b"key", 60_000, STRICT, 0, NEW])
    assert get(cluster, "n1", touched.metadata[META_SESSION_MARK])[0] == VALUE
    assert alone(cluster) == 2
    refused = cluster.ask("n1", set_message(b"key", b"x", level=STRICT, condition=1, seen=NEW))
    assert refused.applied is False
    assert parse_mark(refused.metadata[META_SESSION_MARK])[1] == 0


@pytest.mark.slow
def test_a_session_sees_its_ttl_extension_at_a_replica_that_missed_it() -> None:
    cluster = FakeCluster(3, repair=False)
    put(cluster, "n1", b"value", ttl_ms=1_000)
    cluster.cut_link("n1", "n3")
    touched = cluster.ask("n1", [TOUCH, b"key", 60_000, STRICT, 0, NEW])[3][META_SESSION_MARK]
    cluster.run(1.5)
    cluster.heal()
    cluster.run(0.05)
    assert get(cluster, "n3", touched)[3] == b"value"


def test_a_sessions_write_supersedes_its_read_despite_a_slow_clock() -> None:
    """The second coordinator has received neither the first write nor its timestamp, so both versions are kept."""
    cluster = FakeCluster(3, wall_offset_ms={"n1": 400})
    cluster.paused = {"n3"}
    cluster.nodes["n1"].links.link("n3").health.set_slow(True)  # or the write would wait for its first owner
    seen = put(cluster, "n1", b"first").metadata[META_SESSION_MARK]
    cluster.paused = set()
    assert put(cluster, "n3", b"second", seen)[0] == DONE
    assert [get(cluster, name, seen).payload for name in cluster.nodes] == [b"second"] * 3


def test_a_value_that_the_session_saw_expire_is_expired_everywhere() -> None:
    cluster = FakeCluster(1, copies=1)
    put(cluster, "n1", b"value", ttl_ms=1_000)
    cluster.run(0.5)
    assert get(cluster, "n1", NEW)[0] == VALUE
    now_ms = cluster.instant("n1").wall_ms
    assert get(cluster, "n1", make_mark((now_ms + 400) << 16))[0] == MISS


def test_an_impossible_timestamp_is_refused_and_changes_nothing() -> None:
    cluster = FakeCluster(3)
    far = make_mark((WALL_MS + 10**9) << 16)
    for reply in (get(cluster, "n1", far), put(cluster, "n1", b"value", far)):
        assert (reply[0], reply.code) == (ERROR, SessionAhead.code)
    assert cluster.holders(b"key") == []
    assert put(cluster, "n1", b"value")[0] == DONE


@pytest.mark.parametrize("mark", [b"short", 5, "text"])
def test_the_error_for_a_malformed_mark_names_it(mark: Any) -> None:
    reply = get(FakeCluster(3), "n1", mark)
    assert (reply[0], reply.code) == (ERROR, InvalidRequest.code)
    assert "seen: got" in reply.text


def call(cluster: FakeCluster, name: str, mark: bytes, operation: str, *arguments: Any) -> tuple[Any, bytes]:
    """Do something to a collection in a session; return (result, mark)."""
    reply = cluster.ask(name, [CALL, b"key", NUMBERS[operation], list(arguments), STRICT, 0, 0, None, mark])
    return reply.result, reply.metadata[META_SESSION_MARK]


def test_a_replica_with_the_sessions_collection_answers_alone() -> None:
    cluster = FakeCluster(3)
    _, mark = call(cluster, "n1", NEW, "set.add", [b"a"])
    assert parse_mark(mark)[1] == 0, "the whole collection has not reached a quorum"
    found, mark = call(cluster, "n1", mark, "set.members")
    assert (found, alone(cluster)) == ([b"a"], 0)
    assert call(cluster, "n2", mark, "set.size")[0] == 1
    assert alone(cluster) == 1
    before = asked(cluster)
    call(cluster, "n1", mark, "set.add", [b"b"])
    assert asked(cluster) == before + 1, "a strict write always reads first"
    assert call(cluster, "n2", mark, "set.size")[0] == 2
    assert alone(cluster) == 1


@pytest.mark.parametrize("in_batch", [False, True])
def test_a_replica_that_missed_a_sessions_overwrite_does_not_count_the_old_value(in_batch: bool) -> None:
    cluster = FakeCluster(3, repair=False)
    cluster.ask("n3", [INCREMENT, b"key", 5, Level.ALL])
    cluster.cut_link("n1", "n3")
    cluster.cut_link("n2", "n3")
    mark = cluster.ask("n1", set_message(b"key", b"\x64", payload_flags=0, level=STRICT, seen=NEW)).metadata[
        META_SESSION_MARK
    ]
    for node in cluster.nodes.values():
        for target, hinted, _ in list(node.hints.items()):
            node.hints.remove(target, hinted)
    cluster.heal()
    cluster.run(0.05)
    if in_batch:
        assert cluster.ask("n3", [BATCH, [[INCREMENT, b"key", 1]], STRICT, 0, mark]).answers[0][1] == 101
    else:
        assert cluster.ask("n3", [INCREMENT, b"key", 1, STRICT, 0, 0, None, mark]).value == 101
    assert get(cluster, "n1", NEW).payload == b"\x65"


@pytest.mark.parametrize("in_batch", [False, True])
def test_a_session_removes_what_it_saw_at_a_replica_that_missed_it(in_batch: bool) -> None:
    cluster = FakeCluster(3, repair=False)
    call(cluster, "n1", NEW, "set.add", [b"a"])
    cluster.cut_link("n1", "n3")
    cluster.cut_link("n2", "n3")
    call(cluster, "n1", NEW, "set.add", [b"b"])
    for node in cluster.nodes.values():
        for target, hinted, _ in list(node.hints.items()):
            node.hints.remove(target, hinted)
    found, mark = call(cluster, "n1", NEW, "set.members")
    assert sorted(found) == [b"a", b"b"]
    cluster.heal()
    cluster.run(0.05)
    if in_batch:
        removal = [CALL, b"key", NUMBERS["set.remove"], [[b"b"]]]
        assert cluster.ask("n3", [BATCH, [removal], STRICT, 0, mark]).answers[0][1] == 1
    else:
        assert call(cluster, "n3", mark, "set.remove", [b"b"])[0] == 1
    assert call(cluster, "n1", NEW, "set.members")[0] == [b"a"]
