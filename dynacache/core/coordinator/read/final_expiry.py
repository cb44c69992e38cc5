"""When an expiry that most owners agree on must still not become final.

One owner and a fallback node can acknowledge an extension. In a network partition the other two owners then see the
key expire, and so they do just after it, because clients reconnect before nodes have caught up. An ordinary call
answers with a miss then, but confirms nothing (``versioning.records.ttl_extension``), so the extension still wins. A
strict read always confirms.
"""

from dynacache.common.placement.table import NOT_IN_RING
from dynacache.core.runtime.cluster_view import ClusterView
from dynacache.core.runtime.routes import Route


def may_miss_extension(cluster: ClusterView, route: Route) -> bool:
    """Return whether another owner may have acknowledged an extension with a fallback node, unknown to this node.

    A peer counts from the moment that it gets no requests, which is long before it counts as lost. One that was away
    during the owner's absence still counts when it is back, because a network partition heals unevenly.
    """
    if not (cluster.is_lagging or route.absent):
        return False
    members = cluster.routes.placement.table.entries.values()
    peers = [each.node_id for each in members if each.state not in NOT_IN_RING and each.node_id != cluster.node_id]
    has_fallback_nodes = len(peers) >= len(route.readers)
    if not has_fallback_nodes:
        return False
    if cluster.is_lagging:
        return True
    links = cluster.links
    since_s = min(links.link(owner).last_reached_s for owner in route.absent)
    away = (peer for peer in peers if not links.usable(peer) or links.link(peer).doubted_s >= since_s)
    return cluster.routes.machines.count(away) > 1
