"""Concurrent Redis connections to the nodes of a `FakeCluster`, which a test serves step by step."""

from random import Random

import pytest

from dynacache.cli.bench.load.resp import encode_command
from dynacache.core.redis.client import Client, Shared
from dynacache.core.redis.session import Session
from tests.core.redis.node_link import Host
from tests.fake_cluster import FakeCluster
from tests.server.gateway.resp.link import words_of

STEP_S = 0.001
NODES = ("n1", "n2", "n3")


class Clients:
    """Redis connections to the nodes of a `FakeCluster`."""

    def __init__(self, *setup, size=3):
        self.cluster = FakeCluster(size)
        self.shared = {
            name: Shared(Host(self.cluster, name), Random(0), 1 << 24, 1 << 24) for name in self.cluster.nodes
        }
        self.sessions, self.awaited, self.count = {}, {}, 0
        self.ask(*setup)

    def start(self, *commands, node="n1", token=""):
        self.count += 1
        client = Client(self.shared[node], self.count, "test", is_authenticated=True, token_id=token)
        session = Session(client, b"%d:" % self.count)
        self.sessions[session] = node
        session.receive(b"".join(encode_command(*words_of(each)) for each in commands), self.cluster.now_s)
        return session

    def step(self):
        cluster = self.cluster
        for session, node in self.sessions.items():
            session.advance(cluster.now_s)
            requests, session.requests = session.requests, []
            self.awaited |= {cluster.next_rid + at: (session, each[1]) for at, each in enumerate(requests)}
            if requests:
                cluster.ask_many(node, [[kind, *fields] for kind, _, *fields in requests], 0)
        cluster.run(STEP_S)
        for rid in [rid for rid in self.awaited if cluster.replies.get(rid)]:
            session, own_rid = self.awaited.pop(rid)
            reply = cluster.replies[rid][0]
            session.answer([(reply[0], own_rid, *reply[2:])])
            session.advance(cluster.now_s)

    def finish(self, *sessions, within_s=0.5, check=lambda: None):
        until_s = self.cluster.now_s + within_s
        while not all(each.is_idle for each in sessions):
            assert self.cluster.now_s < until_s
            self.step()
            check()
        for each in sessions:
            del self.sessions[each]
        return [each.take_output() for each in sessions]

    def ask(self, *commands, **options):
        return self.finish(self.start(*commands, **options))[0]

    def words(self, *commands):
        return sorted(word for word in self.ask(*commands).decode().split() if word[0] not in "*$")

    def until_held(self, key):
        for _ in range(100):
            if any(key in node.local.key_locks.holds for node in self.cluster.nodes.values()):
                return
            self.step()
        pytest.fail("the key was never held")

    def key_at(self, node, prefix):
        return next(key for n in range(99) if self.cluster.owners((key := f"{prefix}{n}").encode())[0] == node)
