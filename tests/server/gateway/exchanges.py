"""Requests as bytes, valid and invalid, and a strict reader of the responses."""

import json
import re
import socket
from contextlib import suppress

import h11

from tests.processes.nodes import HOST

BYTES = "accept: application/octet-stream"
JSON, TEXT = "content-type: application/json", "content-type: text/plain"
UPGRADE = "connection: upgrade", "upgrade: h2c"


def request(line, body=None, *headers, host="localhost", version="1.1"):
    """A body other than bytes is sent as JSON."""
    body = body if body is None or isinstance(body, bytes) else json.dumps(body).encode()
    is_framed = body is None or any(each.startswith("transfer-encoding") for each in headers)
    lines = [f"{line} HTTP/{version}", *([f"host: {host}"] if host else []), *headers]
    lines += [] if is_framed else [f"content-length: {len(body)}"]
    return "\r\n".join([*lines, "", ""]).encode("latin-1") + (body or b"")


def chunked(line, *chunks, trailer=b"", headers=()):
    body = b"".join(b"%x;a=b\r\n%b\r\n" % (len(each), each) for each in chunks) + b"0\r\n%b\r\n" % trailer
    return request(line, body, "transfer-encoding: chunked", *headers)


def responses_in(data, methods):
    """Return the status, headers and body of each response. Raises unless they are all well-formed."""
    found = []
    for method in methods:
        if not data:
            break
        reader = h11.Connection(h11.CLIENT)
        reader.send(h11.Request(method=method, target="/", headers=[("host", "a")]))
        reader.receive_data(data)
        reader.receive_data(b"")
        body = b""
        while not isinstance(event := reader.next_event(), h11.EndOfMessage):
            if isinstance(event, h11.Response):
                head = event
            body += event.data if isinstance(event, h11.Data) else b""
        found.append((head.status_code, {name.decode(): value.decode() for name, value in head.headers}, body))
        data = reader.trailing_data[0]
    assert not data
    return found


def method_of(sent):
    return "HEAD" if sent.startswith(b"HEAD") else "GET"


def converse(port, pieces):
    """Send pieces, end the input, and return all that arrives."""
    received = bytearray()
    with socket.create_connection((HOST, port), 60) as connection, suppress(ConnectionError):
        connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        for piece in pieces:
            connection.sendall(piece)
        connection.shutdown(socket.SHUT_WR)
        while data := connection.recv(65_536):
            received += data
    return bytes(received)


def exchange(port, sent):
    """Send one request and return its response, without ending the input."""
    data = b""
    with socket.create_connection((HOST, port), 60) as connection:
        connection.sendall(sent)
        while True:
            data += (piece := connection.recv(1 << 20))
            try:
                return responses_in(data, [method_of(sent)])[0]
            except h11.RemoteProtocolError:
                assert piece, data


def steady(response):
    """Mask what depends on the time and on the node."""
    status, headers, body = response
    body = re.sub(rb'\d{4}-\d\d-\d\dT[\d:.]+Z|(?<="version": ")[0-9a-f]+|(?<="ttl": \d)\d\d\b', b"?", body)
    return status, {name: "?" if name in ("date", "etag") else value for name, value in headers.items()}, body


VALUES = [
    *(None, True, 1.5, 2**64, "", 'é\0"😀', "\ud800", [1, {"a": None}], {"$bytes": "AA=="}),
    *("é😀\n" * 9000, [[number, "x"] for number in range(5000)], {str(number): [0.5] for number in range(5000)}),
]
EXTENDED = [
    *({"$bytes": "/wA="}, [{"$float": "nan"}], {"$set": [2, "a"]}, {"$map": [[1, 2]]}, {"$date": "2024-03-20"}),
    *({"$bytes": "/wAB" * 9000}, [*range(9000), {"$decimal": "1.0"}], {"$map": [[each, 1] for each in range(9000)]}),
]
GETS = [
    *(request(line) for line in ("GET /cache/k", "HEAD /api/v1/cache/k", "GET /cache?key=k&level=all")),
    request("GET /cache/k", None, BYTES),
]


def _each(*documents):
    return [request("POST /api/v1/cache", each) for each in documents]


KEEPING = [
    *(sent for value in VALUES for sent in (*_each({"key": "k", "value": value, "ttl": 950}), *GETS)),
    *(sent for value in EXTENDED for sent in (*_each({"key": "k", "value": value, "encoding": "extended"}), *GETS)),
    *_each({"key": "k", "value": 1, "ttl": True}, {"key": "k", "value": 1, "ttl": 1000.0, "sliding": True}),
    *_each({"key": "k", "value": 1, "tags": ["a", "é"]}, {"key": "{k}", "value": 1}, {"key": "", "value": 1}),
    *_each({"key": 1, "value": 1}, {"key": "k"}, {"key": "k", "value": 1, "tll": 1}, [], "k", b"{", b"\xff", b""),
    *_each({"key": "\ud800", "value": 1}, {"key": "k" * 1025, "value": 1}, b'{"key": "k", "value": NaN}'),
    *_each('{"key": "utf16", "value": "é"}'.encode("utf-16"), {"key": "k", "value": 1, "namespace": "other"}),
    *GETS,
    *(request(f"GET /cache/{key}") for key in ("missing", "%FF", "%7Bk%7D", "a/b%2F", "a#b", "", "k?namespace=other")),
    *(request(f"GET /cache/k?{query}") for query in ("", "level=most", "key=k", "timeout=2m", "a", "level=one&level=")),
    *(request("GET /cache/k", None, header) for header in ('if-match: "00"', "if-none-match: *", "if-match: *")),
    *(request("GET /cache/k", None, header) for header in ("origin: http://a.example", "sec-fetch-site: cross-site")),
    *(request("GET /cache/k", host=host) for host in ("a.example", "[::1]:80", "LOCALHOST")),
    request("GET /cache/k", None, "x-empty:", "Accept:  application/octet-stream ", *UPGRADE),
    request("GET /cache/k", b"body"),
    request("GET /healthz", b""),
    *(
        sent
        for headers in ((), (TEXT,), (f"{TEXT}; charset=UTF-8",), (JSON,), ("content-encoding: gzip",), UPGRADE)
        for body in (b"", b"[1]", "é".encode(), b"\xff")
        for sent in (request("PUT /cache/k?ttl=950", body, *headers), *GETS[::3])
    ),
    *(chunked("PUT /cache/k", b"a", b"bc", trailer=b"if-match: *\r\n", headers=each) for each in ((), UPGRADE)),
    request("PUT /cache/k", b"late", "expect: 100-continue"),
    *GETS,
    *(request("PUT /cache/k", b"1", each) for each in ("if-none-match: *", "if-match: zz", "content-range: bytes 0-1")),
    *(request(f"DELETE /cache/k{query}") for query in ("?level=all", "", "?ttl=1")),
    request("DELETE /cache/k", None, "if-match: *"),
    *GETS,
    *(request("POST /cache/increment", {"key": "n", "delta": delta}) for delta in (2, "3", 0.5)),
    request("POST /cache/touch?key=n&ttl=950"),
    request("POST /cache/batch-get", {"keys": ["n", "utf16", "missing", {"$bytes": "/w=="}]}),
    request("POST /cache/batch-get", {"keys": []}),
    request("POST /cache/invalidate", {"keys": ["n"], "tags": ["t"], "pattern": "none*"}),
    *(request(f"POST /cache/{path}", {"key": path[:4], **more}) for path, more in (
        ("set/add", {"members": [*range(3000), "a", [1, None]]}), ("set/members", {}), ("set/size", {}),
        ("hash/set-many", {"values": {"a": VALUES[-2], "b": None}}), ("hash/get-all", {}), ("hash/get", {"field": "c"}),
        ("hash/set", {"field": 1, "value": {"$bytes": "AA=="}, "encoding": "extended"}), ("hash/get-all", {}),
        ("list/push-right", {"values": VALUES}), ("list/range", {}), ("list/pop-right", {}), ("list/pop-left", {}),
        ("sorted-set/add", {"member": "a", "score": 1}), ("sorted-set/range", {}), ("sorted-set/pop-min", {}),
        ("set/union", {}), ("bitmap/set", {}), ("hash/size", {"key": "list"}),
    )),
    request("GET /cache/hash"),
    request("POST /api/v1/publish", {"channel": "c", "data": 1}),
    *(request(line) for line in ("GET /api/v1/listen", "HEAD /api/v1/listen?channel=c", "GET /readyz?complete=x")),
    *(request(line) for line in ("GET /nowhere", "OPTIONS *", "PATCH /cache/k", "POST /cache/stats", "PUT /healthz")),
    *(request(line) for line in ("POST /cache/k", "GET /cache", "GET /dashboard/icon.svg", "GET /api/v1/explain")),
]  # fmt: skip
"""After each of these, the connection stays open."""
BARE_LF = b"GET /healthz HTTP/1.1\nhost: localhost\n\n"
CLOSING = [
    request("GET /cache/missing", None, "connection: close"),
    request("GET /cache/missing", host=None, version="1.0"),
    request("GET /cache/missing", host=None),
    request("GET /cache/missing", None, "host: localhost"),
    request("GET /cache/a b"),
    request("GET /cache/missing", None, "no colon"),
    request("GET /cache/missing", None, "name : value"),
    request("PUT /cache/k", None, "content-length: -1"),
    request("PUT /cache/k", b"1", "content-length: 2"),
    request("PUT /cache/k", b"0\r\n\r\n", "transfer-encoding: gzip, chunked"),
    request("PUT /cache/k", b"z\r\n", "transfer-encoding: chunked"),
    request("PUT /cache/k", None, "content-length: 3000000"),
    b"GET / HTTP/1.1\r\nlong: " + b"x" * 70_000,
    b"\x16\x03\x01 not HTTP\r\n\r\n",
]
