"""Bursts of connections, many large bodies at once, and a stop under load."""

import json
import resource
import subprocess
import sys
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing
from http.client import HTTPConnection
from random import Random

import pytest

import dynacache
from dynacache.common.wire.messages import ERROR, GET, MISS
from dynacache.errors import Overloaded
from dynacache.server.capacity import raise_open_files_limit
from dynacache.types import Role
from tests.processes.nodes import HOST, ROOT, Process, free_ports, nodes_in, until
from tests.server.gateway.exchanges import request, responses_in
from tests.server.gateway.sockets import alone, connect, head, read_all
from tests.server.gateway.web import Web

pytestmark = [pytest.mark.processes, pytest.mark.xdist_group("http-load")]
BINARY, JSON = "application/octet-stream", "application/json"
PAGE = Random(0).randbytes(500_000)
MONITORING = ("/healthz", "/readyz", "/metrics", "/cache/stats", "/api/v1/cluster", "/")


@pytest.fixture(scope="module")
def small(tmp_path_factory):
    """A node whose buffer pools each hold three pages."""
    with nodes_in(tmp_path_factory.mktemp("small")) as nodes:
        process, web = alone(nodes, "--memory", "1GiB", "--set", "memory.buffers_share=0.006")
        with client_of(process, namespace="packed") as cache:
            cache.configure({"compression": "zstandard"})
        yield process, web


def client_of(process, **options):
    return dynacache.Client(f"{HOST}:{process.log('node.listening')[0]['port']}", timeout=60, **options)


def at_once(count, call):
    with ThreadPoolExecutor(count) as threads:
        return list(threads.map(lambda _: call(), range(count)))


@pytest.mark.parametrize("namespace", ["plain", "packed"])
def test_large_writes_and_reads_wait_their_turn(small, namespace):
    _, web = small
    page = PAGE[:1000] * 500
    path = f"/cache/page?namespace={namespace}&timeout=60"
    assert at_once(50, lambda: web("PUT", path, page).status) == [200] * 50
    assert all(at_once(50, lambda: web("GET", path, headers={"accept": BINARY}).body == page))


@pytest.mark.parametrize("namespace", ["plain", "packed"])
def test_batches_that_fill_the_buffers_do_not_wait_for_each_other(small, namespace):
    process, web = small
    keys = [f"part:{number}" for number in range(70)]
    with client_of(process, namespace=namespace) as cache:
        cache.set_many(dict.fromkeys(keys, "x" * 30_000))
    replies = at_once(6, lambda: web("POST", "/cache/batch-get", {"keys": keys, "namespace": namespace}))
    assert [len(reply.json["found"]) for reply in replies] == [70] * 6


@pytest.mark.parametrize(
    ("accept", "for_bytes", "for_a_list"),
    [
        ("*/*", JSON, 200),
        ("text/html", JSON, 200),
        (BINARY, BINARY, 406),
        (f"{BINARY}, {JSON}", JSON, 200),
        (f"{BINARY}, */*", BINARY, 200),
        (f"{BINARY}, {JSON}; Q=0.5", BINARY, 200),
        (f"{BINARY};q=0", JSON, 200),
        (f"{BINARY};q=.2, application/*;q=0.3", JSON, 200),
        (f"*/*, {JSON};charset=utf-8;q=0", BINARY, 406),
        (f'text/plain;note="a,{BINARY},b"', JSON, 200),
    ],
)
def test_accept_weights(small, accept, for_bytes, for_a_list):
    _, web = small
    web("PUT", "/cache/bytes", b"1")
    web("POST", "/cache", {"key": "list", "value": [1]})
    for _ in range(2):  # the second time takes a shortcut
        assert web("GET", "/cache/bytes", headers={"accept": accept}).headers["content-type"] == for_bytes
        assert web("GET", "/cache/list", headers={"accept": accept}).status == for_a_list


def test_a_node_that_is_short_of_files_answers_every_client_and_probe(nodes):
    raise_open_files_limit()
    (port,) = free_ports(1)
    command = ["sh", "-c", 'ulimit -n 256 && exec "$@"', "sh", sys.executable, "-m", "dynacache", "serve"]
    command += [
        "--port",
        str(port),
        "--founders",
        "1",
        "--http-port",
        "0",
        "--set",
        "http.client_timeout_s=1h",
        "--set",
        "http.idle_timeout_s=1h",
    ]
    with (log_path := nodes.folder / "node.log").open("wb") as log:
        nodes.started.append(process := Process(port, subprocess.Popen(command, stderr=log, cwd=ROOT), log_path))
    web = Web.of(process)
    until(lambda: web("GET", "/readyz").status == 200, 60, "the node is ready")
    with ExitStack() as stack:
        clients = [stack.enter_context(connect(web, head("GET /cache/k"))) for _ in range(500)]
        assert Counter(each.recv(12)[9:] for each in clients) == {b"404": 192, b"503": 308}
        for _ in range(100):
            stack.enter_context(connect(web))
        assert "256 open files" in web("GET", "/cache/k").json["detail"]
        assert {web("GET", path).status for path in MONITORING} == {200}
        assert process.report("ready")["ready"]


def test_a_small_node_allows_fewer_connections_and_streams(nodes):
    raise_open_files_limit()
    options = [
        "--http-port",
        "0",
        "--memory",
        "128MiB",
        "--set",
        "http.client_timeout_s=1h",
        "--set",
        "http.idle_timeout_s=1h",
    ]
    process = nodes.start(*free_ports(1), "--founders", "1", *options)
    web = Web.of(process)
    until(lambda: web("GET", "/readyz").status == 200, 60, "the node is ready")
    listen = "/api/v1/listen?channel=c&timeout=60"
    with ExitStack() as stack:
        # The gateway's own connection, which serves the streams, is a client too.
        for path, count, limit in ((listen, 512, "512 event streams"), ("/cache/k", 3583, "4096 clients")):
            clients = [stack.enter_context(connect(web, head(f"GET {path}"))) for _ in range(count)]
            assert b"HTTP/1.1 503" not in {each.recv(12) for each in clients}
            assert f"{limit}; to allow more, raise --memory" in web("GET", path).json["detail"]
        with process.call() as native:
            assert native.ask(GET, 1, b"k")[0] == MISS
    until(lambda: web("HEAD", listen).status == 200, 60, "there is room for a stream")


def test_clients_without_a_credential_hold_few_large_heads(nodes):
    raise_open_files_limit()
    _, web = alone(
        nodes, "--set", "http.secret=web", "--set", "http.client_timeout_s=1h", "--set", "http.idle_timeout_s=1h"
    )
    unfinished = b"GET / HTTP/1.1\r\nlong: " + b"x" * 9000
    with ExitStack() as stack:
        clients = [stack.enter_context(connect(web, unfinished)) for _ in range(300)]
        assert read_all(clients[0]).startswith(b"HTTP/1.1 503")
        assert web("PUT", "/cache/k", PAGE, {"authorization": "Bearer web"}).status == 200


def test_a_native_client_beyond_the_limit_gets_only_reports_until_a_slot_is_free(nodes):
    process = nodes.start(*free_ports(1), "--founders", "1", "--set", "network.client_limit=1")
    until(lambda: process.log("node.serving"), 60, "the node serves")
    with process.call() as first, process.call(role=Role.PEER):
        assert first.ask(GET, 1, b"k")[0] == MISS
        with process.call() as second, client_of(process) as cache:
            assert list(second.ask(GET, 1, b"k")[:3]) == [ERROR, 1, Overloaded.code]
            assert cache.report("ready")["ready"]
            first.socket.close()
            until(lambda: second.ask(GET, 2, b"k")[0] == MISS, 30, "the slot is free")


def test_the_limit_on_open_files_rises_where_the_hard_limit_is_refused(monkeypatch):
    limits = [256, resource.RLIM_INFINITY]

    def set_limits(_, wanted):
        if not 0 < wanted[0] <= 10_240:
            raise ValueError("current limit exceeds maximum limit")
        limits[:] = wanted

    monkeypatch.setattr(resource, "getrlimit", lambda _: limits)
    monkeypatch.setattr(resource, "setrlimit", set_limits)
    raise_open_files_limit()
    assert limits[0] == 10_240


def test_a_stopping_node_answers_what_it_has_read_and_announces_the_close(nodes):
    process, web = alone(nodes)
    increment = request("POST /cache/increment", {"key": "n"})
    with connect(web) as idle, connect(web, increment[:-1]) as uploading:
        with connect(web, head("GET /api/v1/listen?channel=c", "connection: close")) as stream:
            assert stream.recv(12) == b"HTTP/1.1 200"
            process.terminate()
            read_all(stream)  # it ends when the stop begins
        idle.sendall(increment * 3)
        answers = responses_in(read_all(idle), ["POST"] * 3)
        uploading.sendall(increment[-1:])
        answers += responses_in(read_all(uploading), ["POST"])
    seen = [(json.loads(body)["value"], headers.get("connection")) for _, headers, body in answers]
    assert seen == [(1, None), (2, None), (3, "close"), (4, "close")]
    assert process.exit_code() == 0


@pytest.mark.slow
def test_a_drained_node_asks_its_clients_to_reconnect(nodes):
    first, *_ = nodes.found(free_ports(3), "--http-port", "0")

    def is_last_response():
        connection.request("PUT", "/cache/k?timeout=60", b"1")
        response = connection.getresponse()
        assert json.load(response)["status"] == "success"
        return response.will_close

    with closing(HTTPConnection(HOST, Web.of(first).port, timeout=60)) as connection, client_of(first) as client:
        assert not is_last_response()
        client.command("drain", {"node": first.report()["node"]}, address=f"{HOST}:{first.port}")
        until(is_last_response, 30, "the node announces the close")
