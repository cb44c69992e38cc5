"""Starts and inspects simulated clusters with data directories."""

from sim.cluster import SimulatedCluster
from sim.world.disks import Disk


def start(fsync, **options):
    return SimulatedCluster.start(fsync=fsync, partition_count=16, exchange_interval_s=1.0, **options)


def node(cluster, name):
    return cluster.world.machines[name].node


def stored(cluster, name):
    disk: Disk = cluster.world.machines[name].disk
    return b"".join(disk.read(each, 0, size) for each, size in disk.sizes().items())
