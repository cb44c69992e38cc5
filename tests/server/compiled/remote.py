"""A client of a node that does not own its key."""

from dynacache.core.coordinator.request.forward import Forwarded
from tests.server.compiled.gateways import SECRET, Caller

PROTOCOLS = ["http", "redis"]


class Remote(Caller):
    """A client whose gets of ``key`` are relayed to ``owner``."""

    def __init__(self, nodes, protocol, credential=SECRET, prefix="k"):
        super().__init__(nodes, protocol, credential)
        self.node = nodes.server.node
        self.key = nodes.key_where(lambda route: not route.is_owner, prefix)
        first = nodes.route(self.key).first
        (self.owner,) = (each for each in nodes.loops if each.node.cluster.node_id == first)
        self.link = nodes.server.loop.transport.by_number[self.node.links.by_node[first].connection]
        nodes.set(self.key, b"old")
        for _ in range(6):  # admission control learns that its replies are small
            self.hit = self.ask_python(self.get(self.key))

    def begin(self):
        """Send a get, which the owner does not read yet."""
        self.nodes.paused = [self.owner]
        assert self.ask(self.get(self.key)) == b""
        assert self.connection.number in self.node.forwarder.relayed

    def end(self):
        self.nodes.paused = []
        return self.receive()

    def holds_nothing(self):
        node, admission = self.node, self.nodes.server.loop.admission
        is_awaited = any(type(each) is Forwarded for each in node.in_flight.pending.values())
        held = {*node.forwarder.relayed, *node.key_order.lanes, *admission.unreserved, *admission.flows}
        return not is_awaited and self.connection.number not in held
