"""Sessions on one node core, without sockets or real time."""

from random import Random

from dynacache.bench.load.resp import encode_command
from dynacache.cluster.bootstrap.core import Bootstrap
from dynacache.cluster.placement.bootstrap_record import BootstrapRecord, Candidate
from dynacache.cluster.placement.partitions import partition_of_key
from dynacache.config import Config
from dynacache.events import Connected, Disconnected
from dynacache.namespaces.names import layout_of
from dynacache.node import Node
from dynacache.node.redis_host import NodeHost
from dynacache.redis.client import Client, Shared
from dynacache.redis.session import Session
from dynacache.types import Instant, Role
from dynacache.wire.codec import frame_of_messages
from tests.gateway.resp.link import words_of

LIMIT_BYTES = 64 * 1024
PARTITIONS = 64


class Local:
    """A node that is alone in its cluster, and the `Host` of its sessions."""

    def __init__(self, *, is_upgraded=True, value_limit_bytes=None, config=None):
        """``is_upgraded``: the cluster has transactions. Without ``value_limit_bytes``, commands are kept small."""
        self.is_upgraded = is_upgraded
        self.now_s, self.sessions, self.connections, self.unconfirmed = 1000.0, {}, 0, []
        bootstrap = Bootstrap(node_id="node", incarnation=self.wall_ms() << 16, host="127.0.0.1", port=7400, founders=1)
        bootstrap.tick(self.now_s)
        founders = [Candidate("node", 1, "127.0.0.1", 7400, "", 1)]
        table = BootstrapRecord.of_candidates(founders, PARTITIONS, 3).first_table(founders)
        self.node = Node(
            config or Config(), "node", self.wall_ms() << 16, bootstrap, table, True, Random(1), self._now()
        )
        self.shared = Shared(self, Random(1), LIMIT_BYTES, 4 * LIMIT_BYTES)
        if value_limit_bytes is not None:
            self.shared = Shared(self, Random(1), 16 * value_limit_bytes, 2 * value_limit_bytes, value_limit_bytes)
            self.node.turn.value_limit_bytes = self.node.redis_commands.value_limit_bytes = value_limit_bytes
        self.node.redis_commands.reply_limit_bytes = self.shared.reply_limit_bytes

    def open(self):
        self.connections += 1
        client = Client(self.shared, self.connections, "test", is_authenticated=True)
        session = self.sessions[client.number] = Session(client, b"%d:" % client.number)
        self.node.handle(self._now(), [], [Connected(client.number, Role.CLIENT, None, outbound=False)])
        return session

    def close(self, session):
        session.close()
        del self.sessions[session.client.number]
        self.node.handle(self._now(), [], [Disconnected(session.client.number, None)])

    def send(self, session, *commands):
        session.receive(b"".join(encode_command(*words_of(command)) for command in commands), self.now_s)

    def turn(self, later_s=0.001):
        """Serve the requests that the sessions have made."""
        self.now_s += later_s
        received = []
        while self.unconfirmed:
            self.unconfirmed.pop(0)()
        for number, session in self.sessions.items():
            session.advance(self.now_s)
            if session.requests:
                frame_of_messages(session.requests)  # a forwarding node must be able to encode them
                received.append((number, session.requests))
                session.requests = []
        for number, replies in self.node.handle(self._now(), received).sends.items():
            if number in self.sessions:
                self.sessions[number].answer(replies)
                self.sessions[number].advance(self.now_s)

    def settle(self, session, turns=200):
        """Return a session's output once it has answered everything, or after so many turns."""
        output = session.take_output()
        while turns and not session.is_idle and not session.client.is_closing:
            self.turn()
            output, turns = output + session.take_output(), turns - 1
        return output

    def ask(self, session, *commands):
        self.send(session, *commands)
        return self.settle(session)

    def native(self, request):
        """Return the reply to a native request."""
        number = self.open().client.number
        return self.node.handle(self._now(), [(number, [request])]).sends[number][-1]

    def _now(self):
        return Instant(self.now_s, self.wall_ms())

    def wall_ms(self):
        return int(1_700_000_000_000 + self.now_s * 1000)

    def partition_of(self, key):
        return partition_of_key(key, self.node.cluster.partition_shift)

    def partitions(self, namespace):
        return range(PARTITIONS)

    def subscribe(self, client, channels, patterns, is_adding, done):
        self.unconfirmed.append(done)

    def channels(self):
        return self.node.push.channels

    def keyspace(self, selected):
        return {}

    def replicas(self, namespace):
        return 1

    def information(self, namespace):
        return {"Server": {"redis_mode": "standalone"}}

    def settings(self, namespace):
        return {"databases": 16}

    def database_zero(self):
        return self.node.namespaces.database_zero if self.node.namespaces.is_known else None

    follow_settings = NodeHost.follow_settings
    count_refusal = NodeHost.count_refusal

    def is_strong(self, namespace):
        return self.node.namespaces.named(namespace).is_strong

    def read_level(self, namespace):
        return 1

    def has_transactions(self):
        return self.is_upgraded

    def has_request_flags(self):
        return self.is_upgraded

    def has_feature(self, feature):
        return self.node.cluster.version in feature

    def has_dates(self):
        return self.is_upgraded

    def joins_touches(self, namespace):
        return self.is_upgraded and not self.is_strong(namespace)

    def workspace(self):
        return self.node.workspace

    def admit_reply(self, client, size_bytes):
        return True

    def scripts(self):
        return self.node.scripts

    def layout(self, namespace):
        return layout_of(0, colocated=self.may_be_colocated(namespace))

    def may_be_colocated(self, namespace):
        return self.node.namespaces.named(namespace).colocated

    def follow_changes(self):
        self.shared.tracking.is_ready = True

    def readable(self, client, keys):
        return keys

    def may_push(self, client):
        return True

    def is_open(self):
        return True

    def authenticate(self, client, password):
        return True

    def unavailable(self):
        return None

    def authorize(self, client, requests):
        return None

    def authorize_listening(self, client, channels, patterns):
        return None

    def unsubscribe(self, client):
        return None
