"""Every protocol answers local reads without a turn, and leaves to a turn what must wait or be refused."""

import socket
from unittest.mock import patch

import pytest

from dynacache.cli.bench.load.resp import encode_command
from dynacache.common.placement.partitions import partition_of_key
from dynacache.core.security.grants import Grant, TokenRole
from tests.server import lockstep
from tests.server.gateway.exchanges import request
from tests.server.gateway.services import serve_all_protocols

pytestmark = pytest.mark.xdist_group("direct replies")


class Rig:
    def __init__(self, cluster, cache, http, redis):
        self.cluster, self.cache, self.http, self.redis = cluster, cache, http, redis
        self.server = cluster.servers[0]
        view = self.server.node.cluster
        self.keys = [f"k{number}" for number in range(200)]
        self.led = [
            key for key in self.keys if view.routes.route(partition_of_key(key.encode(), view.partition_shift)).leads
        ]
        cache.set_many(dict.fromkeys(self.keys, b"v"), ttl=900)

    def exchange(self, connection, data):
        connection.sendall(data)
        self.cluster.settle()
        for _ in range(3):
            if any(each.due_s == 0 for each in self.server.loop.dialects):
                self.server.loop.turn([])
            self.cluster.settle()
        return connection.recv(1 << 20)

    def ask(self, *commands):
        return self.exchange(self.redis, b"".join(encode_command(*each.encode().split()) for each in commands))

    def totals(self):
        loops = [server.loop for server in self.cluster.servers]
        return sum(loop.statistics().turns for loop in loops), sum(loop.meter.requests()["get"] for loop in loops)


@pytest.fixture(scope="module")
def rig():
    with patch.object(lockstep, "serve", serve_all_protocols), lockstep.lockstep() as (cluster, cache):
        http, redis = (socket.create_connection(service.address, 30) for service in cluster.servers[0].services)
        with http, redis:
            yield Rig(cluster, cache, http, redis)


def test_reads_take_no_turn_and_are_metered(rig):
    app = rig.cache.namespace("app")
    app.set("k", 1, ttl=900, tags=["t"])
    rig.cache.set(rig.led[-1], "text", tags=["t"])
    http_get = request(f"GET /api/v1/cache/{rig.led[-1]}")

    @rig.cache.cached(ttl=900)
    def seven():
        return 7

    for count, read in (
        (1, lambda: app.get("k") == 1),
        (1, lambda: rig.cache.get("absent") is None),
        (1, lambda: seven() == 7),
        (200, lambda: len(rig.cache.get_many(rig.keys)) == 200),
        (1, lambda: rig.ask("GET k1") == b"$1\r\nv\r\n"),
        (2, lambda: rig.ask("GET k1", "GET k2") == b"$1\r\nv\r\n" * 2),
        (2, lambda: rig.ask("MGET k1 k2") == b"*2\r\n" + b"$1\r\nv\r\n" * 2),
        (1, lambda: rig.exchange(rig.http, http_get).endswith(b', "tags": ["t"]}\n')),
    ):
        for _ in range(2):
            assert read()
            rig.cluster.settle()
        turns, gets = rig.totals()
        assert read()
        assert rig.totals() == (turns, gets + count)


def test_reads_of_small_collections_take_no_turn_and_are_metered(rig):
    key = rig.led[0]
    rig.cache.delete(key)
    rig.cache.hash(key).set("a", b"1")
    meter = rig.server.loop.meter
    for read in (
        lambda: rig.cache.hash(key).get_all() == {"a": b"1"},
        lambda: rig.ask(f"HGETALL {key}") == b"*2\r\n$1\r\na\r\n$1\r\n1\r\n",
    ):
        assert read()
        rig.cluster.settle()
        totals, count = rig.totals(), meter.requests()["collection_read"]
        assert read()
        assert (rig.totals(), meter.requests()["collection_read"]) == (totals, count + 1)
    rig.cache.set(key, b"v")


def test_redis_reads_keep_their_order_and_are_queued_in_multi(rig):
    assert rig.ask("GET k3", "GET k3", "SET k3 w", "GET k3", "GET k3") == (
        b"$1\r\nv\r\n" * 2 + b"+OK\r\n" + b"$1\r\nw\r\n" * 2
    )
    assert rig.ask("MULTI") == b"+OK\r\n"
    assert rig.ask("GET k1", "GET k2", "DISCARD") == b"+QUEUED\r\n" * 2 + b"+OK\r\n"


def test_a_read_does_not_overtake_a_replicated_write_that_arrived_first(rig):
    key = next(key for key in reversed(rig.keys) if key not in rig.led)
    rig.ask("PING")
    with patch.object(rig.cluster, "servers", rig.cluster.servers[1:]):
        rig.cache.set(key, b"new")
    assert rig.ask(f"GET {key}") == b"$3\r\nnew\r\n"


def test_a_token_reads_only_what_it_covers_and_only_while_it_is_valid(rig):
    grant = Grant("reader", TokenRole.READ, b"v" * 32, prefixes=(b"k1",))
    for key in ("k1:hash", "k2:hash"):
        rig.cache.hash(key).set("a", b"1")
    rig.ask("PING")
    connections = rig.server.loop.transport.by_number.values()
    (connection,) = (each for each in connections if each.dialect and each.address == rig.redis.getsockname())
    with patch.object(connection, "grant", grant):
        with patch.dict(rig.server.node.token_admin.tokens.valid, {grant.id: grant}):
            turns, _ = rig.totals()
            assert rig.ask("GET k1", "GET k10") == b"$1\r\nv\r\n" * 2
            assert rig.ask("HLEN k1:hash") == b":1\r\n"
            assert rig.totals()[0] == turns
            assert rig.ask("GET k2").startswith(b"-NOPERM")
            assert rig.ask("HLEN k2:hash").startswith(b"-NOPERM")
            assert rig.ask("MGET k1 k2").startswith(b"-NOPERM")
            assert rig.ask("GET k1", "GET k2").startswith(b"$1\r\nv\r\n-NOPERM")
        assert b"revoked" in rig.ask("GET k1")
