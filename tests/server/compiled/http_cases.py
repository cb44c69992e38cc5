"""Seeded values and HTTP gets, usual and odd."""

import math
from datetime import UTC, datetime
from urllib.parse import quote

from tests.server.gateway.exchanges import BYTES, request

KEYS = [b"a", b"user:1", b"a/b+c", b"{tag}k", b"\0k", b'"\\\n', "café".encode(), b"\xff", b"100%", b"d" * 300]
CLIENTS = {
    "curl": ["User-Agent: curl/8.5.0", "Accept: */*"],
    "requests": ["Accept-Encoding: gzip, deflate", "Accept: */*", "Connection: keep-alive"],
    "HAProxy": ["x-forwarded-for: 10.0.0.7", "x-forwarded-proto: https", 'forwarded: proto=http;for="[::1]"'],
    "Java": ["Connection: Upgrade, HTTP2-Settings", "Content-Length: 0", "HTTP2-Settings: AAEAAEAA", "Upgrade: h2c"],
    "OkHttp": ["Connection: Keep-Alive", "Accept: application/json", "X-B3-TraceId: 80f198ee56343ba8"],
    "fetch": ["connection: keep-alive", "accept-language: *", "sec-fetch-mode: cors"],
}
_ODD_HEADERS = [
    *(BYTES, BYTES, "ACCEPT:*/*", "accept:  */*", "accept: */* ", "accept:\t*/*", "accept:", "x_y.z: \xe9"),
    *('if-none-match: "00"', "if-none-match: *", "origin: http://other", "expect: 100-continue", "upgrade: h2c"),
    *("proxy-connection: keep-alive", "cookie: " + "c" * 9000),
]
_QUERIES = ["?namespace=app", "?namespace=pair", "?namespace=careful", "?level=quorum", "?timeout=2", "?", "?x=%31"]
_SCALARS = [
    *(None, True, False, 0, -1, 2**64 - 1, -(2**63), 0.1, -0.0, 1e22, 1e-7, 3.0),
    *("", "text", "é€😀\u2028", "".join(map(chr, range(128))), "x" * 700),
]
_UNUSUAL = [
    *(math.nan, math.inf, b"bytes", {1: 2}, {b"k": 1}, {"$bytes": "AA=="}, {3}, (1, 2)),
    *(datetime(2020, 1, 1, tzinfo=UTC), "\0" * 9000, "x" * 17_000),
]


def draw_value(random, depth=0):
    kind = random.randrange(8 if depth < 3 else 3)
    if kind < 3:
        return random.choice(_UNUSUAL if random.random() < 0.15 else _SCALARS)
    if kind < 5 and not depth:
        return random.randbytes(random.choice([0, 1, 2, 3, 1000, 13_000]))
    items = [draw_value(random, depth + 1) for _ in range(random.randrange(4))]
    return items if kind % 2 else dict(zip(("a", 'é"', ""), items, strict=False))


def write_all(random, nodes):
    for namespace in ("", "app", "pair"):
        for key in KEYS:
            ttl = random.choice([None, 0.4, 60, 60.001, 10**8])
            tags = random.choice([(), (), (), ["t", 'é"'], [b"\xff"]])
            nodes.set(key, draw_value(random), namespace, ttl=ttl, tags=tags)
    nodes.cache.delete(random.choice(KEYS))
    nodes.settle()


def draw_get(random, headers=()):
    path = random.choice(["/cache/", "/api/v1/cache/"]) + quote(random.choice(KEYS), random.choice(["", "/:+{}%"]))
    query = random.choice(_QUERIES) if random.random() < 0.4 else ""
    odd = random.sample(_ODD_HEADERS, random.choice([0, 0, 0, 1, 2]))
    return request(f"GET {path}{query}", None, *headers, *random.choice(list(CLIENTS.values())), *odd)
