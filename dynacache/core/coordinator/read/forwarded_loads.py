"""Counts the first read of a load at the node where it arrived.

Any owner answers a load that hits, but forwards one that misses to the owner that grants the lease. If that node
counted the read, it would see only misses. Other reads are forwarded whatever their outcome, so the node that answers
them has a true hit ratio, and counts them.
"""

from dynacache.common.wire.messages import MISS, VALUE
from dynacache.common.wire.positions import MISS_REASON_AT
from dynacache.core.coordinator.request.parse import Request
from dynacache.core.events import ConnectionId, Message
from dynacache.core.runtime.cluster_view import ClusterView
from dynacache.core.runtime.turn import Turn


def count_reply(turn: Turn, cluster: ClusterView, request: Request, peer: ConnectionId, reply: Message) -> None:
    """Count the reply to a read that was forwarded with ``FLAG_UNCOUNTED``."""
    if reply[0] == VALUE:
        turn.count_hit(request.key)
    elif reply[0] == MISS:
        link = cluster.links.by_connection.get(peer)
        answers = {cluster.node_id if link is None else link.node_id: "had no value"}
        turn.count_miss(request.key, request.level, reply[MISS_REASON_AT], answers)
