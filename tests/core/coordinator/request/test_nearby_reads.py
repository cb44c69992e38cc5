"""With local reads, a node answers or forwards the reads of Redis and HTTP clients within its zone."""

import pytest

from dynacache.common.wire.messages import DONE, GET, GET_HITS, MISS, VALUE
from dynacache.config import Config
from tests.core.node.direct.rig import plain
from tests.fake_cluster import CLIENT
from tests.local_reads import zoned

ZONES = "aabc"
ELSEWHERE = {"n3", "n4"}


def _key_of(cluster, owner):
    """Return a key that an owner in zone a holds, and whose first owner is in another zone."""
    keys = (b"k%d" % number for number in range(99))
    return next(key for key in keys if owner in cluster.owners(key)[1:])


def _stays_in_the_zone(cluster, messages):
    cluster.paused = ELSEWHERE
    replies = cluster.ask_many("n1", messages, 0.0025)
    cluster.paused = set()
    cluster.run(0.1)
    return replies if all(replies) else None


@pytest.mark.parametrize("owner", ["n1", "n2"])
@pytest.mark.parametrize("protocol", ["redis", "http"])
def test_hits_and_misses_take_one_hop_at_most(protocol, owner):
    cluster = zoned(ZONES)
    cluster.connect("n1", protocol)
    key = _key_of(cluster, owner)
    assert _stays_in_the_zone(cluster, [[GET, key]])[0][0] == MISS
    assert cluster.ask("n3", plain(key))[0] == DONE
    assert [reply[0] for reply in _stays_in_the_zone(cluster, [[GET, key] for _ in range(5)])] == [VALUE] * 5
    (hits,) = _stays_in_the_zone(cluster, [[GET_HITS, [key], 0, 0, True]])
    assert hits.payloads == [b"v"]


@pytest.mark.parametrize("given", [{"config": Config()}, {}])
def test_without_the_setting_or_for_a_native_client_a_read_is_forwarded_to_the_first_owner(given):
    cluster = zoned(ZONES, **given)
    cluster.connect("n1", "http" if given else "native")
    assert _stays_in_the_zone(cluster, [[GET, _key_of(cluster, "n2")]]) is None


def test_a_pinned_key_is_read_at_its_first_owner():
    cluster = zoned(ZONES)
    cluster.connect("n1", "redis")
    key = _key_of(cluster, "n2")
    cluster.nodes["n1"].router.policies[CLIENT].pins.add(key)
    assert _stays_in_the_zone(cluster, [[GET, key]]) is None


def test_a_write_does_not_overtake_the_read_before_it():
    cluster = zoned(ZONES)
    cluster.connect("n1", "redis")
    key = _key_of(cluster, "n2")
    cluster.ask("n1", plain(key, b"old"))
    cluster.block("n1", "n2")
    rids = range(cluster.next_rid, cluster.next_rid + 4)
    cluster.ask_many("n1", [[GET, key], [GET, key], plain(key, b"new"), [GET, key]], 0.05)
    cluster.heal()
    cluster.run(0.05)
    replies = [cluster.replies[rid][0] for rid in rids]
    assert [reply[-1] for reply in replies] == [b"old", b"old", True, b"new"]


@pytest.mark.parametrize("fault", ["kill", "pause"])
def test_reads_go_elsewhere_while_the_zones_owner_is_away_and_then_return(fault):
    cluster = zoned(ZONES)
    cluster.connect("n1", "redis")
    key = _key_of(cluster, "n2")
    cluster.ask("n1", plain(key, b"old"))
    if fault == "kill":
        cluster.kill("n2")
    else:
        cluster.paused = {"n2"}
    assert cluster.ask("n1", [GET, key], 1.5)[-1] == b"old"
    cluster.run(2.0)
    assert cluster.ask("n1", plain(key, b"new"))[0] == DONE
    assert cluster.ask("n1", [GET, key], 0.01)[-1] == b"new"
    if fault == "kill":
        cluster.restart("n2")
    cluster.paused = set()
    for _ in range(150):
        assert cluster.ask("n1", [GET, key], 0.1)[-1] == b"new"
    assert _stays_in_the_zone(cluster, [[GET, key]])[0][-1] == b"new"
