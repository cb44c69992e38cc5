"""Access checks, limits, failures and shutdown of the HTTP server."""

import json
import signal
import subprocess
import sys
from collections.abc import Iterator
from contextlib import ExitStack
from types import SimpleNamespace

import pytest
import trio
from trio.testing import MockClock

import dynacache
from dynacache.cli.harness.processes import wait_until
from dynacache.errors import AddressInUse, InvalidOption
from dynacache.server.gateway.http import app
from dynacache.server.gateway.http.messages import bare_response
from dynacache.server.settings import load_config
from tests.processes.nodes import HOST, ROOT, Process, free_ports, nodes_in, until
from tests.server.gateway.sockets import HTTP, alone, connect, head, read_all
from tests.server.gateway.web import Web

pytestmark = [pytest.mark.slow, pytest.mark.processes, pytest.mark.xdist_group("gateway")]
SET = {"key": "guarded", "value": 1}


def store_large(process: Process) -> None:
    """Store a value that does not fit in the buffers of a socket."""
    with dynacache.Client(f"{HOST}:{process.log('node.listening')[0]['port']}", timeout=60) as client:
        client.set("large", "x" * 12_000_000)


@pytest.mark.parametrize(
    "headers",
    [
        {"origin": "http://other.example"},
        {"origin": "null"},
        {"origin": "http://127.0.0.1:1"},
        {"sec-fetch-site": "cross-site"},
        {"sec-fetch-site": "same-site"},
        {"host": "rebound.example", "origin": "http://rebound.example", "sec-fetch-site": "same-origin"},
        {"host": "127.0.0.1.example:80"},
    ],
)
def test_other_origins_are_refused(web, headers) -> None:
    for reply in (web("POST", "/cache", SET, headers), web("GET", "/cache/stats", None, headers)):
        assert reply.status == 403
        assert "access-control-allow-origin" not in reply.headers
    assert web("GET", "/cache/guarded").status == 404


@pytest.mark.parametrize("host", ["localhost:8080", "127.0.0.1", "[::1]:8080"])
def test_the_own_origin_is_served(web, host) -> None:
    headers = {"host": host, "origin": f"http://{host}", "sec-fetch-site": "same-origin"}
    assert web("PUT", "/cache/own", b"", headers).status == 200


@pytest.mark.parametrize(
    ("options", "right", "wrong"),
    [([], "cluster", "clusters"), (["--set", "http.secret=web"], "web", "cluster")],
)
def test_a_secret_is_required(nodes, options, right, wrong) -> None:
    _, web = alone(nodes, "--secret", "cluster", *options)
    allowed = {"authorization": f"bearer {right}", "host": "cache.example"}
    routes = web("GET", "/openapi.json", None, allowed).json["paths"]
    for path, operations in {**routes, "/openapi.json": {"get": {}}, "/metrics": {"get": {}}}.items():
        for method in operations:
            for headers in ({}, {"authorization": f"Bearer {wrong}"}, {"authorization": "Bearer é"}):
                status = web(method.upper(), path, None, headers).status
                assert status == (200 if path in ("/healthz", "/readyz") else 401), path
    assert web("POST", "/cache", SET).headers["www-authenticate"].startswith("Bearer")
    assert web("POST", "/cache", SET, allowed).status == 200


def test_other_addresses_need_a_secret() -> None:
    with pytest.raises(InvalidOption, match="only loopback"):
        load_config(environment={"DYNACACHE_HTTP_HOST": "0.0.0.0"})
    environment = {"DYNACACHE_HTTP_HOST": "0.0.0.0", "DYNACACHE_HTTP_SECRET": "s", "DYNACACHE_HTTP_PORT": "8080"}
    assert load_config(environment=environment).http.port == 8080


def test_nothing_is_imported_while_http_is_off() -> None:
    code = "import sys, dynacache.cli.app, dynacache.server.server; exit('httptools' in sys.modules)"
    subprocess.run([sys.executable, "-c", code], check=True, cwd=ROOT)


def test_a_taken_port_is_reported(nodes, web) -> None:
    process = nodes.start(0, "--founders", "1", "--http-port", str(web.port))
    assert process.exit_code(60) == AddressInUse.exit_code
    assert f"cannot listen on {HOST}:{web.port}" in process.said()


def test_a_restarted_node_is_ready_before_it_is_complete(nodes) -> None:
    ports = free_ports(3)
    _, second, third = nodes.found(ports, *HTTP)
    assert Web.of(third)("GET", "/readyz?complete=perhaps").status == 400
    until(lambda: Web.of(third)("GET", "/readyz?complete").status == 200, 60, "a founder is complete")
    second.kill()  # the transfer waits for it
    third.kill()
    web = Web.of(nodes.start(ports[2], "--seed", f"{HOST}:{ports[0]}", *HTTP))
    until(lambda: web("GET", "/readyz").status == 200, 60, "the node is ready")
    assert [web("GET", f"/readyz?{name}=true").status for name in ("complete", "recovered")] == [503, 503]


def test_a_node_that_has_not_joined_is_alive_but_not_ready(nodes) -> None:
    process = nodes.start(0, "--founders", "2", *HTTP)
    web = Web.of(process)
    assert (web("GET", "/healthz").status, web("GET", "/readyz").status) == (200, 503)
    reply = web("POST", "/cache", SET)
    assert (reply.status, reply.json["error"], reply.json["may_have_applied"]) == (503, "NotReady", False)
    process.terminate()
    assert process.exit_code() == 0


def test_a_request_waits_for_a_node_that_is_about_to_start(monkeypatch):
    server = SimpleNamespace(node=None)
    endpoint = SimpleNamespace(public=False, is_read=True, path="/cache", handler=lambda *_: bare_response(200))
    monkeypatch.setattr(app, "_route", lambda _: endpoint)
    monkeypatch.setattr(app, "_malformed", lambda _: 0)
    monkeypatch.setattr(app, "check_access", lambda gateway, *_: gateway)
    asked = SimpleNamespace(headers={}, target=b"/cache", is_write=False, body=b"", is_complete=True)
    steps = app.respond(SimpleNamespace(server=server), asked, None, lambda: None)

    async def start():
        await trio.sleep(0.5)
        server.node = object()

    async def wait():
        async with trio.open_nursery() as nursery:
            nursery.start_soon(start)
            await next(steps)
            return trio.current_time()

    assert 0.5 <= trio.run(wait, clock=MockClock(autojump_threshold=0)) < 0.6
    with pytest.raises(StopIteration) as answered:
        next(steps)
    assert answered.value.value.status == 200


@pytest.fixture(scope="module")
def impatient(tmp_path_factory: pytest.TempPathFactory) -> Iterator[tuple[Process, Web]]:
    with nodes_in(tmp_path_factory.mktemp("impatient")) as nodes:
        process, web = alone(
            nodes,
            "--set",
            "http.client_timeout_s=1s",
            "--set",
            "http.idle_timeout_s=1s",
            "--set",
            "http.body_limit_bytes=100k",
        )
        yield process, web
        assert (process.log("http.failed"), process.said()) == ([], "")


def test_large_requests_are_refused(impatient) -> None:
    _, web = impatient
    assert web("PUT", "/cache/k", bytes(100_000)).status == 200
    assert web("PUT", "/cache/k", bytes(100_001)).status == web("PUT", "/cache/k", bytes(2_000_000)).status == 413
    chunks = (b"400\r\n" + bytes(1024) + b"\r\n") * 200 + b"0\r\n\r\n"
    chunked = head("PUT /cache/k", "transfer-encoding: chunked", "connection: close") + chunks
    assert read_all(connect(web, chunked)).startswith(b"HTTP/1.1 413")
    assert read_all(connect(web, b"GET / HTTP/1.1\r\nlong: " + b"x" * 66_000)).startswith(b"HTTP/1.1 431")


def test_slow_and_broken_clients_are_disconnected(impatient) -> None:
    _, web = impatient
    expected = {
        b"": b"",
        b"GET /healthz HT": b"",
        head("GET /healthz"): b"HTTP/1.1 200",
        head("PUT /cache/slow", "content-length: 10") + b"half": b"HTTP/1.1 408",
        head("PUT /cache/slow", "content-length: 10000000000"): b"HTTP/1.1 413",
        head("GET /healthz", "connection: upgrade", "upgrade: h2c", "http2-settings: "): b"HTTP/1.1 200",
        b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n": b"HTTP/1.1 400",
        b"GET /\xff HTTP/1.1\r\nhost: localhost\r\n\r\n": b"HTTP/1.1 400",
        head("GET /healthz", "connection: upgrade", "upgrade: websocket"): b"HTTP/1.1 200",
        b"\x16\x03\x01 not HTTP\r\n\r\n": b"HTTP/1.1 400",
    }
    connect(web, head("PUT /cache/slow", "content-length: 10") + b"half").close()
    with ExitStack() as stack:
        connections = {sent: stack.enter_context(connect(web, sent)) for sent in expected}
        for sent, connection in connections.items():
            assert read_all(connection)[:12] == expected[sent], sent
    assert web("GET", "/cache/slow").status == 404


def test_a_stuck_reader_is_disconnected_and_frees_its_memory(impatient) -> None:
    process, web = impatient
    store_large(process)
    with connect(web, head("GET /cache/large")) as stuck:
        assert stuck.recv(12) == b"HTTP/1.1 200"
        assert len(web("GET", "/cache/large").json["value"]) == 12_000_000
        with pytest.raises(ConnectionError):  # Reading would be progress, so a write finds out.
            wait_until(lambda: stuck.sendall(b"\r\n"), "the reader was not disconnected", 60, interval_s=0.5)
        assert len(read_all(stuck)) < 12_000_000


def test_a_closed_connection_frees_its_slot(nodes) -> None:
    _, web = alone(
        nodes,
        "--set",
        "http.connection_limit=12",
        "--set",
        "http.client_timeout_s=1h",
        "--set",
        "http.idle_timeout_s=1h",
    )
    for _ in range(20):
        connect(web).close()
        connect(web, b"GET /hea").close()
        connect(web, head("GET /healthz")).close()
        connect(web, head("PUT /cache/k", "content-length: 10")).close()
        until(lambda: web("GET", "/healthz").status == 200, 30, "a slot is free")
        until(lambda: web("POST", "/cache/touch", {"key": "k"}, {"if-match": "*"}).status == 400, 30, "a slot is free")


def test_limits_under_stuck_clients_and_a_clean_stop(nodes) -> None:
    limits = (
        "http.connection_limit=12",
        "network.stop_timeout_s=1s",
        "http.client_timeout_s=1h",
        "http.idle_timeout_s=1h",
    )
    process, web = alone(nodes, *(word for limit in limits for word in ("--set", limit)))
    store_large(process)
    with ExitStack() as stack:
        stuck = stack.enter_context(connect(web, head("GET /cache/large")))
        assert stuck.recv(12) == b"HTTP/1.1 200"
        assert web("PUT", "/cache/k", bytes(100_000)).status == web("GET", "/cache/k").status == 200
        assert len(web("GET", "/cache/large").json["value"]) == 12_000_000

        unfinished = stack.enter_context(connect(web, head("PUT /cache/k", "content-length: 10")))
        for _ in range(40):  # a closed connection keeps its slot for a moment, so the exact number varies
            stack.enter_context(connect(web, head("GET /cache/missing")))
            if (refused := web("GET", "/cache/missing")).status != 404:
                break
        assert (refused.status, refused.headers["retry-after"]) == (503, "1")
        assert "12 HTTP connections" in refused.json["detail"]

        process.terminate()
        assert process.exit_code(60) == 0
        assert read_all(unfinished).startswith(b"HTTP/1.1 503")
    assert (process.log("http.failed"), process.said()) == ([], "")


def test_errors_say_whether_a_write_may_have_been_applied(nodes) -> None:
    first, second = nodes.found(free_ports(2), *HTTP)
    web = Web.of(first)
    assert web("POST", "/cache?level=all", SET).status == 200
    second.popen.send_signal(signal.SIGSTOP)
    write = web("POST", "/cache?timeout=300ms", SET)
    assert (write.status, write.json["may_have_applied"]) == (504, True)
    read = web("POST", "/cache/batch-get?level=all&timeout=300ms", {"keys": ["guarded"]})
    assert (read.status in (503, 504), read.json["may_have_applied"]) == (True, False)

    second.kill()
    until(lambda: any(each["state"] == "dead" for each in first.log("member.changed")), 60, "the death is known")
    refused = web("POST", "/cache?level=all", {"key": "refused", "value": 1})
    assert (refused.status, refused.json["may_have_applied"]) == (503, False)
    assert web("GET", "/cache/refused").status == 404
    assert web("POST", "/cache?level=one", SET).status == 200


def without_timeouts(part: dict) -> dict:
    """A tiny timeout is valid, and rightly ends in 504."""
    part.pop("timeout", None)
    if "parameters" in part:
        part["parameters"] = [each for each in part["parameters"] if each["name"] != "timeout"]
    return part


def test_schemathesis_finds_nothing(nodes, tmp_path) -> None:
    process, web = alone(nodes)
    description = web("GET", "/openapi.json").body
    (tmp_path / "openapi.json").write_text(json.dumps(json.loads(description, object_hook=without_timeouts)))
    checks = "not_a_server_error,status_code_conformance,content_type_conformance,response_schema_conformance"
    command = [sys.executable, "-m", "schemathesis.cli", "run", "openapi.json", "--url", web.url, "--checks", checks]
    command += ["--phases", "fuzzing", "--max-examples", "6", "--generation-deterministic"]
    command += ["--suppress-health-check", "all", "--exclude-path", "/api/v1/listen"]  # That stream never ends.
    ran = subprocess.run(command, capture_output=True, text=True, cwd=tmp_path, check=False)
    assert ran.returncode == 0, ran.stdout + ran.stderr
    operations = sum(map(len, json.loads(description)["paths"].values()))
    assert f"Tested: {operations - 1}\n" in ran.stdout
    assert process.log("http.failed") == []
