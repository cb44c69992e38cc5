"""Clients of a real compiled node that cut, pipeline, stall, vanish and change their state between reads."""

import signal
import ssl
import time
from random import Random

import pytest

from dynacache import Client
from dynacache.cli.bench.credentials import temporary_credentials
from dynacache.cli.bench.load.resp import encode_command
from dynacache.common.wire.credentials import format_token, token_id, verifier_of
from dynacache.errors import AuthenticationFailed, PermissionDenied
from tests.builds import compiled
from tests.processes.nodes import HOST, free_ports, nodes_in, until
from tests.server.gateway.resp.link import NIL, OK, Link, error_of, port_of

pytestmark = [pytest.mark.slow, pytest.mark.processes, pytest.mark.xdist_group("compiled sockets")]
compiled("dynacache.server.compiled.loop")

LARGE = bytes(range(256)) * 80


@pytest.fixture(scope="module")
def served(tmp_path_factory):
    with temporary_credentials() as files, nodes_in(tmp_path_factory.mktemp("compiled")) as nodes:
        settings = [word for each in (*files.tls_settings, "tls.mode=accept") for word in ("--set", each)]
        node = nodes.start(*free_ports(1), "--founders", "1", "--resp-port", "0", *settings)
        until(lambda: node.log("node.serving"), 60, "the node serves")
        yield node, files
        assert not node.log("message.failed")


@pytest.fixture(params=["plain", "tls"])
def connect(served, request):
    node, files = served

    def connect():
        link = Link(port_of(node), tls=ssl.create_default_context(cafile=files.ca) if request.param == "tls" else None)
        assert link("AUTH", files.secret) == link("SET", "k", "v") == link("SET", "large", LARGE) == OK
        assert link("GET", "k") == b"v"
        return link

    return connect


def test_mixed_pipelines_keep_their_order_however_they_are_cut(connect):
    random, value = Random(1), b"v"
    with connect() as link:
        for _ in range(60):
            data, expected = b"", []
            for _ in range(random.choice([1, 3, 100])):
                if random.random() < 0.1:
                    value = encode_command(b"GET", b"k") * random.choice([1, 2, 3000])
                    words, reply = (b"SET", b"k", value), OK
                else:
                    words, reply = random.choice([((b"GET", b"k"), value), ((b"MGET", b"no", b"k"), [NIL, value])])
                data += encode_command(*words)
                expected.append(reply)
            cut = random.randrange(1, len(data))
            link.socket.sendall(data[:cut])
            link.socket.sendall(data[cut:])
            assert [link.read() for _ in expected] == expected


def test_a_stalled_reader_gets_every_reply_while_others_vanish(connect):
    gets = encode_command(b"GET", b"large") * 10
    with connect() as stalled, connect() as other:
        for number in range(50):
            stalled.socket.sendall(gets)
            assert other("GET", "k") == b"v"
            if not number % 10:
                with connect() as vanishing:
                    vanishing.socket.sendall(gets * 50)
        assert all(stalled.read() == LARGE for _ in range(500))
        assert stalled("GET", "k") == b"v"


def test_reads_follow_the_state_of_their_connection(connect):
    commands = ["GET k", "SELECT 1", "GET k", "SELECT 0", "GET k", "MULTI", "GET k", "EXEC", "RESET", "GET k"]
    with connect() as serial, connect() as pipelined:
        for replies in ([serial(*each.split()) for each in commands], pipelined.pipeline(commands)):
            assert [replies[at] for at in (0, 2, 4, 7)] == [b"v", NIL, b"v", [b"v"]]
            assert error_of(replies[-1]).startswith("NOAUTH")


def test_bad_input_behind_a_read_gets_the_parsers_error(connect):
    with connect() as link:
        link.socket.sendall(encode_command(b"GET", b"k") + b"*2\r\n$3\r\nGET\r\n$x\r\n")
        assert link.read() == b"v"
        assert "invalid bulk length" in error_of(link.read())


def test_a_value_that_expires_during_a_pause_is_not_returned(served, connect):
    process = served[0].popen
    with connect() as link:
        assert link("SET", "brief", "v", "PX", 100) == OK
        link("GET", "brief")
        process.send_signal(signal.SIGSTOP)
        time.sleep(0.15)
        link.socket.sendall(encode_command(b"GET", b"brief"))
        process.send_signal(signal.SIGCONT)
        assert link.read() == NIL


def test_a_token_is_limited_and_its_next_read_after_revocation_fails(served, connect, request):
    node, files = served
    name = request.node.callspec.id
    token, address = format_token(name.encode().ljust(32)), f"{HOST}:{node.port}"
    with Client(address, **files.tls_client) as operator, connect() as link:
        fields = {"name": name, "role": "read", "prefixes": ["k"], "hash": verifier_of(token).hex()}
        operator.command("token_create", fields)
        with Client(address, token=token, tls=files.ca) as cache:
            assert link("AUTH", token) == OK
            assert link("GET", "k") == cache.get("k") == cache.get("k") == b"v"
            assert error_of(link("MGET", "k", "large")).startswith("NOPERM")
            with pytest.raises(PermissionDenied):
                cache.get("large")
            operator.command("token_revoke", {"token_id": token_id(verifier_of(token))})
            assert "revoked" in error_of(link("GET", "k"))
            with pytest.raises(AuthenticationFailed):
                cache.get("k")
