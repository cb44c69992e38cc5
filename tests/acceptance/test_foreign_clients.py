"""Real nodes answer as the protocol's page says, and one client's wrong encodings do not break the other clients."""

import json
import urllib.request
from datetime import UTC, datetime

import msgpack
import pytest
import redis

import dynacache
from docs.generators.vectors import HASH_EXCHANGE, VALUE_EXCHANGE
from dynacache.cli.app import run
from dynacache.common.datatypes.operations import OPERATIONS
from dynacache.common.wire.messages import CALL, DONE, MISS, PAYLOAD_MSGPACK, PAYLOAD_RAW, RESULT, SET
from dynacache.types import Level
from tests.processes.nodes import HOST, filled, founding, free_ports, nodes_in, until

pytestmark = [pytest.mark.processes, pytest.mark.xdist_group("foreign clients")]

CALLS = {operation.name: number for number, operation in OPERATIONS.items()}
MISESCAPED = {b"{user:7}:cart": b"{user:7}:cart", b"plain": b"\0\0plain"}
"""What a client sends, by name."""


class Clients:
    """One client of each interface."""

    def __init__(self, process, redis_port, http_port):
        self.address = f"{HOST}:{process.port}"
        self.http_port = http_port
        self.foreign = process.call()
        self.python = dynacache.Client(self.address, write_level="all")
        self.redis = redis.Redis(HOST, redis_port)

    def store(self, key, payload=b"foreign", flags=PAYLOAD_RAW, ttl_ms=0):
        assert self.foreign.ask(SET, 1, key, flags, payload, Level.ALL, 20_000, ttl_ms) == [DONE, 1, True]

    def store_misescaped(self):
        for key in MISESCAPED.values():
            self.store(key)

    def call(self, key, name, *arguments):
        assert self.foreign.ask(CALL, 1, key, CALLS[name], arguments, Level.ALL, 20_000)[0] == RESULT

    def http(self, path, **body):
        url = f"http://{HOST}:{self.http_port}/cache/{path}"
        with urllib.request.urlopen(url, json.dumps(body).encode() if body else None) as response:
            return json.load(response)

    def command(self, *words):
        assert run([*words, "--server", self.address]) == 0

    def await_no_keys(self):
        until(lambda: not list(self.python.scan(level="all")), 20, "no key is left")


@pytest.fixture(scope="module")
def connected(tmp_path_factory):
    *ports, redis_port, http_port = free_ports(5)
    listeners = {ports[0]: ["--resp-port", str(redis_port), "--http-port", str(http_port)]}
    with nodes_in(tmp_path_factory.mktemp("nodes")) as nodes:
        started = [nodes.start(port, *founding(ports, port), *listeners.get(port, ())) for port in ports]
        nodes.agree(started)
        for process in started:
            filled(process)
        clients = Clients(started[0], redis_port, http_port)
        with clients.foreign, clients.python, clients.redis:
            yield clients


@pytest.fixture
def clients(connected):
    yield connected
    connected.python.invalidate_pattern("*")


def test_the_exchanges_of_the_page(clients):
    for request, reply in VALUE_EXCHANGE + HASH_EXCHANGE:
        length = 2 if reply[0] == MISS else None  # the reason depends on earlier tests
        until(lambda: clients.foreign.ask(*request)[:length] == reply[:length], 10, str(reply))  # noqa: B023


def test_misescaped_keys_are_listed_and_deleted(clients):
    clients.store_misescaped()
    assert set(clients.python.scan(level="quorum")) == set(MISESCAPED)
    clients.command("scan")
    assert set(clients.redis.scan_iter(count=1000)) == set(clients.redis.keys()) == set(MISESCAPED)
    assert clients.redis.randomkey() in MISESCAPED
    clients.python.set("{user:7}:name", "Ada")
    assert clients.redis.delete("{user:7}:cart", "{user:7}:name") == 2
    assert clients.redis.unlink("plain") == 1
    clients.await_no_keys()


def test_patterns_remove_misescaped_keys(clients):
    clients.store_misescaped()
    clients.python.invalidate_pattern("{user:7}:cart")
    clients.python.invalidate_pattern("pl*")
    clients.await_no_keys()


def test_a_misescaped_key_has_notifications(clients):
    clients.redis.config_set("notify-keyspace-events", "Ex")
    with clients.redis.pubsub() as events:
        events.subscribe("__keyevent@0__:expired")
        assert events.get_message(timeout=20)["type"] == "subscribe"

        def expired():
            clients.store(b"{brief}", ttl_ms=50)
            return events.get_message(timeout=3)

        assert until(expired, 30, "a notification")["data"] == b"{brief}"
    clients.redis.config_set("notify-keyspace-events", "")


def test_a_backup_restores_misescaped_keys_but_never_over_proper_ones(clients, tmp_path):
    proper = {f"{{{number}}}": "proper" for number in range(10)}
    clients.python.set_many(proper)
    for name in proper:
        clients.store(name.encode())
    clients.store_misescaped()
    clients.call(b"hash", "hash.set", [b"name", PAYLOAD_MSGPACK, b"Ada"])
    clients.command("backup", "create", str(tmp_path))
    with nodes_in(tmp_path) as nodes:
        [empty] = nodes.found(free_ports(1))
        address = f"{HOST}:{empty.port}"
        assert run(["backup", "restore", str(tmp_path), "--server", address]) == 0
        with dynacache.Client(address) as cache:
            assert cache.get_many([*proper, *MISESCAPED]) == proper | dict.fromkeys(MISESCAPED, b"foreign")
            assert cache.hash("hash").fields() == [b"name"]


def test_members_without_a_type_are_read_and_removed(clients):
    cache = clients.python
    cache.hash("hash").set("good", 1)
    clients.call(b"hash", "hash.set", [b"name", PAYLOAD_RAW, b"Ada"])
    clients.call(b"set", "set.add", [b"name", b"", b"\2", b"\5x"])
    clients.call(b"ranks", "sorted_set.add", [1, b"name"])
    assert cache.hash("hash").get_all() == {"good": 1, b"name": b"Ada"}
    assert clients.redis.hgetall("hash") == {b"good": b"1", b"name": b"Ada"}
    assert cache.set_of("set").members() == clients.redis.smembers("set") == {b"name", b"", b"\2", b"\5x"}
    assert cache.sorted_set("ranks").range() == clients.redis.zrange("ranks", 0, -1, withscores=True) == [(b"name", 1)]
    for kind, operation, key in [
        ("hash", "get-all", "hash"),
        ("set-of", "members", "set"),
        ("sorted-set", "range", "ranks"),
    ]:
        assert '{"$bytes": "bmFtZQ=="}' in json.dumps(clients.http(f"{kind.removesuffix('-of')}/{operation}", key=key))
        clients.command(kind, operation, key)
        clients.command(kind, operation, key, "--output", "json")
    assert cache.hash("hash").remove(*cache.hash("hash").fields()) == 2
    assert cache.set_of("set").remove(*cache.set_of("set").members()) == 4


def test_a_field_without_a_type_never_hides_a_proper_one(clients):
    proper = {b"\xff%d" % number: b"proper" for number in range(10)}
    clients.python.hash("hash").set_many(proper)
    for name in proper:
        clients.call(b"hash", "hash.set", [name, PAYLOAD_RAW, b"foreign"])
    assert clients.redis.hgetall("hash") == clients.python.hash("hash").get_all() == proper


def test_a_malformed_element_leaves_its_collection_readable(clients):
    malformed = [b"job 1", "Āda".encode(), b"", msgpack.packb(msgpack.ExtType(99, b"x"))]
    clients.call(b"jobs", "list.push_right", [*malformed, msgpack.packb(b"good")])
    clients.call(b"hash", "hash.set", [b"\3name", PAYLOAD_MSGPACK, b"Ada"])
    assert clients.python.hash("hash").get_all() == {"name": b"Ada"}
    assert clients.redis.lrange("jobs", 0, -1) == [*malformed, b"good"]
    assert [next(iter(each)) for each in clients.http("list/range", key="jobs")["result"]] == ["$opaque"] * 4 + [
        "$bytes"
    ]
    clients.command("list", "range", "jobs")
    assert clients.python.list("jobs").range() == [*malformed, b"good"]
    assert clients.python.list("jobs").pop_left() == b"job 1"


def test_a_standard_timestamp_is_a_date(clients):
    moment = datetime(2001, 9, 9, 1, 46, 40, 5, UTC)
    stamp = msgpack.Timestamp.from_datetime(moment)
    clients.store(b"date", msgpack.packb(stamp), PAYLOAD_MSGPACK)
    clients.store(
        b"nested", msgpack.packb({"at": [stamp, msgpack.ExtType(7, msgpack.packb([stamp]))]}), PAYLOAD_MSGPACK
    )
    assert clients.python.get_many(["date", "nested"]) == {"date": moment, "nested": {"at": [moment, {moment}]}}
    assert clients.redis.get("date") == moment.isoformat().encode()
    assert clients.http("date")["value"] == {"$datetime": moment.isoformat()}
    clients.command("get", "date")

    beyond = msgpack.packb(msgpack.Timestamp(2**62))
    clients.store(b"beyond", beyond, PAYLOAD_MSGPACK)
    assert clients.redis.get("beyond") == beyond
    assert "$opaque" in clients.http("beyond")["value"]
    with pytest.raises(dynacache.ProtocolError):
        clients.python.get("beyond")
