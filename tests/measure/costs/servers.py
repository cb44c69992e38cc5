"""The two systems under test, and the ways to call them."""

import http.client
import socket
import time
from contextlib import ExitStack, closing, contextmanager
from pathlib import Path

import hiredis

from dynacache.cli.bench.redis_servers import start_redis
from dynacache.cli.harness.local_cluster import running_cluster
from dynacache.cli.harness.resources import cpu_seconds

HOST = "127.0.0.1"
TIMEOUT_S = 60
_MEMORY = "1GiB"
_PATIENCE = [f"coordination.{kind}_timeout_ms=30000" for kind in ("read", "write")]
"""A busy machine must not fail a slow row."""
_REST_S = 0.0005
_REST_LIMIT_S = 2.0


class Refused(Exception):
    """A server has answered with an error."""


class Connection:
    """A Redis connection that raises on any error reply, also within ``EXEC``."""

    def __init__(self, port):
        self._socket = socket.create_connection((HOST, port), TIMEOUT_S)
        self._socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self._reader = hiredis.Reader()

    def run(self, commands):
        """Send commands at once, and return their replies."""
        self._socket.sendall(b"".join(hiredis.pack_command(tuple(words)) for words in commands))
        replies = [self._read() for _ in commands]
        for words, reply in zip(commands, replies, strict=True):
            for each in reply if words[0] == "EXEC" and type(reply) is list else [reply]:
                if isinstance(each, hiredis.ReplyError):
                    raise Refused(f"{words[0]}: {each}")
        return replies

    def close(self):
        self._socket.close()

    def _read(self):
        while (reply := self._reader.gets()) is False:
            data = self._socket.recv(1 << 20)
            if not data:
                raise ConnectionError("the server has closed the connection")
            self._reader.feed(data)
        return reply


class Servers:
    """The processes of one system. Only dynacache has a ``cache`` and an HTTP port."""

    def __init__(self, port, pids, cache=None, http_port=None):
        self.port = port
        self.pids = pids
        self.cache = cache
        self._connection = Connection(port)
        self._http = http.client.HTTPConnection(HOST, http_port, timeout=TIMEOUT_S)
        self.run = self._connection.run

    def request(self, method, path, body=None):
        self._http.request(method, f"/api/v1/{path}", body, {"Accept": "application/octet-stream, */*;q=0.5"})
        response = self._http.getresponse()
        content = response.read()
        if response.status != 200:
            raise Refused(f"{response.status} {content[:200]!r}")

    def cpu_at_rest_s(self):
        """Return the CPU time of all processes once they sleep, so that replication counts with its write."""
        until_s = time.monotonic() + _REST_LIMIT_S
        earlier_s = self._cpu_s()
        while True:
            time.sleep(_REST_S)
            is_running = any(map(_is_running, self.pids))
            spent_s = self._cpu_s()
            if (spent_s - earlier_s < _REST_S / 20 and not is_running) or time.monotonic() > until_s:
                return spent_s
            earlier_s = spent_s

    def close(self):
        self._connection.close()
        self._http.close()

    def _cpu_s(self):
        return sum(map(cpu_seconds, self.pids))


def _is_running(pid):
    _, _, after_name = Path(f"/proc/{pid}/stat").read_text().rpartition(")")
    return after_name.split()[0] == "R"


@contextmanager
def running_servers(node_count):
    """Yield a cluster, and a Redis primary with two replicas."""
    with ExitStack() as stack:
        cluster = stack.enter_context(running_cluster(node_count, _MEMORY, _PATIENCE, http=True, resp=True))
        cache = stack.enter_context(cluster.connect(TIMEOUT_S))
        redis = start_redis(cluster.group)
        ours = Servers(cluster.resp_ports[0], [child.pid for child in cluster.children], cache, cluster.http_port)
        theirs = Servers(redis.ports[0], [child.pid for child in redis.children])
        yield stack.enter_context(closing(ours)), stack.enter_context(closing(theirs))
