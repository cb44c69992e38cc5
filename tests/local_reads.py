"""Fake clusters with local reads."""

from dynacache.config import ClusterConfig, Config
from tests.core.node.direct.rig import DirectCluster

LOCAL = Config(cluster=ClusterConfig(local_reads=True))


def zoned(zones="abc", config=LOCAL, **given):
    """Return a cluster that has settled, with a node for each letter."""
    cluster = DirectCluster(len(zones), config, zones=zones, **given)
    cluster.run(2.0)
    return cluster


def last_reply(cluster):
    return cluster.replies.get(cluster.next_rid - 1, [None])[0]
