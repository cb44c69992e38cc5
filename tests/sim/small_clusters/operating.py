"""What an operator does and sees."""

from tests.sim.small_clusters.events import START_S


def node_of(cluster, name):
    return cluster.world.machines[name].node


def logged(cluster, event):
    return [fields for _, _, name, fields in cluster.world.recorder.notes if name == event]


def stop(cluster, *names):
    """Return the seconds until the nodes have exited."""
    began_s = cluster.now_s
    for name in names:
        cluster.fault("stop", node=name)
    assert cluster.wait_until(lambda: set(names).isdisjoint(cluster.running))
    return cluster.now_s - began_s


def restart(cluster, name):
    """Like `stop`. The next process starts a moment later."""
    took_s = stop(cluster, name)
    cluster.world.heap.after(START_S, cluster.world.machines[name].start)
    return took_s
