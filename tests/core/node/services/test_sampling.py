"""What a node reports of its requests: hot keys at the node they were sent to, misses by reason and prefix."""

from collections import Counter
from typing import Any

import attrs
import pytest

from dynacache.common.datatypes.operations import OPERATIONS
from dynacache.common.wire.marker_names import FLUSH
from dynacache.common.wire.messages import CALL, DELETE, GET, INVALIDATE, MISS, REPORT, RESULT, SET, TOUCH
from dynacache.config import Config
from dynacache.config.observability import ObservabilityConfig
from dynacache.config.storage import StorageSettings
from dynacache.core.node.services.sampling import REPORTED_PREFIXES_LIMIT
from dynacache.types import Level, MissReason
from tests.fake_cluster import FakeCluster
from tests.messages import set_message

NUMBERS = {operation.name: number for number, operation in OPERATIONS.items()}


def report(cluster: FakeCluster, name: str, topic: str) -> dict[str, Any]:
    """One node's report."""
    reported: dict[str, Any] = cluster.ask(name, [REPORT, topic], 0.0).report
    return reported


def test_misses_are_counted_by_reason_and_prefix() -> None:
    cluster = FakeCluster()
    cluster.ask("n1", [SET, b"user:1", 0, b"v"])
    cluster.ask("n1", [DELETE, b"user:1"])
    cluster.ask("n1", set_message(b"page:1", b"v", payload_flags=0, level=3, ttl_ms=1_000))
    cluster.run(3.0)
    for key, level in ((b"user:1", 1), (b"user:1", 2), (b"user:2", 2), (b"page:1", 1), (b"page:1", 2), (b"plain", 1)):
        assert cluster.ask("n1", [GET, key, level])[0] == MISS
    reported = report(cluster, "n1", "misses")
    assert {name: count for name, count in reported["by_reason"].items() if count} == {
        "deleted": 2,
        "never_written": 2,
        "expired": 2,
    }
    rows = {
        prefix: {name for name, count in by_reason.items() if count} for prefix, by_reason, _ in reported["prefixes"]
    }
    assert rows == {b"user": {"deleted", "never_written"}, b"page": {"expired"}, b"": {"never_written"}}
    assert not any(reported["other"].values())
    assert report(cluster, "n2", "misses")["by_reason"]["deleted"] == 0


def test_an_expired_value_is_distinguished_from_one_never_written() -> None:
    cluster = FakeCluster()
    cluster.ask("n2", set_message(b"brief", b"v", payload_flags=0, level=Level.ALL, ttl_ms=700))
    for seconds in (0.8, 5.0):
        cluster.run(seconds)
        for level in (Level.ONE, Level.QUORUM, Level.STRICT_QUORUM, Level.ALL):
            assert cluster.ask("n1", [GET, b"brief", level]).reason == MissReason.EXPIRED
    assert cluster.record("n1", b"brief") is None
    assert cluster.ask("n1", [GET, b"never", Level.QUORUM]).reason == MissReason.NEVER_WRITTEN


def test_rows_beyond_the_limit_are_reported_together() -> None:
    cluster = FakeCluster(1)
    cluster.ask_many("n1", [[GET, b"%d:x" % number] for number in range(REPORTED_PREFIXES_LIMIT + 30)])
    reported = report(cluster, "n1", "misses")
    assert len(reported["prefixes"]) == REPORTED_PREFIXES_LIMIT
    assert reported["other"]["never_written"] == 30


def test_the_delimiter_is_an_option() -> None:
    config = attrs.evolve(Config(), observability=ObservabilityConfig(prefix_delimiter="/"))
    cluster = FakeCluster(1, config)
    cluster.ask("n1", [GET, b"a:b/c"])
    reported = report(cluster, "n1", "misses")
    assert (reported["delimiter"], reported["prefixes"][0][0]) == ("/", b"a:b")


def test_hot_keys_are_reported_by_the_node_that_was_asked() -> None:
    cluster = FakeCluster()
    for _ in range(40):
        cluster.ask_many("n2", [[GET, b"hot"] for _ in range(50)], 0.05)
    top = report(cluster, "n2", "hot")["keys"]
    assert top[0][0] == b"hot"
    assert 500 < top[0][1] < 1_500
    assert report(cluster, "n1", "hot")["keys"] == []


@pytest.mark.parametrize("level", [Level.ONE, Level.QUORUM])
@pytest.mark.parametrize("nodes", [1, 3])
def test_collection_reads_count_as_misses_and_writes_do_not(nodes: int, level: Level) -> None:
    cluster = FakeCluster(nodes)

    def call(name: str, key: bytes, *arguments: Any) -> None:
        assert cluster.ask("n1", [CALL, key, NUMBERS[name], list(arguments), level, 500], 0.1)[0] == RESULT

    for key in (b"page:held", b"page:brief", b"page:deleted"):
        call("set.add", key, [b"member"])
    assert cluster.ask("n1", [TOUCH, b"page:brief", 700]).applied is True
    assert cluster.ask("n1", [DELETE, b"page:deleted"]).applied is True
    cluster.run(3.0)
    before = cluster.nodes["n1"].counters.hits
    for key in (b"page:held", b"page:brief", b"page:deleted", b"page:never"):
        call("set.size", key)
    call("set.contains", b"page:held", [b"another member"])
    call("set.size", b"set:never")
    call("set.remove", b"set:never", [b"member"])
    reported = report(cluster, "n1", "misses")
    assert {name: count for name, count in reported["by_reason"].items() if count} == {
        "expired": 1,
        "deleted": 1,
        "never_written": 2,
    }
    assert {prefix: sum(by_reason.values()) for prefix, by_reason, _ in reported["prefixes"]} == {b"page": 3, b"set": 1}
    assert cluster.nodes["n1"].counters.hits - before == 2, "a collection is found or not, whatever is in it"


def test_a_full_node_distinguishes_evicted_absent_and_flushed_keys() -> None:
    cluster = FakeCluster(1, attrs.evolve(Config(), storage=StorageSettings(limit_bytes=4_000_000, ghost_share=0.2)))
    for start in range(0, 16_000, 500):
        cluster.ask_many("n1", [[SET, b"page:%d" % each, 0, b"v" * 600] for each in range(start, start + 500)], 0.0)

    def reasons(prefix: bytes) -> Counter[MissReason]:
        replies = cluster.ask_many("n1", [[GET, prefix + b"%d" % each] for each in range(3_000)], 0.0)
        return Counter(reply.reason for reply in replies if reply[0] == MISS)

    assert cluster.nodes["n1"].engine.statistics().forgetful_partitions > 300
    before, never = reasons(b"page:"), reasons(b"never:")
    assert before[MissReason.EVICTED] > 0.9 * before.total()
    assert never[MissReason.NEVER_WRITTEN] > 0.8 * never.total()
    assert never[MissReason.EVICTED] < 5
    cluster.ask("n1", [INVALIDATE, FLUSH, b"", b""], 1.0)
    after, never = reasons(b"page:"), reasons(b"never:")
    assert after[MissReason.INVALIDATED] > 0.5 * after.total(), "all whose eviction time is known"
    assert not never[MissReason.INVALIDATED]
