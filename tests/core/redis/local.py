"""Sessions on one node core, without sockets or real time."""

from random import Random

from dynacache.cli.bench.load.resp import encode_command
from dynacache.common.wire.codec import frame_of_messages
from dynacache.config import Config
from dynacache.core.cluster.bootstrap.core import Bootstrap
from dynacache.core.events import Connected, Disconnected
from dynacache.core.node import Node
from dynacache.core.placement.bootstrap_record import BootstrapRecord, Candidate
from dynacache.core.redis.client import Client, Shared
from dynacache.core.redis.session import Session
from dynacache.types import Instant, Role
from sim.world.redis_listener import OpenHost
from tests.server.gateway.resp.link import words_of

LIMIT_BYTES = 64 * 1024
PARTITIONS = 64


class Local(OpenHost):
    """A node that is alone in its cluster, and the `Host` of its sessions. The product's `NodeHost` answers them."""

    node = None
    """It replaces the property, so that a test can put another node here."""

    def __init__(self, *, value_limit_bytes=None, config=None):
        """Without ``value_limit_bytes``, commands are kept small."""
        super().__init__(lambda: self.node, self._clock)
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
        return Instant(self.now_s, self._clock())

    def _clock(self):
        return int(1_700_000_000_000 + self.now_s * 1000)

    # What a server's process and sockets add to the node's part.

    def subscribe(self, client, channels, patterns, is_adding, done):
        self.unconfirmed.append(done)

    def information(self, namespace):
        return {"Server": {"redis_mode": "standalone"}}

    def settings(self, namespace):
        return {"databases": 16}

    def follow_changes(self):
        self.shared.tracking.is_ready = True

    def is_open(self):
        return True

    def authenticate(self, client, password):
        return True

    def authorize_listening(self, client, channels, patterns):
        return None

    def slow_requests(self, client):
        return []

    def clear_slow_log(self, client):
        return None
