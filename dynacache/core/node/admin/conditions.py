"""What one node contributes to ``observability.conditions``."""

from dynacache.core.observability.conditions import OWN_CONDITIONS
from dynacache.core.runtime.cluster_view import ClusterView


def observed_conditions(cluster: ClusterView) -> dict[str, list[str]]:
    """Return the conditions of this node and its peers, by node. Those that have none are left out."""
    standby = cluster.routes.standby
    own = {"isolated": cluster.links.is_isolated, "lagging": cluster.is_lagging, "standby": cluster.node_id in standby}
    found = {}
    for peer, link in cluster.links.by_node.items():
        rules = link.health.rules
        found[peer] = [rules.name] if rules.name in ("silent", "slow") else []
        if rules.coordinates and (peer in standby or link.health.is_passed_over):
            found[peer].append("standby")
    for peer in cluster.links.hidden_peers():
        found[peer].append("hidden")
    found[cluster.node_id] = [name for name in OWN_CONDITIONS if own[name]]
    return {node: names for node, names in found.items() if names}
