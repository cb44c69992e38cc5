"""A Redis connection to one node of a `FakeCluster`."""

import io
from itertools import chain
from random import Random

from dynacache.cli.bench.load.resp import encode_command
from dynacache.common.placement.partitions import slot_of
from dynacache.core.node.redis_host import NodeHost
from dynacache.core.redis.client import Client, Shared
from dynacache.core.redis.session import Session
from tests.fake_cluster import CLIENT
from tests.server.gateway.resp.link import OK, Link, words_of


class Host(NodeHost):
    def __init__(self, cluster, name):
        super().__init__(lambda: cluster.nodes[name], lambda: cluster.instant(name).wall_ms)
        self.cluster = cluster
        self.cluster_address = (name, 7000)
        self.unconfirmed = []

    def authorize(self, client, requests):
        """Allow everything."""

    def unsubscribe(self, client):
        """There is no earlier subscription to end."""

    def information(self, namespace):
        return {"Server": {"redis_mode": "standalone"}, "Cluster": {"cluster_enabled": 0}}

    def subscribe(self, client, channels, patterns, is_adding, done):
        for node in self.cluster.nodes.values():
            node.push.channels.amend(1, CLIENT, client.channel_namespace, channels, patterns, is_adding)
        self.unconfirmed.append(done)


class NodeLink(Link):
    """A connection to the cluster port of a node core."""

    def __init__(self, cluster, name):
        self.cluster = cluster
        self.name = name
        self.host = Host(cluster, name)
        self.host.node.cluster_ports.announce(self.host.cluster_address)
        client = Client(Shared(self.host, Random(0), 1 << 22, 1 << 22), CLIENT, "test", is_authenticated=True)
        client.is_cluster = True
        client.select("cluster")
        self.session = Session(client, name.encode())

    def send(self, *commands):
        session = self.session
        session.receive(b"".join(encode_command(*words_of(command)) for command in commands), self.cluster.now_s)
        output = session.take_output()
        while not session.is_idle:
            requests, session.requests = session.requests, []
            replies = self.cluster.ask_many(self.name, [[kind, *fields] for kind, _, *fields in requests], 0.02)
            session.answer(
                [(reply[0], request[1], *reply[2:]) for request, reply in zip(requests, replies, strict=True)]
            )
            while self.host.unconfirmed:
                self.host.unconfirmed.pop(0)()
            session.advance(self.cluster.now_s)
            output += session.take_output()
        self.lines = io.BytesIO(output)

    def store(self, keys):
        assert self.pipeline([("SET", key, 1) for key in keys]) == [OK] * len(keys)

    def own(self, keys):
        own_id = self("CLUSTER MYID")
        ranges = [range(first, last + 1) for first, last, (_, _, node_id) in self("CLUSTER SLOTS") if node_id == own_id]
        slots = set(chain(*ranges))
        return sorted(key for key in keys if slot_of(key) in slots)

    def scan(self, *options, cursor=b"0"):
        found = []
        while True:
            cursor, keys = self("SCAN", cursor, *options)
            assert int(cursor) < 2**53  # some clients parse it as a float
            found += keys
            if cursor == b"0":
                return sorted(found)
