"""Lets a restarted sole founder hear from the cluster that it founded before.

A node started with ``founders=1`` cannot tell a restart from a first start, so it creates a cluster with a new id. The
ordinary handshake would then refuse its former members. This one authenticates them, passes their first message to
the bootstrap machine, and only then refuses them. It never completes for them, so no node sees another cluster's
traffic. Callers need no support for it: they see a node that has no cluster id yet."""

from collections.abc import Callable

from dynacache.common.wire.codec import Message
from dynacache.common.wire.handshake import Acceptor
from dynacache.common.wire.messages import BIRTH, TABLE
from dynacache.common.wire.peers import Birth, TablePush
from dynacache.common.wire.rows import position, unpack
from dynacache.core.cluster.bootstrap.core import Bootstrap
from dynacache.errors import ClusterMismatch
from dynacache.types import Role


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
        replies = super().receive(message)
        if self._is_foreign and self.done:
            self.done = False
            self.awaits_table = True
        return replies
