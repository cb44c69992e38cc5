"""HTTP/1.1 itself, on real nodes: framing, pipelining, and requests that are cut or damaged."""

import json
import socket
from contextlib import closing
from http.client import HTTPConnection
from random import Random

import pytest

import dynacache
from tests.processes.nodes import HOST, free_ports, nodes_in, until
from tests.server.gateway.exchanges import (
    BARE_LF,
    BYTES,
    CLOSING,
    KEEPING,
    TEXT,
    UPGRADE,
    chunked,
    converse,
    exchange,
    method_of,
    request,
    responses_in,
    steady,
)
from tests.server.gateway.sockets import alone
from tests.server.gateway.web import Web

pytestmark = [pytest.mark.processes, pytest.mark.xdist_group("protocol")]
SMALL = [sent for sent in KEEPING if len(sent) < 500 and b"/listen" not in sent]


@pytest.fixture(scope="module")
def node(tmp_path_factory):
    with nodes_in(tmp_path_factory.mktemp("protocol")) as nodes:
        process, web = alone(nodes)
        yield process, web
        assert (process.log("http.failed"), process.said(), process.popen.poll()) == ([], "", None)


@pytest.fixture
def port(node):
    return node[1].port


def statuses(port, *pieces):
    return [status for status, _, _ in responses_in(converse(port, pieces), ["GET"] * 10)]


def test_an_absolute_target_is_served_and_its_host_is_checked(port):
    assert exchange(port, request("PUT HTTP://localhost:80/cache/absolute?ttl=1h", b"1"))[0] == 200
    assert exchange(port, request("GET http://127.0.0.1/cache/absolute", None, BYTES))[2] == b"1"
    assert exchange(port, request("GET http://localhost"))[1]["content-type"].startswith("text/html")
    assert exchange(port, request("GET http://rebound.example/cache/absolute"))[0] == 403
    assert exchange(port, request("GET http://localhost/cache/absolute", host="rebound.example"))[0] == 403


@pytest.mark.parametrize("order", [1, -1])
@pytest.mark.parametrize("more", [(), UPGRADE])
def test_a_length_beside_chunks_ends_the_connection(port, order, more):
    framing = ("content-length: 5", "transfer-encoding: chunked")[::order]
    sent = request("PUT /cache/both", b"0\r\n\r\n", *framing, *more)
    assert statuses(port, sent + request("PUT /cache/both", b"1")) == [400]
    assert exchange(port, request("GET /cache/both"))[0] == 404


def test_only_an_acceptable_body_is_asked_for(port):
    for line, length, status in (("PUT /cache/k", 5, b"100"), ("PUT /cache/k", 10**7, b"413"), ("PUT /no", 5, b"404")):
        with socket.create_connection((HOST, port), 30) as connection:
            connection.sendall(request(line, None, f"content-length: {length}", "expect: 100-continue"))
            assert connection.recv(1000)[9:12] == status


@pytest.mark.parametrize("charset", ["ISO-8859-1", '"windows-1252"', "utf-16", "UTF-8"])
def test_text_is_read_in_its_charset(port, charset):
    for text in ("café", "naïve"):
        exchange(port, request("PUT /cache/text", text.encode(charset.strip('"')), f"{TEXT}; Charset={charset}"))
        assert json.loads(exchange(port, request("GET /cache/text"))[2])["value"] == text


def test_text_in_an_unknown_or_wrong_charset_is_refused(port):
    for charset, status in (("klingon", 415), ("zlib", 415), ("punycode", 415), ("us-ascii", 400)):
        assert exchange(port, request("PUT /cache/text", b"\xe9", f"{TEXT}; charset={charset}"))[0] == status


def test_a_request_to_upgrade_keeps_its_body(port):
    inner, read = request("DELETE /cache/upgraded"), request("GET /cache/upgraded", None, BYTES)
    for sent in (
        request("PUT /cache/upgraded", inner, *UPGRADE),
        chunked("PUT /cache/upgraded", inner, headers=UPGRADE),
    ):
        answers = responses_in(converse(port, [(sent + read) * 2]), ["GET"] * 10)
        assert [body for _, _, body in answers][1::2] == [inner, inner]


def test_only_the_first_head_may_have_bare_line_feeds(port):
    assert statuses(port, b"GET /healthz HTTP/1.0\n\n") == [200]
    assert statuses(port, BARE_LF + BARE_LF) == [200, 400]
    assert statuses(port, request("PUT /cache/k", b"1\na\n0\n\n", "transfer-encoding: chunked")) == [400]


def test_nothing_is_served_behind_the_last_request(port):
    for sent in CLOSING:
        assert len(statuses(port, sent + request("PUT /cache/behind", b"1"))) == 1, sent[:80]
    assert exchange(port, request("GET /cache/behind"))[0] == 404


@pytest.mark.slow
def test_shortcuts_give_the_same_responses(port):
    """A request that closes its connection takes the general path."""
    for sent in KEEPING:
        if sent.startswith((b"GET /cache", b"PUT /cache/k?", b"POST /api/v1/cache ")):
            closing_one = sent.replace(b"\r\n", b"\r\nconnection: close\r\n", 1)
            *others, (status, headers, body) = (steady(exchange(port, each)) for each in (sent, sent, closing_one))
            del headers["connection"]
            assert others == [(status, headers, body)] * 2, sent[:200]


def test_a_shortcut_follows_the_settings_of_its_namespace(node):
    process, web = node
    with dynacache.Client(f"{HOST}:{process.log('node.listening')[0]['port']}", namespace="packed") as cache:
        for _ in range(2):
            web("PUT", "/cache/k?namespace=packed", bytes(10_000))
        cache.configure({"compression": "zstandard"})
        web("PUT", "/cache/k?namespace=packed", bytes(10_000))
        assert cache.fetch("k").size_bytes < 1000
    assert web("GET", "/cache/k?namespace=packed", headers={"accept": "application/octet-stream"}).body == bytes(10_000)


@pytest.mark.slow
def test_a_shortcut_keeps_a_small_body_limit(nodes):
    _, web = alone(nodes, "--set", "http.body_limit_bytes=100")
    assert [web("PUT", "/cache/k", bytes(size)).status for size in (100, 100, 101)] == [200, 200, 413]


def cut(random, data):
    places = sorted(random.sample(range(len(data)), min(len(data), random.choice((1, 10, 300)))))
    return [data[start:end] for start, end in zip([0, *places], [*places, len(data)], strict=True)]


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(8))
def test_a_pipeline_in_pieces_is_answered_like_single_requests(port, seed):
    random = Random(seed)
    reset = request("POST /cache/invalidate", {"keys": ["n", "set/", "hash", "list", "sort"]})
    requests = [reset, KEEPING[0], *random.choices([each for each in SMALL if b"other" not in each], k=40)]
    requests.insert(20, request("PUT /cache/k", random.randbytes(100_000)))
    for _ in range(2):  # the first round settles what was stored before
        expected = [steady(exchange(port, sent)) for sent in requests]
    received = converse(port, cut(random, b"".join(requests)))
    assert list(map(steady, responses_in(received, map(method_of, requests)))) == expected


@pytest.mark.parametrize("seed", range(4))
def test_damaged_requests_get_well_formed_responses(port, seed):
    random = Random(seed)
    for _ in range(150):
        data = bytearray(b"".join(random.choices([each for each in SMALL if method_of(each) == "GET"], k=3)))
        for _ in range(random.randint(1, 3)):
            at = random.randrange(len(data))
            data[at : at + random.randrange(3)] = random.choice((b"", b"\r\n", b"\n", b"%", b"9", random.randbytes(1)))
        answers = responses_in(converse(port, cut(random, data)), ["GET"] * 10)
        assert {status for status, _, _ in answers}.isdisjoint((500, 502, 503, 504)), data


def test_a_write_decided_elsewhere_is_read_back_at_once(cluster):
    with closing(HTTPConnection(HOST, Web.of(cluster[0]).port, timeout=30)) as connection:

        def value(*words):
            connection.request(*words)
            return json.load(connection.getresponse())["value"]

        for key in [f"own:{number}" for number in range(10)] * 10:
            assert value("POST", f"/cache/increment?key={key}") == value("GET", f"/cache/{key}")


@pytest.mark.slow
def test_a_drained_node_has_others_serve_its_requests(nodes):
    first, *_ = nodes.found(free_ports(3), "--http-port", "0")
    web = Web.of(first)
    for number in range(6):
        if number == 3:
            with dynacache.Client(f"{HOST}:{first.port}") as client:
                client.command("drain", {"node": first.report()["node"]}, address=f"{HOST}:{first.port}")
            until(lambda: web("GET", "/readyz").status == 503, 60, "the node is drained")
        assert web("POST", "/cache", {"key": "k", "value": number}).status == 200
        assert web("GET", "/cache/k?level=quorum").json["value"] == number


@pytest.mark.slow
def test_a_node_serves_although_its_advertised_address_does_not_lead_back(nodes):
    _, web = alone(nodes, "--advertise-host", "127.0.0.2")
    assert web("GET", "/cache/missing").status == 404
    assert web("GET", "/cache/stats").json["unanswered"] == {}
    assert web("HEAD", "/api/v1/listen?channel=a").status == 200


def test_a_put_in_http_1_0_needs_a_length(port):
    assert statuses(port, b"PUT /cache/unframed HTTP/1.0\r\n\r\nhello") == [411]
    assert exchange(port, request("GET /cache/unframed"))[0] == 404
    assert statuses(port, request("PUT /cache/unframed", b"", version="1.0")) == [200]


def test_the_limit_of_a_head_is_exact(port):
    room = 64 * 1024 - len(request("GET /healthz", None, "long: "))
    for excess, status in ((0, 200), (1, 431)):
        assert statuses(port, request("GET /healthz", None, "long: " + "x" * (room + excess))) == [status]
    assert statuses(port, request("PUT /cache/long", bytes(30_000), "long: " + "x" * (room - 99))) == [200]


def test_the_head_of_a_stream_is_sent_after_the_input_ends(port):
    with socket.create_connection((HOST, port), 30) as connection:
        connection.sendall(request("HEAD /api/v1/listen?channel=c"))
        connection.shutdown(socket.SHUT_WR)
        assert connection.recv(1000).startswith(b"HTTP/1.1 200")


@pytest.mark.parametrize("key", ["\xff", "é".encode().decode("latin-1")])
def test_a_url_that_is_not_ascii_is_refused_with_the_remedy(port, key):
    ((status, _, body),) = responses_in(converse(port, [request(f"GET /cache/{key}") * 2]), ["GET"] * 2)
    assert status == 400
    assert b"percent-encode" in body
