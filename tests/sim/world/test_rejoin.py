"""A restarted sole founder returns to the cluster that outlived it."""

import pytest

from sim.options import Options
from sim.world.world import World


@pytest.mark.parametrize("seed", range(3))
@pytest.mark.parametrize("is_member_paused", [False, True])
def test_a_sole_founder_rejoins(seed, is_member_paused):
    world = World(Options(seed=seed, nodes=1, joiners=1, clients=1, replication_factor=1))
    founder, member = world.machines["n1"], world.machines["j1"]
    world.begin()
    member.start()
    world.advance(4.0)
    if is_member_paused:
        member.pause()
    founder.crash()
    founder.start()
    assert world.advance_until(lambda: founder.node is not None, 2.0)
    assert (founder.process.birth.cluster_id != member.process.birth.cluster_id) == is_member_paused
    member.resume()
    world.advance(5.0)
    assert founder.node.members.table == member.node.members.table
