"""Requests of every kind on all three protocols, and plain sockets that send them and classify the answers."""

import json
import select
import socket
import struct
from itertools import count

import attrs
import h11

from dynacache.cli.bench.load.resp import encode_command
from dynacache.common.namespaces.names import qualify
from dynacache.common.wire import messages as kinds
from dynacache.common.wire.codec import frame_of_messages
from dynacache.common.wire.requests import build
from dynacache.core.redis.native import call_of
from dynacache.errors import error_from_code
from dynacache.types import Level
from tests.processes.nodes import HOST, Caller
from tests.server.gateway.exchanges import request, responses_in
from tests.server.gateway.resp.link import Link, words_of

DONE, REFUSED, UNCERTAIN, CLOSED = "done", "refused", "uncertain", "closed"
STRONG = "strong"
"""The name of a strong namespace."""
LARGE = b"v" * 100_000
_numbers = count(1)


class Wire:
    """One connection. ``send`` takes a request, and ``outcome`` returns None until all of its answer is there."""

    def __init__(self, opened):
        self.socket = opened
        self.data = b""
        self.is_over = False
        """It can take no further request."""

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.socket.close()

    def reset(self):
        self.socket.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
        self.socket.close()

    def send(self, request):
        self.data = b""
        self.socket.sendall(self.encode(request))

    def outcome(self, timeout_s):
        while (found := self.classify()) is None:
            if not select.select([self.socket], [], [], timeout_s)[0]:
                return None
            try:
                data = self.socket.recv(1 << 20)
            except OSError:
                data = b""
            if not data:
                self.is_over = True
                return self.classify(is_closed=True) or CLOSED
            self.data += data
        return found

    def ask(self, request, timeout_s=30):
        try:
            self.send(request)
        except OSError:
            return CLOSED
        return self.outcome(timeout_s)


class Native(Wire):
    """A request is a list of messages."""

    def __init__(self, opened, secret=None):
        super().__init__(opened)
        self.replies = {0: None}
        self.reader = Caller(0, secret, opened=opened).reader

    def encode(self, messages):
        self.replies = {next(_numbers): None for _ in messages}
        return frame_of_messages([[each[0], rid, *each[2:]] for rid, each in zip(self.replies, messages, strict=True)])

    def classify(self, is_closed=False):
        for reply in self.reader.feed(self.data):
            if reply[0] != kinds.TOPOLOGY and self.replies.get(reply[1], ()) is None:
                self.replies[reply[1]] = reply
        self.data = b""
        if None in self.replies.values():
            return None
        errors = [error_from_code(*reply[2:4]) for reply in self.replies.values() if reply[0] == kinds.ERROR]
        if not errors:
            return DONE
        return REFUSED if len(errors) == len(self.replies) and all(each.definite for each in errors) else UNCERTAIN


class Redis(Wire):
    """A request is a list of commands, of which the last one does the work."""

    def encode(self, commands):
        return b"".join(encode_command(*words_of(each)) for each in [*commands, "PING over"])

    def classify(self, is_closed=False):
        if b"-UNCERTAIN" in self.data and (is_closed or self.data.endswith(b"over\r\n")):
            return UNCERTAIN
        if b"-NOAUTH" in self.data:
            return REFUSED
        if not self.data.endswith(b"over\r\n"):
            return None
        return REFUSED if self.data.split(b"\r\n")[-4].startswith(b"-") else DONE


class Http(Wire):
    """A request is its bytes. A stream counts as answered when it has begun."""

    def encode(self, data):
        return data

    def classify(self, is_closed=False):
        if b": listening" in self.data:
            self.is_over = True
            return DONE
        try:
            status, _, body = responses_in(self.data, ["GET"])[0]
        except (h11.RemoteProtocolError, AssertionError, IndexError):
            return None
        if status < 400 or status == 404:
            return DONE
        return UNCERTAIN if body.startswith(b"{") and json.loads(body).get("may_have_applied") else REFUSED


WIRES = {"native": Native, "redis": Redis, "http": Http}


def connect(cluster, protocol, node=0):
    opened = socket.create_connection((HOST, cluster.port(protocol, node)), 30)
    opened.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    return WIRES[protocol](opened)


@attrs.frozen
class Case:
    """``make`` returns the request on a key. ``setup`` are Redis commands, with K for the key."""

    protocol: str
    make: object
    setup: tuple[str, ...] = ()
    namespace: str = ""

    def prepare(self, link: Link, key: str):
        link.pipeline([f"SELECT {self.namespace or 0}", *(each.replace("K", key) for each in self.setup)])

    def request(self, key: str):
        return self.make(qualify(self.namespace, key.encode()) if self.protocol == "native" else key)


def _native(make, *setup, namespace=""):
    return Case("native", make, setup, namespace)


def _redis(commands, *setup, namespace=""):
    def make(key):
        lines = [f"SELECT {namespace}"] * bool(namespace) + commands.split(";")
        return [[key + word[1:] if word in ("K", "K2") else word for word in line.split()] for line in lines]

    return Case("redis", make, setup, namespace)


def _http(line, body=None, *setup):
    def make(key):
        quoted = key.replace("{", "%7B").replace("}", "%7D")
        return request(line.replace("K", quoted), {"key": key, **body} if isinstance(body, dict) else body)

    return Case("http", make, setup)


def _set(key, value=b"new", **fields):
    return build(kinds.SET, key=key, payload_flags=kinds.PAYLOAD_RAW, payload=value, **fields)


def _get(key, **fields):
    return build(kinds.GET, key=key, **fields)


def _increment(key):
    return build(kinds.INCREMENT, key=key, delta=1)


def _many(key):
    values = [kinds.PAYLOAD_RAW, b"new"] * 2
    return build(kinds.WRITE_MANY, keys=[key, key + b"2"], values=values, operation_id=key)


def _events(key):
    number = next(_numbers)
    subscribe = build(kinds.SUBSCRIBE, prefix=key, subscription=number)
    poll = build(kinds.EVENTS, subscription=number, taken=0, wait_ms=100)
    return [subscribe, poll, _set(key), build(kinds.UNSUBSCRIBE, subscription=number)]


_VALUE, _LIST = "SET K old", "RPUSH K a b c"
_LONG_LIST = f"RPUSH K {' '.join(map(str, range(3_000)))}"
CASES = {
    "get": _native(lambda key: [_get(key)], _VALUE),
    "quorum miss": _native(lambda key: [_get(key, level=Level.QUORUM)]),
    "get from all": _native(lambda key: [_get(key, level=Level.ALL)] * 3, _VALUE),
    "set": _native(lambda key: [_set(key)], _VALUE),
    "large set": _native(lambda key: [_set(key, LARGE), _get(key)]),
    "conditional set": _native(lambda key: [_set(key, condition=1)]),
    "delete": _native(lambda key: [build(kinds.DELETE, key=key)], _VALUE),
    "touch": _native(lambda key: [build(kinds.TOUCH, key=key, ttl_ms=99_000)], _VALUE),
    "increments": _native(lambda key: [_increment(key)] * 3 + [_get(key)]),
    "batch": _native(lambda key: [build(kinds.BATCH, requests=[[kinds.INCREMENT, key, 1], [kinds.GET, key + b"2"]])]),
    "write many": _native(lambda key: [_many(key)]),
    "listing": _native(lambda key: [call_of(key, "list.range", [0, None])], _LONG_LIST),
    "scan": _native(lambda key: [build(kinds.SCAN, cursor=b"", prefix=key)], _VALUE),
    "invalidate": _native(lambda key: [build(kinds.INVALIDATE, scope=116, argument=key)]),
    "key events": _native(_events),
    "report": _native(lambda key: [build(kinds.REPORT, topic="statistics")]),
    "lock": _native(lambda key: [build(kinds.LOCK, key=key, owner=b"me", ttl_ms=100)]),
    "strong increments": _native(lambda key: [_increment(key)] * 2, namespace=STRONG),
    "strong get": _native(lambda key: [_get(key)], _VALUE, namespace=STRONG),
    "SET": _redis("SET K new"),
    "GET": _redis(";".join(["GET K"] * 7), _VALUE),
    "INCR": _redis("INCR K"),
    "APPEND": _redis("APPEND K more", "INCR K"),
    "LMOVE": _redis("LMOVE K K2 LEFT RIGHT", _LIST),
    "LMOVE apart": _redis("LMOVE K elsewhere LEFT RIGHT", _LIST),
    "LRANGE": _redis("LRANGE K 0 -1", _LONG_LIST),
    "BLPOP": _redis("BLPOP K 0.005"),
    "EXEC": _redis("WATCH K;MULTI;INCR K;RPUSH K2 a;EXEC"),
    "sliced EXEC": _redis(f"MULTI;{'INCR K;' * 1_025}EXEC"),
    "sliced EXEC that reads": _redis(f"MULTI;GET K;{'SET K 1;' * 1_025}EXEC"),
    "EVAL": _redis("EVAL return(redis.call('INCR',KEYS[1])) 1 K"),
    "strong EVAL": _redis("EVAL return(redis.call('INCR',KEYS[1])) 1 K", namespace=STRONG),
    "SUBSCRIBE": _redis("SUBSCRIBE K;UNSUBSCRIBE"),
    "HTTP get": _http("GET /cache/K", None, _VALUE),
    "HTTP set": _http("POST /cache", {"value": "new"}),
    "HTTP large put": _http("PUT /cache/K", LARGE),
    "HTTP increment": _http("POST /cache/increment", {}),
    "HTTP listing": _http("POST /cache/list/range", {}, _LONG_LIST),
    "HTTP report": _http("GET /api/v1/cache/stats"),
    "HTTP stream": _http("GET /api/v1/listen?channel=K"),
}


def fresh_keys(cluster, node):
    """Yield keys whose first owner is a node, in the default namespace and in `STRONG`."""
    host, routes = cluster.servers[0].services[0], cluster.servers[0].node.cluster.routes

    def is_first(key):
        return routes.placement.owners(host.partition_of(key))[0] == f"n{node}"

    for number in _numbers:
        key = f"{{{number}}}key"
        if is_first(qualify("", key.encode())) and is_first(qualify(STRONG, key.encode())):
            yield key
