"""A small ``set_many`` goes to few owners, but only if each write waits for its first owner."""

from itertools import permutations

import pytest

from dynacache import RetryPolicy
from dynacache.client.routing.gathering import fewest_owners
from dynacache.client.routing.health.endpoints import Endpoint
from dynacache.namespaces.names import prefix
from dynacache.types import Level
from dynacache.wire.messages import SET
from dynacache.wire.replies import Topology
from dynacache.wire.rows import build
from tests.client.io.fake_node import FakeCluster
from tests.client.io.shells import SHELLS, run
from tests.client.routers import FIVE, KEYS, owners_of, router_of


def informed(own_levels=(), version=9):
    router = router_of()
    router.steering.learn(own_levels, version)
    return router


def test_each_key_goes_to_one_of_its_owners_whatever_the_order():
    router = informed()
    for start in range(0, 40, 4):
        keys = KEYS[start : start + 4]
        chosen = router.coordinators_of(keys, 0)
        assert all(chosen[key].node_id in owners_of(key) for key in keys)
        assert all(router.coordinators_of(order, 0) == chosen for order in permutations(keys))


def test_a_shared_owner_wins_and_otherwise_the_first():
    a, b, c, d, e = (Endpoint(("host", port)) for port in range(5))
    assert fewest_owners({b"x": (a, b), b"y": (c, b), b"z": (d, e)}) == {b"x": b, b"y": b, b"z": d}


@pytest.mark.parametrize("level", Level)
def test_only_quorum_writes_are_gathered(level):
    assert bool(informed().coordinators_of(KEYS[:5], level)) == (level is Level.QUORUM)


@pytest.mark.parametrize(("own_levels", "version"), [(None, 9), ([b""], 9), ((), 2), ((), None), ((), "9")])
def test_other_levels_and_old_clusters_keep_the_first_owner(own_levels, version):
    assert not informed(own_levels, version).coordinators_of(KEYS[:5], 0)


def test_a_namespace_with_own_levels_or_a_layout_keeps_the_first_owner():
    router = informed([prefix("own")], version=1_000)
    router.update(FIVE.to_wire(), {}, 0.0, slotted=["slots"])
    for name in ("own", "slots", "usual"):
        assert bool(router.coordinators_of([prefix(name) + key for key in KEYS[:5]], 0)) == (name == "usual")


@pytest.mark.parametrize(
    "doubt",
    [
        lambda owner: owner.failed(0.0),
        lambda owner: owner.ping_waited(0.1),
        lambda owner: owner.reported(0.0, alive=False, is_slow=False, is_isolated=False),
        lambda owner: owner.reported(0.0, alive=True, is_slow=True, is_isolated=False),
        lambda owner: owner.reported(0.0, alive=True, is_slow=False, is_isolated=True),
    ],
)
def test_nothing_is_gathered_while_an_owner_is_in_doubt(doubt):
    router = informed()
    doubt(router.preferred_owner(KEYS[3], 1))
    assert not router.coordinators_of(KEYS[:5], 0)


@pytest.mark.parametrize("shell", SHELLS)
@pytest.mark.parametrize(("options", "count"), [({}, 1), ({"level": "quorum"}, 1), ({"level": "one"}, 3)])
def test_both_clients_gather(shell, options, count):
    async def scenario(client):
        await client.get_many(KEYS[:7], level="quorum")
        table = cluster.table().to_wire()
        cluster.push = build(Topology, rid=0, table=table, states={}, own_levels=[], cluster_version=9)
        await client.get("any")
        await client.set_many(dict.fromkeys(KEYS[:7], 1), **options)

    with FakeCluster(3) as cluster:
        run(shell, cluster.addresses, scenario, timeout=60, retries=RetryPolicy(attempt_timeout_s=20))
    assert sum(any(request[0] == SET for request in node.requests) for node in cluster.nodes) == count
