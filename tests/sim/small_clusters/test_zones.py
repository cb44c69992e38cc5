"""Nodes that fail or return together, and zones that are few or far."""

import socket
from contextlib import suppress

import pytest

from dynacache.core.observability.restart_gate import why_incomplete
from sim.world.network import Network
from tests.sim.small_clusters.events import START_S
from tests.sim.small_clusters.operating import logged, node_of
from tests.sim.small_clusters.redis_client import PORT

pytestmark = pytest.mark.slow


def race(cluster, host, nodes, keys):
    """Send `SET NX` for one key after another to all the nodes at once. Return the number of winners of each."""

    def send(connections, key):
        for connection in connections:
            with suppress(OSError):  # the node does not listen yet
                connection.send(f"SET {key} value NX\r\n".encode())

    races = []
    for key in keys:
        races.append([host.dial(socket.AF_INET, (node, PORT)) for node in nodes])
        cluster.world.heap.after(0.02, send, races[-1], key)
        cluster.advance(0.008)
    cluster.advance(4)
    return [sum(map(has_won, connections)) for connections in races]


def has_won(connection):
    with suppress(OSError):
        return connection.recv(999) == b"+OK\r\n"
    return False


@pytest.mark.parametrize("seed", [1, 2])
def test_two_nodes_that_return_together_give_one_winner(start, seed):
    cluster = start(seed=seed, redis_per_s=1, fsync="everysec")
    host = cluster.client().host
    machines = cluster.world.machines
    for gap_ms in range(10, 100, 15):
        cluster.fault("stop", node=["n2", "n3"])
        assert cluster.wait_until(lambda: machines["n2"].process is machines["n3"].process is None)
        cluster.advance(START_S)
        machines["n2"].start()
        cluster.advance(gap_ms / 1000)
        machines["n3"].start()
        winners = race(cluster, host, cluster.nodes, [f"key:{gap_ms}:{number}" for number in range(60)])
        assert max(winners) == 1
        assert sum(winners) > 40


@pytest.mark.parametrize("seed", [1, 2, 3])
def test_the_verdicts_of_a_returning_zone_give_the_others_no_second_winner(start, seed):
    cluster = start(9, seed=seed, zones=3, redis_per_s=1)
    host = cluster.client().host
    zone = cluster.settings.zones["z3"]
    others = [name for name in cluster.nodes if name not in zone]
    views = [node_of(cluster, name).members for name in zone]
    cluster.advance(5)
    cluster.partition(zone, others)
    assert cluster.wait_until(lambda: any(view.liveness(name) == "dead" for view in views for name in others))
    cluster.heal()
    assert set(race(cluster, host, others, [f"key:{number}" for number in range(100)])) == {1}


def test_beside_a_stopped_node_no_zone_acknowledges_a_write_alone(start):
    cluster = start(6, zones=["a", "b", "c"])
    cache = cluster.client(zone="a")
    keys = [f"key:{number}" for number in range(200)]
    cache.get_many(keys)
    cluster.fault("stop", node="n3")
    cluster.advance(10)
    cluster.partition(["a"], ["b", "c"])
    writes = {key: cache.begin.set(key, "new") for key in keys}
    cluster.advance(0.3)
    assert [key for key, write in writes.items() if write.done] == []


@pytest.mark.parametrize("round_trip_s", [0.12, 0.2])
def test_a_distant_zone_is_not_slow_and_passes_its_startup_probe(start, monkeypatch, round_trip_s):
    monkeypatch.setattr(Network, "_spans_zones", lambda _, source, target: "n3" in (source, target))
    cluster = start(zones=3, latency=0.0005, zone_latency=round_trip_s / 2)
    cache = cluster.client(zone="z1")
    reasons = []
    for step in range(40):
        cache.set_many({f"key:{step}:{number}": number for number in range(5)})
        cluster.advance(0.7)
        reasons.append(why_incomplete(node_of(cluster, "n3").reports.ready(), excuses_absent=True))
    assert not any(reasons[20:])


def test_within_a_zone_a_node_that_has_always_been_late_is_slow(start):
    cluster = start()
    cache = cluster.client()
    cluster.fault("delay", node="n3", extra_s=0.075)
    earlier = node_of(cluster, "n1")
    cluster.fault("stop", node="n1", down_s=1)
    assert cluster.wait_until(lambda: node_of(cluster, "n1") not in (None, earlier))
    for step in range(20):
        cache.set_many({f"key:{step}:{number}": number for number in range(5)})
        cluster.advance(0.7)
    assert node_of(cluster, "n1").links.link("n3").health.rules.name == "slow"


@pytest.mark.parametrize(("zones", "warns"), [(1, False), (2, True), (3, False)])
def test_each_node_reports_two_zones_once(start, zones, warns):
    cluster = start(4, zones=zones, joiners=1)
    cluster.fault("join", node="j1")
    assert cluster.wait_until(lambda: "j1" in node_of(cluster, "n1").members.table.voters)
    cluster.advance(5)
    assert ("add a third zone" in (node_of(cluster, "n1").reports.status()["zone_warning"] or "")) == warns
    assert len(logged(cluster, "placement.two_zones")) == len(cluster.nodes) * warns
