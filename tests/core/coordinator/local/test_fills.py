"""Fills: a value loaded after a miss is stored only if nothing happened to the key since the miss."""

from typing import Any

import pytest

from dynacache.common.placement.partitions import fingerprint
from dynacache.common.wire.marker_names import FLUSH, PATTERN, TAG
from dynacache.common.wire.messages import DELETE, DONE, ERROR, FLAG_METADATA, GET, INVALIDATE, MISS, SET, VALUE
from dynacache.common.wire.metadata import META_CONTEXT, META_FILL_TOKEN, META_TAGS
from dynacache.config import Config, CoordinationConfig, StorageSettings
from dynacache.core.coordinator.local.fills import fill_token, may_fill, parse_fill
from dynacache.core.versioning.records.fill_tokens import make_fill_token
from dynacache.errors import InvalidContext, InvalidRequest
from dynacache.types import Level, MissReason
from tests.core.coordinator.local.fill_requests import fill, miss
from tests.fake_cluster import FakeCluster
from tests.messages import set_message


def shown(cluster: FakeCluster, name: str, key: bytes = b"k") -> bytes | None:
    reply = cluster.ask(name, [GET, key, Level.QUORUM])
    assert reply[0] in (VALUE, MISS)
    return reply.payload if reply[0] == VALUE else None


def test_a_fill_is_stored_when_nothing_happened() -> None:
    cluster = FakeCluster(3)
    token = miss(cluster, "n1", b"k")
    assert fill(cluster, "n2", b"k", token, b"t")[:1] == [DONE]
    assert [shown(cluster, name) for name in ("n1", "n2", "n3")] == [b"loaded"] * 3
    reply = cluster.ask("n3", [GET, b"k", Level.QUORUM, 0, FLAG_METADATA])
    assert reply.metadata[META_TAGS] == [b"t"]
    assert META_FILL_TOKEN not in reply.metadata


def test_a_fill_after_a_delete_is_stored_too() -> None:
    cluster = FakeCluster(3)
    cluster.ask("n1", set_message(b"k", b"old", level=Level.QUORUM))
    cluster.ask("n1", [DELETE, b"k", Level.QUORUM])
    token = miss(cluster, "n2", b"k")
    assert fill(cluster, "n3", b"k", token).applied is True
    assert shown(cluster, "n1") == b"loaded"


def test_a_fill_does_not_hide_a_later_write_that_was_evicted() -> None:
    cluster = FakeCluster(1, Config(storage=StorageSettings(limit_bytes=2_000_000)))
    keys = [b"k%d" % number for number in range(20)]
    tokens = {key: miss(cluster, "n1", key) for key in keys}
    for key in keys:
        cluster.ask("n1", set_message(key, b"newer", level=Level.ONE), 0.0)
    for number in range(20_000):
        cluster.ask("n1", set_message(b"other%d" % number, bytes(100), level=Level.ONE), 0.0)
    gone = [key for key in keys if shown(cluster, "n1", key) is None]
    assert gone
    assert [fill(cluster, "n1", key, tokens[key]).applied for key in gone] == [False] * len(gone)
    assert fill(cluster, "n1", b"new", miss(cluster, "n1", b"new")).applied is True


@pytest.mark.parametrize("full", ["n1", "n2"])
def test_a_restart_takes_a_fill_that_one_source_has_evicted(full: str) -> None:
    cluster = FakeCluster(3)
    fill(cluster, "n1", b"k", miss(cluster, "n1", b"k"))
    assert cluster.nodes[full].engine.evictor.evict_one()
    cluster.kill("n3")
    cluster.restart("n3")
    cluster.run(8.0)
    assert cluster.record("n3", b"k") is not None


def test_a_fill_token_from_an_earlier_cluster_is_refused() -> None:
    cluster = FakeCluster(1)
    founded = cluster.nodes["n1"].fill_limits.founded_ms << 16
    before, since = (make_fill_token(None, fingerprint(b"k"), time) for time in (founded - 1, founded))
    assert fill(cluster, "n1", b"k", before).applied is False
    assert fill(cluster, "n1", b"k", since).applied is True


@pytest.mark.parametrize(
    "after",
    [
        set_message(b"k", b"newer", level=Level.QUORUM),
        [DELETE, b"k", Level.QUORUM],
        [INVALIDATE, TAG, b"", b"t", Level.QUORUM],
        [INVALIDATE, PATTERN, b"", b"k*", Level.QUORUM],
        [INVALIDATE, FLUSH, b"", b"", Level.QUORUM],
        [INVALIDATE, FLUSH, b"", b"", Level.QUORUM, 0, False],
    ],
)
@pytest.mark.parametrize("wait_s", [0.2, 3.0])
def test_a_fill_is_refused_if_the_key_changed_after_its_miss(after: list[Any], wait_s: float) -> None:
    cluster = FakeCluster(3)
    token = miss(cluster, "n1", b"k")
    cluster.run(0.01)
    assert cluster.ask("n2", list(after), wait_s)[0] == DONE
    assert fill(cluster, "n3", b"k", token, b"t").applied is False
    assert shown(cluster, "n1") == (b"newer" if after[0] == SET else None)
    cluster.run(1.0)
    if after[0] != SET:
        token = miss(cluster, "n1", b"k")
        assert fill(cluster, "n3", b"k", token, b"t").applied is True, "the next one is begun after it"
        assert shown(cluster, "n2") == b"loaded"


@pytest.mark.parametrize(
    "after",
    [[DELETE, b"k", Level.ONE], set_message(b"k", b"newer", level=Level.ONE), [INVALIDATE, TAG, b"", b"t", Level.ONE]],
)
def test_a_slow_fill_across_a_network_partition_is_dropped_when_it_heals(after: list[Any]) -> None:
    cluster = FakeCluster(3)
    token = miss(cluster, "n1", b"k")
    cluster.run(1.0)
    for other in ("n2", "n3"):
        cluster.cut_link("n1", other)
    assert cluster.ask("n2", list(after))[0] == DONE
    assert fill(cluster, "n1", b"k", token, b"t", level=Level.ONE).applied is True, "n1 cannot know"
    assert cluster.ask("n1", [GET, b"k", Level.ONE])[0] == VALUE
    cluster.heal()
    cluster.run(20.0)
    for name in cluster.nodes:
        assert shown(cluster, name) == (b"newer" if after[0] == SET else None)
    if after[0] == INVALIDATE:
        assert cluster.holders(b"k") == [], "no replica holds it any more"


def test_a_token_expires_and_is_bound_to_its_key() -> None:
    cluster = FakeCluster(3, Config(coordination=CoordinationConfig(fill_lifetime_ms=2_000)))
    token = miss(cluster, "n1", b"k")
    assert fill(cluster, "n1", b"other", token)[:1] == [ERROR]
    assert cluster.ask("n1", set_message(b"k", b"x", level=2, condition=1, fill=token)).code == InvalidRequest.code
    cluster.run(3.0)
    assert fill(cluster, "n1", b"k", token).applied is False


def test_a_token_dated_in_the_future_is_refused() -> None:
    cluster = FakeCluster(1, copies=1)
    node = cluster.nodes["n1"]
    token = fill_token(node.turn, b"k", None)
    read = parse_fill(node.turn, b"k", token)
    assert may_fill(node.local, node.fill_limits, 0, b"k", read, (), None, 0)
    assert not may_fill(node.local, node.fill_limits, 0, b"k", read, (), None, read.time), (
        "something newer was evicted elsewhere"
    )
    node.turn.clock.last -= 10_000 << 16
    with pytest.raises(InvalidContext, match="ahead"):
        parse_fill(node.turn, b"k", token)


def test_an_invalidated_value_is_a_miss_for_that_reason() -> None:
    cluster = FakeCluster(3)
    cluster.ask("n1", set_message(b"k", b"v", level=Level.ALL, tags=[b"t"]))
    cluster.run(1.0)
    assert cluster.ask("n2", [INVALIDATE, TAG, b"", b"t", Level.QUORUM])[0] == DONE
    for name in cluster.nodes:
        for level in (Level.ONE, Level.QUORUM, Level.ALL):
            assert cluster.ask(name, [GET, b"k", level]).reason == MissReason.INVALIDATED


@pytest.mark.parametrize("is_forgotten", [False, True])
def test_invalidating_a_version_keeps_only_a_fill_that_is_known_to_be_later(is_forgotten: bool) -> None:
    """A fill that has not seen the version may have been loaded before it, and a version has no timestamp to tell."""
    cluster = FakeCluster(3)
    cluster.ask("n1", set_message(b"k", b"old", level=Level.ALL, ttl_ms=1_000))
    version = cluster.ask("n1", [GET, b"k", Level.ALL, 0, FLAG_METADATA]).metadata[META_CONTEXT]
    if is_forgotten:
        cluster.run(4.0)
    else:
        cluster.ask("n1", [DELETE, b"k", Level.ALL])
    assert fill(cluster, "n1", b"k", miss(cluster, "n1", b"k")).applied is True
    cluster.ask("n1", [DELETE, b"k", Level.ALL, 0, 0, 0, version])
    assert shown(cluster, "n1") == (None if is_forgotten else b"loaded")
