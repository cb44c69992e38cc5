"""Restarts of several nodes at once end in one cluster."""

import pytest

from sim.options import Options
from sim.world.disks import Disk
from sim.world.operators import wants_to_join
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
    assert (founder.process.bootstrap.cluster_id != member.process.bootstrap.cluster_id) == is_member_paused
    member.resume()
    world.advance(5.0)
    assert founder.node.members.table == member.node.members.table


@pytest.mark.parametrize("fsync", ["", "everysec"])
def test_a_later_member_ends_up_with_its_restarted_founders(fsync):
    world = World(Options(seed=1, nodes=3, joiners=1, clients=1, fsync=fsync))
    *founders, member = world.machines.values()
    world.begin()
    wants_to_join(member)
    member.start()
    assert world.advance_until(lambda: member.node is not None and member.node.ring.progress()["state"] == "normal", 60)
    member.pause()
    for founder in founders:
        founder.crash(tamper=Disk.wipe)
    for founder in founders:
        founder.start()
    assert world.advance_until(world.founders_serve, 10.0)
    assert founders[0].process.bootstrap.cluster_id != member.process.bootstrap.cluster_id
    member.resume()
    world.advance(3.0)
    assert (member.node.cluster.state.is_stopping, member.node.reports.ready()["ready"]) == (bool(fsync), not fsync)
    world.restart_stranded()
    assert world.advance_until(lambda: member.node is not None and member.node.ring.progress()["state"] == "normal", 60)
    world.advance(10.0)
    assert member.node.members.table == founders[0].node.members.table
    assert not any(each.node.statistics()["cluster_split"] for each in world.machines.values())


@pytest.mark.parametrize(("back", "is_wiped", "passes"), [(2, False, True), (2, True, True), (1, False, False)])
def test_only_a_majority_stops_waiting_for_the_rest(back, is_wiped, passes):
    world = World(Options(seed=1, nodes=3, clients=1, fsync="everysec"))
    machines = list(world.machines.values())
    world.begin()
    world.advance(5.0)
    for machine in machines:
        machine.crash(tamper=Disk.wipe if is_wiped and machine is machines[0] else None)
    for machine in machines[:back]:
        machine.start()
    assert world.advance_until(lambda: machines[0].node is not None, 10.0)
    assert "awaited_members" not in machines[0].node.reports.ready()
    world.advance(40.0)
    report = machines[0].node.reports.ready()
    assert report["warming_partitions"]
    assert report.get("awaited_members") == (["n3"] if passes else None)
