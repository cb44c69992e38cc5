"""Lets a restarted sole founder hear from the cluster that it founded before.

A node started with ``founders=1`` cannot tell a restart from a first start, so it creates a cluster with a new id. The
ordinary handshake would then refuse its former members. This one authenticates them, passes their first message to
the bootstrap machine, and only then refuses them. It never completes for them, so no node sees another cluster's
traffic. Callers need no support for it: they see a node that has no cluster id yet.

The handshake also refuses a node whose release cannot place the keys of this cluster.
"""

from collections.abc import Callable

from dynacache import features
from dynacache.cluster.bootstrap.core import Bootstrap
from dynacache.errors import ClusterMismatch, VersionMismatch
from dynacache.types import Role
from dynacache.wire.codec import Message
from dynacache.wire.handshake import Acceptor
from dynacache.wire.messages import BIRTH, TABLE
from dynacache.wire.peers import Birth, TablePush
from dynacache.wire.rows import position, unpack


class NodeAcceptor(Acceptor):
    """A node's side of the handshake on an accepted connection. ``changed`` wakes the bootstrap driver."""

    def __init__(self, bootstrap: Bootstrap, secret: str | None, nonce: bytes, changed: Callable[[], None]) -> None:
        super().__init__(bootstrap.cluster_id, bootstrap.node_id, secret, nonce)
        self._bootstrap = bootstrap
        self._changed = changed
        self._is_foreign = False
        self.awaits_table = False
        """The caller is authenticated, and its next frame may be larger than a handshake's."""

    def receive(self, message: Message) -> list[Message]:
        if self.awaits_table:
            if message[0] == BIRTH and len(message) > position(Birth, "content"):
                self._bootstrap.handle_foreign_request(self.peer_cluster_id, unpack(Birth, message).content)
                self._changed()
            elif message[0] == TABLE and len(message) > position(TablePush, "table"):
                self._bootstrap.handle_foreign_table(self.peer_cluster_id, unpack(TablePush, message).table)
            raise ClusterMismatch(
                f"this node was started as a new cluster, but its peer belongs to cluster {self.peer_cluster_id.hex()}"
            )
        match message:
            case [_, _, _, _, role, bytes(cluster_id), *_] if role != Role.CLIENT and self._bootstrap.may_rejoin(
                cluster_id
            ):
                self._is_foreign = True
                self.cluster_id = b""
        is_hello = not self.version
        replies = super().receive(message)
        is_from_node = is_hello and self.role != Role.CLIENT
        if is_from_node and self._bootstrap.needs_database_zero and self.version not in features.DATABASE_ZERO:
            raise VersionMismatch("database 0 of this cluster is colocated, so nodes need release 0.11.0 or later")
        if is_from_node and self._bootstrap.needs_slots and self.version not in features.SLOTS:
            raise VersionMismatch("a namespace of this cluster has --slots, so nodes need release 0.6.0 or later")
        if self._is_foreign and self.done:
            self.done = False
            self.awaits_table = True
        return replies
