"""A fake cluster with a strong namespace, used through the client's own request builders."""

import attrs

from dynacache.client.options import Options
from dynacache.client.requests import Requests
from dynacache.client.results import error_of
from dynacache.config import Config
from tests.fake_cluster import FakeCluster

REQUESTS = Requests(Options(None, None, 5.0, None), b"clientid", "s")
LIFETIME_S = 6.0


def config(**memory):
    plain = Config()
    coordination = attrs.evolve(plain.coordination, operation_id_lifetime_s=LIFETIME_S)
    return attrs.evolve(plain, coordination=coordination, memory=attrs.evolve(plain.memory, **memory))


@attrs.define(eq=False)
class Nodes(FakeCluster):
    config: Config = attrs.field(factory=config)

    def send(self, name, call):
        """Send a call without waiting, and return a function that waits for its result."""
        rid = self.next_rid
        self.ask(name, [call.message[0], *call.message[2:]], 0.0)

        def result():
            for _ in range(800):
                if rid in self.replies:
                    break
                self.run(0.005)
            (call.reply,) = self.replies[rid]
            call.error = error_of(call.reply)
            return call.result(self.instant(name).wall_ms)

        return result

    def call(self, name, call):
        return self.send(name, call)()

    def on(self, name):
        """Return an object with the client's methods, which asks one node."""
        return _Caller(self, name)

    def report(self, name):
        return self.on(name).report("strong")

    def acceptors(self, name):
        report = self.report(name)
        assert report["pending"] is None
        return [each["node"] for each in report["acceptors"]]

    def isolate(self, *names):
        for name in names:
            for other in self.nodes.keys() - names:
                self.cut_link(name, other)

    def registers(self):
        return [sum(map(bool, node.strong.group.acceptor.registers.entries)) for node in self.nodes.values()]


@attrs.define
class _Caller:
    nodes: Nodes
    name: str

    def __getattr__(self, method):
        return lambda *given, **named: self.nodes.call(self.name, getattr(REQUESTS, method)(*given, **named))


def strong_cluster(size=3, **settings):
    nodes = Nodes(size, **settings)
    nodes.on("n1").configure({"mode": "strong"})
    return nodes
