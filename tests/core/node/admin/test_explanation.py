"""What `explain` reports of a key, without changing it."""

import msgpack

from dynacache.common.versioning.actors import ActorIssuer
from dynacache.common.wire.messages import CALL, DELETE, ERROR, GET, REPORT
from dynacache.core.versioning.records import packed
from dynacache.types import Level
from tests.fake_cluster import FakeCluster
from tests.messages import set_message

RAW = 1


def test_a_record_is_reported_with_its_clock_and_expiry() -> None:
    cluster = FakeCluster(5, repair=False)
    owners = cluster.owners(b"key")
    cluster.ask(owners[0], set_message(b"key", b"value", level=Level.ALL, ttl_ms=60_000))
    reported = cluster.ask(owners[1], [REPORT, "explain", b"key"]).report
    assert reported["owners"] == owners
    assert reported["role"] == "owner"
    assert (reported["warming"], reported["stale"], reported["hints"], reported["last_miss"]) == (
        False,
        False,
        [],
        None,
    )
    record = reported["copy"]["record"]
    assert record["found"] is True
    assert record["expire_ms"] - record["updated_ms"] == 60_000
    assert [each["kind"] for each in record["versions"]] == ["value"]
    assert record["versions"][0]["payload_bytes"] == 5
    assert len(record["context"]) == 1
    (other,) = sorted(set(cluster.nodes) - set(owners))[:1]
    assert cluster.nodes[other].reports.explain(b"key")["role"] == "not an owner"
    assert cluster.nodes[other].reports.explain(b"key")["copy"]["held"] is False


def test_a_collection_is_reported_by_type() -> None:
    cluster = FakeCluster(3, repair=False)
    cluster.ask("n1", [CALL, b"key", 16, [[b"a", b"b"]], Level.ALL])
    record = cluster.nodes["n2"].reports.explain(b"key")["copy"]["record"]
    assert record["found"] is True
    assert record["members"] == 2
    assert [each["kind"] for each in record["versions"]] == ["set"]


def test_deletes_evictions_and_misses_are_reported() -> None:
    cluster = FakeCluster(3, repair=False)
    cluster.ask("n1", set_message(b"key", b"value", level=Level.ALL))
    cluster.ask("n1", [DELETE, b"key", Level.ALL])
    cluster.run(2.0)
    cluster.ask("n1", [GET, b"key", Level.QUORUM])
    reported = cluster.nodes["n1"].reports.explain(b"key")
    assert reported["copy"]["record"]["tombstone_age_ms"] > 1_900
    assert reported["last_miss"]["reason"] == "deleted"
    cluster.ask("n1", set_message(b"gone", b"value", level=Level.ALL))
    engine = cluster.nodes["n1"].engine
    engine.store.set_limit(engine.store.usage().total_bytes - 1)
    engine.cleanup.collect(engine.store.now_ms)
    copy = cluster.nodes["n1"].reports.explain(b"gone")["copy"]
    assert (copy["held"], copy["evicted"]) == (False, True)
    assert copy["evicted_version_ms"] > 0


def test_siblings_and_hints_are_reported() -> None:
    cluster = FakeCluster(3, repair=False)
    cluster.cut_link("n1", "n3")
    cluster.cut_link("n2", "n3")
    cluster.ask("n1", set_message(b"key", b"value", level=Level.QUORUM, timeout_ms=100), 0.2)
    node = cluster.nodes["n1"]
    other = packed.write(None, ActorIssuer(77), node.turn.clock.last, 0, RAW, b"other", 1)[1]
    node.local.merge(cluster.partition(b"key"), b"key", other)
    reported = node.reports.explain(b"key")
    assert len(reported["copy"]["record"]["versions"]) == 2
    assert [hint["target"] for hint in reported["hints"]] == ["n3"]
    assert reported["hints"][0]["counted"] is False
    assert msgpack.unpackb(msgpack.packb(reported)) == reported, "the report can be encoded"


def test_explain_changes_nothing() -> None:
    cluster = FakeCluster(3, repair=False)
    cluster.ask("n1", set_message(b"key", b"value", level=Level.ALL, ttl_ms=1_000))
    cluster.nodes["n1"].turn.now_ms += 5_000
    before = cluster.nodes["n1"].engine.statistics()
    assert cluster.nodes["n1"].reports.explain(b"key")["copy"]["record"]["found"] is False
    assert cluster.nodes["n1"].engine.statistics() == before


def test_explain_requires_a_key() -> None:
    cluster = FakeCluster(1)
    for message in ([REPORT, "explain"], [REPORT, "explain", "text"], [REPORT, "explain", b""]):
        reply = cluster.ask("n1", message)
        assert reply[0] == ERROR
        assert "expected a key" in reply.text
