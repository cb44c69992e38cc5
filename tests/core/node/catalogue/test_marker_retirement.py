"""Beyond their limits markers are retired: unrelated values stay, and invalidated ones never return."""

import gc

import pytest

from dynacache.common.namespaces.names import prefix
from dynacache.common.wire.marker_names import ALL_TAGS, PATTERN, TAG
from dynacache.common.wire.messages import (
    CALL,
    DONE,
    FLAG_METADATA,
    GET,
    INCREMENT,
    INVALIDATE,
    VALUE,
    WRITE,
    WRITE_ACK,
)
from dynacache.common.wire.metadata import META_FILL_TOKEN
from dynacache.common.wire.peers import WHOLE_GROUP
from dynacache.core.node.catalogue import marker_retirement
from dynacache.core.node.catalogue.invalidate import PACED_PER_S
from dynacache.core.versioning.records import packed
from dynacache.errors import NotReady, Overloaded
from dynacache.types import Level
from tests.core.coordinator.transaction.collection_requests import NUMBERS
from tests.core.node.catalogue.few_markers import LIMIT, RETIRE_S, small
from tests.core.node.catalogue.invalidations import found, invalidate, put
from tests.fake_cluster import FakeCluster
from tests.messages import named, set_message

KINDS = {"tag": (TAG, b"%s"), "prefix": (PATTERN, b"%s:*"), "pattern": (PATTERN, b"%s:?*")}
"""Each invalidates the values that ``store`` wrote under a name."""
OTHER = prefix("other") + b"kept:1"


def store(cluster: FakeCluster, node: str, name: bytes, level: int = Level.ALL) -> bytes:
    put(cluster, node, name + b":1", name, level=level)
    return name + b":1"


def overflow(cluster: FakeCluster, node: str, kind: str, first: bytes, level: int = Level.QUORUM) -> None:
    """Invalidate one name and then so many others that it is retired."""
    code, form = KINDS[kind]
    names = [first, *(b"%s-%d" % (first, number) for number in range(4 * LIMIT - 2))]
    cluster.ask(node, [INVALIDATE, code, b"", form % first, level], 0.3)
    replies = cluster.ask_many(node, [[INVALIDATE, code, b"", form % name, level] for name in names[1:]], 0.3)
    assert {reply[0] for reply in replies} == {DONE}
    cluster.run(RETIRE_S)
    assert not cluster.nodes[node].engine.invalidation.markers.get(code, b"", form % first)


def isolate(cluster: FakeCluster, name: str) -> None:
    for other in cluster.nodes.keys() - {name}:
        cluster.cut_link(name, other)


def visible(cluster: FakeCluster, key: bytes, level: int = Level.QUORUM) -> list[bool]:
    return [found(cluster, name, key, level) for name in cluster.nodes]


@pytest.mark.slow
@pytest.mark.parametrize("kind", KINDS)
@pytest.mark.parametrize("size", [1, 3])
def test_unrelated_values_stay_in_every_namespace(kind: str, size: int) -> None:
    cluster = small(size, size)
    kept, gone = store(cluster, "n1", b"kept"), store(cluster, "n1", b"gone")
    put(cluster, "n1", OTHER, b"kept")
    assert cluster.ask("n1", [INVALIDATE, TAG, b"other", b"nobody"])[0] == DONE
    overflow(cluster, "n1", kind, b"gone")
    assert cluster.holders(kept) == cluster.holders(OTHER) == list(cluster.nodes)
    assert all(visible(cluster, kept))
    assert not any(visible(cluster, gone))
    pulls = [node.catalogue_sync.full_pulls for node in cluster.nodes.values()]
    cluster.run(60.0)
    assert pulls == [node.catalogue_sync.full_pulls for node in cluster.nodes.values()]
    for node in cluster.nodes.values():
        assert node.engine.invalidation.markers.count <= (3 * LIMIT if kind == "pattern" else LIMIT) + 1
        assert node.statistics()["epochs_missed"] == node.statistics()["epochs_folded"] == 0


@pytest.mark.slow
@pytest.mark.parametrize("kind", KINDS)
@pytest.mark.parametrize("copies", [2, 3])
def test_a_node_that_missed_retired_markers_evicts_and_gets_the_valid_values_back(kind: str, copies: int) -> None:
    cluster = small(3, copies)
    names = [b"kept%d" % number for number in range(6)]
    kept = [store(cluster, "n1", name) for name in names]
    gone = [b"gone:%d" % number for number in range(6)]
    for key in gone:
        put(cluster, "n1", key, b"gone")
    cluster.run(2.0)
    isolate(cluster, "n3")
    overflow(cluster, "n1", kind, b"gone", Level.ONE)
    cluster.heal()
    cluster.run(1.0)
    for key in gone:
        assert not any(visible(cluster, key, Level.ONE) + visible(cluster, key))
    assert all(all(visible(cluster, key)) for key in kept)
    assert [name for name, note in cluster.notes if note.event == "invalidations.missed"] == ["n3"]
    cluster.run(60.0)
    assert all(len(cluster.holders(key)) == copies for key in kept)
    assert not any(any(visible(cluster, key)) for key in gone)
    assert all(node.engine.store.usage() == node.engine.store.recount() for node in cluster.nodes.values())


@pytest.mark.parametrize("level", [Level.QUORUM, Level.STRICT_QUORUM])
@pytest.mark.parametrize("reader", ["n1", "n3"])
def test_reads_miss_at_the_moment_a_node_returns(reader: str, level: int) -> None:
    cluster = small()
    gone = store(cluster, "n1", b"gone")
    isolate(cluster, "n3")
    overflow(cluster, "n1", "tag", b"gone")
    cluster.heal()
    cluster.cut_link("n1", "n2")
    cluster.cut_link("n2", "n3")
    flags = (0, FLAG_METADATA)
    replies = cluster.ask_many(reader, [[GET, gone, level, 0, each] for each in flags], 2.0)
    assert VALUE not in [reply[0] for reply in replies]
    assert cluster.record("n1", gone) is None


def test_counters_and_collections_of_a_returning_node_are_evicted_whole() -> None:
    cluster = small()
    for name in (b"kept", b"gone"):
        assert cluster.ask("n3", [INCREMENT, name + b":n", 5, Level.ALL]).value == 5
        assert cluster.ask("n3", [CALL, name + b":s", NUMBERS["set.add"], [[b"a", b"b"]], Level.ALL]).result == 2
    isolate(cluster, "n3")
    overflow(cluster, "n1", "prefix", b"gone")
    cluster.heal()
    cluster.run(3.0)
    for name, total, size in ((b"kept", 6, 3), (b"gone", 1, 1)):
        assert cluster.ask("n3", [INCREMENT, name + b":n", 1, Level.QUORUM]).value == total
        assert cluster.ask("n3", [CALL, name + b":s", NUMBERS["set.add"], [[b"c"]], Level.QUORUM]).result == 1
        for node in cluster.nodes:
            assert len(cluster.ask(node, [CALL, name + b":s", NUMBERS["set.members"], [], Level.QUORUM]).result) == size


def test_hints_do_not_bring_back_values_on_either_side() -> None:
    cluster = small()
    isolate(cluster, "n3")
    put(cluster, "n1", b"majority", b"gone", level=Level.QUORUM)
    put(cluster, "n3", b"minority", b"gone", level=Level.ONE)
    kept = store(cluster, "n1", b"kept", Level.QUORUM)
    overflow(cluster, "n1", "tag", b"gone")
    assert [key for _, key, _ in cluster.nodes["n1"].hints.items()] == [kept]
    cluster.heal()
    cluster.run(60.0)
    assert cluster.holders(b"majority") == cluster.holders(b"minority") == []
    assert cluster.holders(kept) == ["n1", "n2", "n3"]


def test_a_hint_is_checked_against_markers_that_only_its_target_has_retired() -> None:
    cluster = small()
    isolate(cluster, "n3")
    put(cluster, "n1", b"k", b"gone", level=Level.QUORUM)
    assert invalidate(cluster, "n1", TAG, b"gone")[0] == DONE
    cluster.heal()
    cluster.run(30.0)
    assert not [message for _, target, _, message in cluster.seen if target == "n3" and message[0] == WRITE]


def test_old_records_are_refused_from_a_peer_until_it_has_caught_up() -> None:
    cluster = small()
    gone = store(cluster, "n3", b"gone")
    old = packed.wire(cluster.record("n3", gone) or b"")
    isolate(cluster, "n3")
    overflow(cluster, "n1", "tag", b"gone")
    put(cluster, "n3", b"new", b"gone", level=Level.ONE)
    new = packed.wire(cluster.record("n3", b"new") or b"")
    cluster.heal()
    node, connection = cluster.nodes["n1"], cluster.inbound("n1", "n3")
    for key, record, refusal in ((gone, old, [[WHOLE_GROUP, NotReady.code]]), (b"new", new, None)):
        write = [WRITE, 7, node.turn.clock.last, node.cluster.digest, 1_000, None, [key, record]]
        effects = node.handle(cluster.instant("n1"), [(connection, [write])])
        assert [named(message).exceptions for message in effects.sends[connection] if message[0] == WRITE_ACK] == [
            refusal
        ]
        assert (cluster.record("n1", key) is None) == (refusal is not None)


def test_invalidations_of_an_isolated_node_take_effect_after_it_has_retired_them() -> None:
    cluster = small()
    gone = store(cluster, "n1", b"gone")
    put(cluster, "n1", b"untagged")
    isolate(cluster, "n3")
    overflow(cluster, "n3", "tag", b"gone", Level.ONE)
    cluster.heal()
    cluster.run(30.0)
    assert cluster.holders(gone) == []
    assert cluster.holders(b"untagged") == ["n1", "n2", "n3"]


@pytest.mark.slow
def test_old_tagged_values_survive_a_rolling_restart_and_watermarks_do_too() -> None:
    cluster = small(4)
    kept = [store(cluster, "n1", b"kept%d" % number) for number in range(4)]
    gone = [key for key in (b"gone:%d" % number for number in range(8)) if "n4" in cluster.owners(key)]
    for key in gone:
        put(cluster, "n1", key, b"gone")
    isolate(cluster, "n4")
    overflow(cluster, "n1", "tag", b"gone")
    for name in ("n1", "n2", "n3"):
        cluster.kill(name)
        cluster.restart(name)
        cluster.run(15.0)
    cluster.heal()
    cluster.run(40.0)
    assert gone
    assert not any(cluster.holders(key) for key in gone)
    assert all(len(cluster.holders(key)) == 3 for key in kept)


def test_a_fill_from_before_a_retired_marker_is_refused() -> None:
    cluster = small(1, 1)
    token = cluster.ask("n1", [GET, b"k", Level.QUORUM, 0, FLAG_METADATA]).metadata[META_FILL_TOKEN]
    overflow(cluster, "n1", "tag", b"gone")
    assert cluster.ask("n1", set_message(b"k", b"v", tags=[b"gone"], fill=token)).applied is False


def test_namespaces_beyond_the_watermark_limit_are_folded(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(marker_retirement, "WATERMARKS_LIMIT", 0)
    cluster = small(1, 1)
    overflow(cluster, "n1", "tag", b"gone")
    assert cluster.nodes["n1"].engine.invalidation.markers.get(ALL_TAGS, b"")


def test_watermarks_and_authors_expire() -> None:
    cluster = small()
    for node in cluster.nodes.values():
        node.markers.retention_ms = 30_000
    kept = store(cluster, "n1", b"kept")
    overflow(cluster, "n1", "tag", b"gone")
    cluster.run(80.0)
    for node in cluster.nodes.values():
        assert not node.markers.log.watermarks
        assert not node.markers.log.authors
    overflow(cluster, "n1", "tag", b"again")
    assert cluster.holders(kept) == ["n1", "n2", "n3"]
    assert not any(node.statistics()["epochs_missed"] for node in cluster.nodes.values())


@pytest.mark.slow
def test_a_node_that_returns_with_expired_watermarks_causes_no_evictions() -> None:
    cluster = small()
    for node in cluster.nodes.values():
        node.markers.retention_ms = 30_000
    kept = store(cluster, "n1", b"kept")
    overflow(cluster, "n1", "tag", b"gone")
    isolate(cluster, "n3")
    cluster.paused.add("n3")
    cluster.run(80.0)
    cluster.heal()
    cluster.paused.clear()
    cluster.run(5.0)
    assert cluster.holders(kept) == ["n1", "n2", "n3"]
    assert not any(node.statistics()["epochs_missed"] for node in cluster.nodes.values())


def test_invalidations_are_paced_while_markers_wait_to_be_retired() -> None:
    cluster = small(1, 1)
    cluster.ask_many("n1", [[INVALIDATE, TAG, b"", b"first%d" % number] for number in range(2 * LIMIT)], 0.1)
    burst = [[INVALIDATE, TAG, b"", b"t%d" % number, 0, 400] for number in range(PACED_PER_S // 4)]
    replies = cluster.ask_many("n1", burst, 0.5)
    accepted = sum(reply[0] == DONE for reply in replies)
    assert accepted == pytest.approx(PACED_PER_S * 0.2, rel=0.02)
    assert {reply.code for reply in replies[accepted:]} == {Overloaded.code}


@pytest.mark.slow
def test_invalidations_leave_no_reference_cycles() -> None:
    """The server rarely runs a full collection, so cycles would pile up."""
    cluster = small()
    gc.collect()
    gc.disable()
    try:
        overflow(cluster, "n1", "tag", b"gone")
        assert gc.collect() < 4 * LIMIT
    finally:
        gc.enable()
