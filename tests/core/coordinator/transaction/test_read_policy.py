"""A TTL change reads a quorum, so it reaches a write that the first owner has missed."""

import pytest

from dynacache.common.wire.messages import CALL, DELETE, DONE, GET, MISS, PAYLOAD_RAW, SET, VALUE
from dynacache.core.events import Disconnected
from dynacache.types import Level
from tests.core.coordinator.ttl_requests import KEY, KINDS, NUMBERS, add, has_old_content, increment, touch
from tests.fake_cluster import FakeCluster

SOON_S = 0.02
both_kinds = pytest.mark.parametrize("create", [increment, add])


def cluster_with(*requests):
    cluster = FakeCluster(3)
    cluster.run(2)
    owners = cluster.owners(KEY)
    for request in requests:
        cluster.ask(owners[0], request, SOON_S)
    return cluster, owners


@pytest.mark.parametrize("kind", ["counter", "set"])
@pytest.mark.parametrize("last_ms", [1_000, 60_000, 0])
def test_a_ttl_change_outlasts_its_coordinator(kind, last_ms):
    cluster, (first, second, _) = cluster_with(KINDS[kind][0](0))
    for ttl_ms in (2_000, 0, 9_000, 60_000 if last_ms == 1_000 else 1_000, last_ms):
        assert cluster.ask(second, touch(ttl_ms), SOON_S)[::2] == [DONE, True]
    cluster.kill(first)
    cluster.run(1.5)
    assert has_old_content(cluster, second, kind) == (last_ms != 1_000)


@both_kinds
@pytest.mark.parametrize("is_deleted", [False, True])
def test_a_touch_sees_a_write_that_a_silent_partition_kept_from_the_first_owner(create, is_deleted):
    cluster, (first, second, third) = cluster_with(create(), touch(60_000))
    cluster.cut.add(frozenset((first, second)))
    assert cluster.ask(second, [DELETE, KEY] if is_deleted else [SET, KEY, PAYLOAD_RAW, b"new"], 0.6)[0] == DONE
    assert not cluster.nodes[first].cluster.is_lagging
    assert cluster.ask(first, touch(2_000), 0.6)[::2] == [DONE, not is_deleted]
    assert cluster.ask(third, [GET, KEY, Level.QUORUM])[0] == (MISS if is_deleted else VALUE)
    cluster.run(2)
    assert cluster.ask(third, [GET, KEY, Level.QUORUM])[0] == MISS


@both_kinds
def test_a_touch_sees_a_write_that_a_one_sided_reset_kept_from_the_first_owner(create):
    cluster, (first, second, third) = cluster_with(create(), touch(60_000))
    cluster.cut.add(frozenset((first, second)))
    cluster.tell(second, Disconnected(cluster.nodes[second].cluster.links.by_node[first].connection))
    assert cluster.ask(second, [SET, KEY, PAYLOAD_RAW, b"new"], SOON_S)[0] == DONE
    assert cluster.ask(first, touch(2_000), 0.6)[::2] == [DONE, True]
    assert cluster.ask(third, [GET, KEY, Level.QUORUM])[0] == VALUE
    cluster.run(2)
    assert cluster.ask(third, [GET, KEY, Level.QUORUM])[0] == MISS


def test_writes_and_touches_of_one_turn_share_a_record_and_keep_their_replies():
    def remove():
        return [CALL, KEY, NUMBERS["set.remove"], [[b"\x01more"]], Level.QUORUM]

    def requests():
        return [add(), touch(9_000), remove(), touch(9_000), add(), touch(0), touch("bad"), touch(1_000), add()]

    apart, (first, second, _) = cluster_with(add())
    expected = [apart.ask(first, request, SOON_S)[::2] for request in requests()]
    cluster, _ = cluster_with(add())
    before = cluster.nodes[second].counters.replica_writes
    assert [reply[::2] for reply in cluster.ask_many(first, requests(), SOON_S)] == expected
    assert cluster.nodes[second].counters.replica_writes == before + 1
    for members in ([b"\x01more"], []):
        assert cluster.ask(second, [CALL, KEY, NUMBERS["set.members"], []], 1.1).result == members
