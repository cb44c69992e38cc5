"""TLS, tokens, limits and metrics on the Redis port."""

import re
import ssl
import urllib.request

import pytest

import dynacache
from dynacache.cli import main
from dynacache.common.wire.credentials import format_token, token_id, verifier_of
from tests.processes.nodes import HOST, free_ports, nodes_in, until
from tests.server.gateway.resp.link import OK, Link, error_of, port_of

pytestmark = [pytest.mark.slow, pytest.mark.processes]

SECRET = "a secret for one node of this test"


@pytest.fixture(scope="module")
def secured(tmp_path_factory):
    """A node that requires TLS and a password, and a client's TLS context."""
    folder = tmp_path_factory.mktemp("secured")
    assert main(["tls", "init", HOST, "--directory", str(folder)]) == 0
    options = ["--founders", "1", "--resp-port", "0", "--http-port", "0", "--secret", SECRET]
    options += ["--tls-cert", f"{folder}/{HOST}.pem", "--tls-key", f"{folder}/{HOST}-key.pem"]
    options += ["--tls-ca", f"{folder}/ca.pem", "--set", "network.client_limit=20"]
    with nodes_in(folder) as nodes:
        node = nodes.start(*free_ports(1), *options)
        until(lambda: node.log("node.serving"), 60, "the node serves")
        yield node, ssl.create_default_context(cafile=folder / "ca.pem")
        assert node.said() == ""


def _link(secured, password=SECRET):
    link = Link(port_of(secured[0]), tls=secured[1])
    assert password is None or link("AUTH", "anyone", password) == OK
    return link


def _prefixes(link, *commands):
    return [error_of(reply).partition(" ")[0] for reply in link.pipeline(commands)]


def test_an_unauthenticated_client_is_refused_and_disconnected(secured):
    with Link(port_of(secured[0])) as plain:
        assert "requires TLS" in error_of(plain("PING"))
    with _link(secured, None) as link:
        refused = ["GET a", "SET a 1", "AUTH wrong", "HELLO 3", "INFO", "SUBSCRIBE a", "MULTI"]
        assert _prefixes(link, *refused) == ["NOAUTH", "NOAUTH", "WRONGPASS", *["NOAUTH"] * 4]
        assert "no AUTH within" in error_of(link.read())
    with _link(secured, None) as link:
        link.socket.sendall(b"*1\r\n$1000000\r\n" + bytes(20_000))
        assert "unauthenticated" in error_of(link.read())
    with _link(secured) as link:
        assert _prefixes(link, "GET a", "RESET", "GET a", ["HELLO", 3, "AUTH", "x", SECRET], "GET a") == [
            "",
            "",
            "NOAUTH",
            "",
            "",
        ]


def test_a_token_named_default_cannot_list_connections_that_use_the_cluster_secret(secured):
    node, tls = secured
    token = format_token(b"d" * 32)
    with dynacache.Client(f"{HOST}:{node.port}", secret=SECRET, tls=tls) as cache:
        cache.command("token_create", {"name": "default", "role": "read", "hash": verifier_of(token).hex()})
    with _link(secured) as operator, _link(secured, token) as link:
        assert operator("CLIENT", "SETNAME", "operator") == link("CLIENT", "SETNAME", "application") == OK
        assert re.findall(rb" name=(\w*)", link("CLIENT", "LIST")) == [b"application"]
        assert b"name=operator" in operator("CLIENT", "LIST")


def test_a_token_has_only_its_permissions_and_loses_them_when_revoked(secured):
    node, tls = secured
    token = format_token(bytes(32))
    grant = {"name": "web", "role": "write", "hash": verifier_of(token).hex(), "prefixes": ["cart:"]}
    with dynacache.Client(f"{HOST}:{node.port}", secret=SECRET, tls=tls) as cache:
        cache.command("token_create", grant)
        with _link(secured, token) as link:
            assert link.pipeline(["SET cart:1 a", "ACL WHOAMI", "KEYS cart:*"]) == [OK, b"web", [b"cart:1"]]
            denied = ["GET a", "SET a 1", "MGET cart:1 a", "MSET cart:1 b a 1", "DEL cart:1 a", "RENAME cart:1 a"]
            denied += ["KEYS *", "FLUSHDB", "PUBLISH a 1", "SUBSCRIBE a", "PSUBSCRIBE *", "BLPOP a 0"]
            denied += ["SPUBLISH cart 1", "SSUBSCRIBE cart", "PUBSUB SHARDCHANNELS", "PUBSUB SHARDNUMSUB a"]
            assert link.pipeline(["SPUBLISH cart:1 a", "SSUBSCRIBE cart:1", "SUNSUBSCRIBE"]) == [
                0,
                [b"ssubscribe", b"cart:1", 1],
                [b"sunsubscribe", b"cart:1", 0],
            ]
            assert _prefixes(link, *denied) == ["NOPERM"] * len(denied)
            assert link.pipeline(["GET cart:1", "SUBSCRIBE cart:news"]) == [b"a", [b"subscribe", b"cart:news", 1]]
            cache.publish("cart:news", b"hello")
            assert link.read() == [b"message", b"cart:news", b"hello"]
            cache.command("token_revoke", {"token_id": token_id(verifier_of(token))})
            assert "revoked" in error_of(link.read())


def test_commands_are_counted_in_the_metrics(secured):
    node, tls = secured
    with _link(secured) as link:
        link.pipeline(["INCR n"] * 7)
    url = node.log("http.listening")[0]["url"] + "metrics"
    with urllib.request.urlopen(
        urllib.request.Request(url, headers={"Authorization": f"Bearer {SECRET}"}), context=tls
    ) as page:
        lines = page.read().decode().splitlines()
    (line,) = [line for line in lines if line.startswith("dynacache_requests_total") and '"increment"' in line]
    assert float(line.split()[-1]) == 7


def test_the_connection_limit_applies(secured):
    links = []
    try:
        with pytest.raises((OSError, AssertionError, EOFError)):  # noqa: PT012
            for _ in range(21):
                links.append(Link(port_of(secured[0]), tls=secured[1]))
                assert links[-1]("AUTH", SECRET) == OK
    finally:
        for link in links:
            link.close()
    until(lambda: "max number of clients" in str(secured[0].log("connection.refused")), 30, "the refusal is logged")
