"""TLS, tokens and rotation on real nodes, through the public interfaces."""

import contextlib
import http.client
import json
import os
import socket
import ssl

import pytest
import trio

import dynacache
from dynacache import Client
from dynacache.cli import main
from dynacache.common.namespaces.names import qualify
from dynacache.common.tls.authority import Authority
from dynacache.common.tls.contexts import client_context
from dynacache.common.wire import change_codes
from dynacache.common.wire import messages as m
from dynacache.common.wire.credentials import verifier_of
from dynacache.errors import AuthenticationFailed, PermissionDenied, TlsFailed
from dynacache.types import Role
from tests.acceptance.traffic import traffic
from tests.processes.nodes import HOST, free_ports, nodes_in, until
from tests.processes.security.secured import RELAY_HOST, SECRET, Secured

pytestmark = [pytest.mark.processes, pytest.mark.xdist_group("secured"), pytest.mark.timeout(300)]


class Writer:
    """Fails if a request fails, or if an acknowledged write is missing at the end."""

    def __init__(self, cache):
        self.cache, self.written = cache, {}

    def step(self):
        key = f"app:{len(self.written)}"
        self.cache.set(key, key)
        self.written[key] = key
        assert self.cache.get(key) == key

    def check(self):
        assert self.cache.get_many(list(self.written)) == self.written


@pytest.fixture
def unstarted(tmp_path):
    with nodes_in(tmp_path) as nodes, contextlib.closing(Secured(nodes)) as cluster:
        yield cluster


def https(secured, method, path, token, body=None):
    context = ssl.create_default_context(cafile=secured.ca)
    web = http.client.HTTPSConnection(RELAY_HOST, secured.http_port, timeout=30, context=context)
    with contextlib.closing(web):
        web.request(method, path, body, {"authorization": f"Bearer {token}"})
        response = web.getresponse()
        return response.status, response.read()


def peer_of(secured, secret):
    """Connect to the first node as a peer that never renews its link."""
    context = client_context(secured.ca, secured.folder / "node.pem", secured.folder / "node-key.pem")
    return secured.caller(secret, context, role=Role.PEER)


def wait_until_closed(caller):
    with contextlib.suppress(EOFError):
        while True:
            caller.receive()


def test_captures_and_logs_show_no_key_value_or_credential(secured):
    token = secured.token("write", prefixes=["private-"])
    with secured.client(token) as cache:
        cache.set("private-key", "private-value", level="all")
        assert cache.get("private-key", level="all") == "private-value"
        with pytest.raises(PermissionDenied):
            cache.get("forbidden-key")
    assert b"private-value" in https(secured, "GET", "/cache/private-key", token)[1]
    assert https(secured, "GET", "/cache/forbidden-key", token)[0] == 403
    assert https(secured, "GET", "/cache/private-key", "mistyped-credential")[0] == 401
    until(lambda: len(secured.datagrams) > 5, 30, "gossip was recorded")
    first = secured.running[0]
    until(lambda: "wrong or missing" in str(first.log("connection.refused")), 30, "the failure is logged")

    captured = b"".join(secured.streams + secured.datagrams)
    logged = b"".join(process.log_path.read_bytes() for process in secured.running.values())
    credentials = [token, SECRET, verifier_of(token).hex(), "mistyped-credential"]
    for text in ("private-key", "forbidden-key", "private-value", *credentials):
        assert text.encode() not in captured + logged, text
    assert b"member-" not in captured
    assert {"by", "address", "operation"} <= first.log("access.denied")[-1].keys()
    commands = [line for process in secured.running.values() for line in process.log("operator.command")]
    assert ("token_create", "cluster secret") in {(line["command"], line["by"]) for line in commands}


def test_large_values_and_pipelines_in_both_clients(secured):
    token, large = secured.token("write", namespaces=["shop"]), os.urandom(3_000_000)
    many = {f"k{number}": number for number in range(300)}

    async def read():
        url = f"dynacache://:{token}@{secured.addresses[0]}/shop?tls_ca={secured.ca}&timeout=30"
        async with dynacache.connect(url) as cache:
            await cache.set("again", await cache.get("large"))
            return await cache.get_many(list(many))

    context = ssl.create_default_context(cafile=secured.ca)
    with Client(secured.addresses, token=token, tls=context, namespace="shop", timeout=30) as cache:
        cache.set_many({"large": large, **many})
        assert trio.run(read) == many
        assert cache.get("again") == large
    secured.streams.clear()


def test_a_limited_token_works_within_its_limits_and_until_it_is_revoked(secured):
    token = secured.token("write", prefixes=["own:", "{own"])
    with secured.client(token) as cache, secured.client() as admin:
        admin.set("foreign", 1)
        with pytest.raises(PermissionDenied, match="prefix 'own:'"), cache.atomic() as batch:  # noqa: PT012
            batch.set("{own}:a", 1)
            batch.set("{foreign}:a", 1)
        assert cache.get("{own}:a") is None
        for denied in (lambda: list(cache.scan()), cache.flush, lambda: cache.invalidate_tag("t")):
            with pytest.raises(PermissionDenied):
                denied()
        with cache.subscribe("own:") as events, cache.listen(patterns=["own:*"]) as news:
            cache.set("own:a", 1)
            cache.publish("own:news", "hello")
            assert (events.get(30).key, news.get(30).data) == (b"own:a", "hello")
            assert list(cache.scan(pattern="own:*")) == [b"own:a"]
            secured.revoke(token)
            with pytest.raises(AuthenticationFailed, match="revoked"):
                cache.get("own:a")
            with pytest.raises(AuthenticationFailed, match="revoked"):
                list(news)
        assert admin.get("foreign") == 1


def test_a_near_cache_hears_only_of_its_tokens_keys(secured):
    token = secured.token("read", namespaces=["near"], prefixes=["own:"])
    with secured.caller(token) as caller, secured.client(namespace="near") as admin:
        assert caller.ask(m.TRACK, 1, 99)[0] == m.SUBSCRIBED
        position = caller.ask(m.EVENTS, 2, 99, 0)[2]
        for cache, key in ((admin, "foreign"), (admin.namespace("far"), "own:a"), (admin, "own:a")):
            cache.set(key, 1, level="all")
        admin.namespace("far").invalidate_tag("tag", level="all")
        codes = change_codes.unpack(caller.ask(m.EVENTS, 3, 99, position)[4][0])
    assert set(codes) - {change_codes.EVERYTHING} == {change_codes.key_code(qualify("near", b"own:a"))}


def test_clients_are_told_why_tls_failed(secured, tmp_path):
    stranger = Authority.create()
    untrusted = stranger.issue("app", [], 1).save(tmp_path, "untrusted")
    expired = secured.authority.issue("app", [], -1).save(tmp_path, "expired")
    for address, tls, expected in (
        (secured.addresses[0], None, "this node requires TLS"),
        (secured.addresses[0], stranger.save(tmp_path, "ca")[0], "not signed by a trusted certificate authority"),
        (f"localhost:{secured.ports[0]}", secured.ca, "not valid for the host name 'localhost'"),
        (secured.addresses[0], client_context(secured.ca, *untrusted), "does not trust the authority"),
        (secured.addresses[0], client_context(secured.ca, *expired), "this side's certificate has expired"),
    ):
        with pytest.raises(AuthenticationFailed, match=expected):
            Client(address, secret=secured.secret, tls=tls, retries=dynacache.RetryPolicy(attempt_timeout_s=30))
    with contextlib.closing(http.client.HTTPConnection(HOST, secured.http_port, timeout=30)) as web:
        web.request("GET", "/healthz")
        assert "use https://" in json.load(web.getresponse())["detail"]


def test_only_a_node_certificate_with_the_secret_admits_a_peer(secured, tmp_path):
    client = client_context(secured.ca, *secured.authority.issue("app", [], 1).save(tmp_path, "app"))
    node = client_context(secured.ca, secured.folder / "node.pem", secured.folder / "node-key.pem")
    for context in (None, client):
        with pytest.raises(TlsFailed, match="must present a node certificate"):
            secured.caller(secured.secret, context, role=Role.PEER)
    for credential in ("another secret", secured.token("admin")):
        with pytest.raises(AuthenticationFailed):
            secured.caller(credential, node, role=Role.PEER)
    with secured.caller(secured.secret, client) as caller:
        assert caller.ask(m.PING, 1)[0] == m.PONG


def test_the_token_commands(secured, capsys, monkeypatch):
    def run(*arguments, code=0):
        assert main(["tokens", *arguments, "--output", "json"]) == code
        return json.loads(capsys.readouterr().out or "{}")

    monkeypatch.setenv("DYNACACHE_SERVER", secured.addresses[0])
    monkeypatch.setenv("DYNACACHE_SECRET", secured.secret)
    monkeypatch.setenv("DYNACACHE_TLS_CA", secured.ca)
    file = ("--file", str(secured.folder / "tokens.toml"))
    stored = run("create", "stored", "--role", "read", "-n", ".", "--prefix", "a:")
    run("create", "stored", "--role", "write", code=2)
    filed = secured.reloading(lambda: run("create", "filed", "--role", "write", *file))
    listed = {row["name"]: (row["id"], row["role"], row["source"]) for row in run("list")["tokens"]}
    assert (listed["stored"], listed["filed"]) == ((stored["id"], "read", "cluster"), (filed["id"], "write", "file"))
    with secured.client(filed["token"]) as cache:
        cache.set("a:1", 1)
        secured.reloading(lambda: run("revoke", "filed", *file))
        with pytest.raises(AuthenticationFailed):
            cache.get("a:1")
    assert run("revoke", "stored") == run("revoke", "stored") == {"revoked": [stored["id"]]}
    run("revoke", "unknown", code=3)


@pytest.mark.slow
def test_certificates_and_the_secret_rotate_under_load_halfway_to_tls(unstarted):
    def secrets(text, event="credentials.reloaded"):
        cluster.reloading(lambda: (cluster.folder / "secret").write_text(text), event)

    cluster, old, new = unstarted, SECRET, "the-next-secret"
    cluster.start(0, 1, 2, modes=("accept", "prefer", "prefer"))
    token = cluster.token("write", prefixes=["app:"])
    with cluster.client(token) as cache, cluster.client(token, tls=None) as plain, cluster.caller(old) as outdated:
        writers = Writer(cache), Writer(plain)
        with traffic([writer.step for writer in writers]):
            cluster.reloading(lambda: cluster.renew(days=-1), "credentials.rejected")
            renewed = cluster.reloading(cluster.renew)
            with cluster.caller(old) as caller:
                assert int(caller.socket.getpeercert()["serialNumber"], 16) == renewed.serial_number
            secrets(new, "credentials.rejected")
            secrets(f"{old}\naccept {new}\n")
            cluster.caller(new).socket.close()
            with cluster.renewing_links():
                secrets(f"{new}\naccept {old}\n")
            with peer_of(cluster, old) as stranger:
                secrets(new)
                wait_until_closed(stranger)
            assert "no longer accepted" in outdated.reply()[3]
            with pytest.raises(AuthenticationFailed):
                cluster.caller(old)
        writers[0].check()
    until(lambda: https(cluster, "GET", "/cache/app:0?consistency_level=all", new)[0] == 200, 60, "HTTP follows")
    captured = b"".join(cluster.streams)  # the relays do see what is not encrypted
    assert (b"app:0" in captured, b"member-0" in b"".join(cluster.datagrams)) == (True, True)
    assert token.encode() not in captured


@pytest.mark.slow
def test_the_authority_is_replaced_under_load(unstarted):
    cluster, ca = unstarted, unstarted.folder / "ca.pem"
    cluster.start(0, 1, 2)
    cluster.authority = Authority.create()
    new = cluster.authority.save(cluster.folder, "new-ca")[0].read_bytes()
    cluster.reloading(lambda: ca.write_bytes(ca.read_bytes() + new))
    with cluster.client() as cache:
        writer = Writer(cache)
        with traffic([writer.step]), peer_of(cluster, SECRET) as stranger:
            with cluster.renewing_links():
                cluster.reloading(cluster.renew)
            with cluster.renewing_links():
                cluster.reloading(lambda: ca.write_bytes(new))
            wait_until_closed(stranger)
            first = cluster.running[0]
            until(lambda: "authority was removed" in str(first.log("connection.refused")), 30, "the reason is logged")
            sent = len(cluster.datagrams)
            until(lambda: len(cluster.datagrams) > sent + 30, 60, "some rounds of gossip have passed")
        writer.check()
    assert [line for process in cluster.running.values() for line in process.log("message.malformed")] == []
    until(lambda: https(cluster, "GET", "/cache/app:0?consistency_level=all", SECRET)[0] == 200, 60, "HTTP follows")


def test_connections_that_never_authenticate_cannot_lock_clients_out(tmp_path):
    port, http_port = free_ports(2)
    limits = ("network.handshake_limit=4", "http.connection_limit=4", "network.hello_timeout_s=1h")
    options = [
        word for limit in (*limits, "http.client_timeout_s=1h", "http.idle_timeout_s=1h") for word in ("--set", limit)
    ]
    with nodes_in(tmp_path) as nodes, contextlib.ExitStack() as stack:
        process = nodes.start(port, "--founders", "1", "--secret", SECRET, "--http-port", str(http_port), *options)
        until(lambda: process.log("node.serving"), 60, "the node serves")
        for target in (port, http_port):
            idle = [stack.enter_context(socket.create_connection((HOST, target), 30)) for _ in range(4)]
            if target == port:
                assert stack.enter_context(process.call(secret=SECRET)).ask(m.PING, 1)[0] == m.PONG
                assert b"too many connections" in idle[0].recv(1000)
            else:
                web = stack.enter_context(contextlib.closing(http.client.HTTPConnection(HOST, target, timeout=30)))
                web.request("GET", "/healthz")
                assert web.getresponse().status == 200
        with pytest.raises(TlsFailed, match="the other side does not use TLS"):
            Client(f"{HOST}:{port}", secret=SECRET, tls=True, retries=dynacache.RetryPolicy(attempt_timeout_s=30))


@pytest.mark.slow
def test_a_running_cluster_moves_to_tls_and_keeps_its_data_and_tokens(unstarted):
    def restart_all(mode):
        for index in range(3):
            cluster.running[index].terminate()
            assert cluster.running[index].exit_code(60) == 0
            cluster.start(index, modes=[mode] * 3)

    cluster = unstarted
    cluster.tls = None
    cluster.start(0, 1, 2, modes=[None] * 3)
    token = cluster.token("write", prefixes=["app:"])
    with cluster.client(token) as plain:
        writer = Writer(plain)
        with traffic([writer.step]):
            restart_all("accept")
    cluster.tls = cluster.ca
    with cluster.client(token) as writer.cache:
        with traffic([writer.step]):
            restart_all("prefer")
            cluster.streams.clear()
            cluster.datagrams.clear()
            restart_all("require")
        writer.check()
    captured = b"".join(cluster.streams + cluster.datagrams)
    assert (bool(cluster.datagrams), b"app:" in captured, b"member-" in captured) == (True, False, False)
