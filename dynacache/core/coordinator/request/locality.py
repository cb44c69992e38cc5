"""Recognizes a request that will be forwarded, before any work is spent on answering it locally.

The answer only saves work. A request for which it is wrong still gets the right reply, from the general path.
"""

from dynacache.common.placement.partitions import key_hash, partition_of_key
from dynacache.common.wire.requests import KEY_AT
from dynacache.core.events import NATIVE_ROUTING, Message, RoutingPolicy
from dynacache.core.metadata.namespaces import Namespaces
from dynacache.core.runtime.cluster_view import ClusterView
from dynacache.errors import DynacacheError


def is_elsewhere(
    cluster: ClusterView, namespaces: Namespaces, message: Message, policy: RoutingPolicy = NATIVE_ROUTING
) -> bool:
    """Return whether only other nodes serve the key of an unchecked request. Return False if that is not known."""
    try:
        key = message[KEY_AT]
        if type(key) is not bytes:
            return False
        if key[0]:
            route = cluster.routes.table[key_hash(key) >> cluster.partition_shift]
        else:
            route = cluster.routes.table[partition_of_key(namespaces.placed(key), cluster.partition_shift)]
    except (DynacacheError, IndexError):
        return False
    if route is None:
        return False
    if route.complete or route.coordinates:
        return policy.uses_first_owner and route.nearest != cluster.node_id
    return True
