"""Keys in use regain evicted replicas, and a read keeps a replica that it could not confirm."""

import pytest

from dynacache.common.wire.messages import (
    DONE,
    FLAG_METADATA,
    FLAG_RECORD,
    GET,
    INCREMENT,
    MISS,
    READ,
    RESULT,
    SET,
    VALUE,
    WRITE,
)
from dynacache.common.wire.metadata import META_FILL_TOKEN
from dynacache.common.wire.peers import BELOW_WATERMARK
from dynacache.core.coordinator.upkeep.keys_in_use import CHECKS_LIMIT, CHECKS_PER_S, SHORT_COOLDOWN_S
from dynacache.core.versioning.records.packed import RAW, strip_local
from dynacache.errors import InvalidRequest
from dynacache.types import Level
from tests.fake_cluster import FakeCluster
from tests.messages import set_message

KEY = b"hot"
TRACE_S = 13.0


def without_replicas(*evicting, keys=(KEY,), **options):
    """Return a cluster in which some nodes have evicted keys behind their watermarks, and anti-entropy is off."""
    cluster = FakeCluster(3, **options)
    for node in cluster.nodes.values():
        del node.background.cores["exchange"]
    assert {
        reply[0]
        for reply in cluster.ask_many(
            "n1", [set_message(key, b"\x07", payload_flags=0, level=Level.ALL) for key in keys]
        )
    } == {DONE}
    cluster.run(0.01)
    for name in evicting:
        engine = cluster.nodes[name].engine
        for key in keys:
            engine.absence.evict(cluster.partition(key), key)
            engine.absence.inherit_watermark(cluster.partition(key), cluster.instant(name).wall_ms << 16)
    cluster.run(TRACE_S)
    return cluster


def read_at_one(cluster, keys, seconds):
    for _ in range(int(seconds * 10)):
        replies = cluster.ask_many("n1", [[GET, key, Level.ONE] for key in keys], 0.1)
        assert {reply[0] for reply in replies} == {VALUE}


@pytest.mark.parametrize(("asked", "level"), [("n3", Level.ONE), ("n3", Level.QUORUM), ("n1", Level.ALL)])
def test_a_confirmed_hit_is_stored_on_the_replica_that_abstained(asked, level):
    cluster = without_replicas("n3")
    assert cluster.ask(asked, [GET, KEY, level])[0] == VALUE
    cluster.kill("n2")
    assert [cluster.ask(name, [GET, KEY, Level.QUORUM])[0] for name in ("n1", "n3")] == [VALUE] * 2


def test_a_cache_fill_is_stored_again_where_only_its_ghost_is_left():
    cluster = FakeCluster(3, repair=False)
    cluster.run(2.0)
    token = cluster.ask("n1", [GET, KEY, Level.QUORUM, 0, FLAG_METADATA]).metadata[META_FILL_TOKEN]
    assert cluster.ask("n1", set_message(KEY, b"loaded", level=Level.ALL, fill=token)).applied is True
    assert cluster.nodes["n3"].engine.evictor.evict_one()
    assert cluster.ask("n1", [GET, KEY, Level.ALL]).payload == b"loaded"
    assert cluster.holders(KEY) == ["n1", "n2", "n3"]


@pytest.mark.slow
def test_hits_at_level_one_bring_many_keys_back_to_an_owner_that_is_never_asked():
    keys = [b"hot:%d" % number for number in range(300)]
    cluster = without_replicas("n3", keys=keys)
    cluster.ask("n3", [SET, b"other", RAW, b""])
    cluster.ask("n3", [GET, b"other", Level.ONE], 11.0)  # its touch digest reports that it evicts
    read_at_one(cluster, keys, 7.0)
    assert sum("n3" in cluster.holders(key) for key in keys) >= 285


@pytest.mark.slow
@pytest.mark.parametrize("is_evicting", [False, True])
def test_background_reads_are_few_while_nothing_is_missing_and_none_before_any_eviction(is_evicting):
    keys = [b"hot:%d" % number for number in range(300)]
    cluster = without_replicas(keys=keys)
    cluster.nodes["n1"].cluster.is_evicting = is_evicting
    cluster.seen.clear()
    read_at_one(cluster, keys, 2.0)
    asked = sum(len(message[5]) // 2 for _, target, _, message in cluster.seen if (message[0], target) == (READ, "n2"))
    assert (asked > 0) == is_evicting
    assert asked <= CHECKS_LIMIT + 2 * CHECKS_PER_S


def test_a_key_is_checked_once_per_cooldown():
    cluster = without_replicas()
    cluster.nodes["n1"].cluster.is_evicting = True
    read_at_one(cluster, [KEY] * 20, SHORT_COOLDOWN_S * 0.8)
    assert 1 <= cluster.nodes["n1"].statistics()["in_use_checked"] <= 2


def test_a_key_in_use_that_is_evicted_again_is_back_within_two_seconds():
    cluster = without_replicas()
    cluster.nodes["n1"].cluster.is_evicting = True
    for _ in range(3):
        assert cluster.nodes["n3"].engine.evictor.evict_one()
        read_at_one(cluster, [KEY] * 20, 1.5)
        assert cluster.holders(KEY) == ["n1", "n2", "n3"]


def test_an_export_restores_nothing():
    cluster = without_replicas("n3")
    assert cluster.ask("n1", [GET, KEY, Level.ALL, 0, FLAG_RECORD])[0] == RESULT
    assert cluster.holders(KEY) == ["n1", "n2"]


def repair(cluster, record, began_ms):
    node, inbound = cluster.nodes["n3"], cluster.inbound("n3", "n1")
    head = [WRITE, 999_999, cluster.instant("n1").wall_ms << 16, node.cluster.digest, 1_000, None]
    effects = node.handle(cluster.instant("n3"), [(inbound, [[*head, [KEY, record], False, False, began_ms << 16]])])
    return effects.sends[inbound][0][3]


def test_a_replica_refuses_a_repair_whose_read_began_before_its_watermark():
    cluster = without_replicas("n3")
    record = strip_local(cluster.record("n1", KEY))
    watermark_ms = cluster.nodes["n3"].engine.absence.watermark(cluster.partition(KEY)) >> 16
    assert repair(cluster, record, watermark_ms - 1) == [[0, BELOW_WATERMARK]]
    assert repair(cluster, record, watermark_ms + 400) == [[0, BELOW_WATERMARK]], "clocks may differ by this much"
    assert repair(cluster, b"junk", watermark_ms + 600) == [[0, InvalidRequest.code]]
    assert cluster.holders(KEY) == ["n1", "n2"]
    assert repair(cluster, record, watermark_ms + 600) is None
    assert cluster.holders(KEY) == ["n1", "n2", "n3"]


def with_an_owner_away():
    cluster = without_replicas("n3", pinned=True)
    cluster.cut_link("n2", "n1")
    cluster.cut_link("n2", "n3")
    return cluster


def test_a_read_keeps_a_replica_that_an_absent_owner_may_confirm_later():
    cluster = with_an_owner_away()
    assert [cluster.ask(name, [GET, KEY, Level.QUORUM])[0] for name in ("n1", "n3")] == [MISS] * 2
    assert cluster.holders(KEY) == ["n1", "n2"]
    cluster.heal()
    cluster.run(0.1)
    assert cluster.ask("n3", [GET, KEY, Level.QUORUM])[0] == VALUE


def test_an_update_does_not_build_on_a_replica_that_its_read_could_not_confirm():
    cluster = with_an_owner_away()
    assert cluster.ask("n1", [INCREMENT, KEY, 1, Level.STRICT_QUORUM]).value == 1


def test_a_replica_that_all_other_owners_abstain_on_is_evicted():
    cluster = without_replicas("n2", "n3")
    assert cluster.ask("n1", [GET, KEY, Level.QUORUM])[0] == MISS
    assert cluster.holders(KEY) == []


def test_exports_and_the_reads_of_peers_do_not_make_a_key_count_as_in_use():
    cluster = without_replicas("n3")
    for node in cluster.nodes.values():
        node.cluster.is_evicting = True
    for _ in range(20):
        cluster.ask("n1", [GET, KEY, Level.ALL, 0, FLAG_RECORD])
    cluster.run(1.0)
    assert [node.statistics()["in_use_checked"] for node in cluster.nodes.values()] == [0, 0, 0]
    assert cluster.holders(KEY) == ["n1", "n2"]
