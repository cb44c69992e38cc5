"""Subscribers get what a restarted node has accepted before they found it again, or learn of a gap."""

import signal

import pytest

from dynacache import Client, EventsLost
from dynacache.common.wire.credentials import format_token, verifier_of
from tests.processes.nodes import HOST, PATIENT_NODE, founding, free_ports, nodes_in, until
from tests.server.gateway.resp.link import OK, Link, error_of, port_of

pytestmark = [pytest.mark.processes, pytest.mark.slow]

SECRET = "the-secret-of-this-cluster"
OPTIONS = ["--resp-port", "0", "--secret", SECRET, *PATIENT_NODE]
TOKEN = format_token(b"t" * 32)


def test_a_restart_loses_no_message_and_shows_none_that_a_token_may_not_read(tmp_path):
    ports = free_ports(3)
    with nodes_in(tmp_path) as nodes:
        processes = [nodes.start(port, *founding(ports, port), *OPTIONS) for port in ports]
        until(lambda: all(each.log("node.serving") for each in processes), 60, "all nodes serve")
        home, _, restarted = processes
        with Client(f"{HOST}:{home.port}", secret=SECRET, timeout=30) as cache, Link(port_of(home)) as redis:
            grant = {"name": "cart", "role": "read", "hash": verifier_of(TOKEN).hex(), "prefixes": ["cart:"]}
            cache.command("token_create", grant)
            until(lambda: redis("AUTH", TOKEN) == OK, 30, "the token is known")
            with cache.listen("cart:1", patterns=["cart:2*"]) as python:
                redis("SUBSCRIBE cart:1")
                redis("PSUBSCRIBE __keyspace@0__:*")
                restarted.terminate()
                assert restarted.exit_code() == 0
                redis("PSUBSCRIBE cart:2*")
                restarted = nodes.start(restarted.port, *founding(ports, restarted.port), *OPTIONS)
                with Link(port_of(restarted)) as publisher:
                    until(lambda: publisher("AUTH", SECRET) == OK, 30, "the node takes its secret")
                    until(lambda: type(publisher("PUBLISH cart:1 first")) is int, 60, "the node takes messages")
                    for channel in ("order:1", "__keyspace@0__:order:1", "cart:3", "cart:22"):
                        publisher("PUBLISH", channel, "second")
                    python.change("cart:1", "cart:3", patterns=["cart:2*"])

                    assert redis.read() == [b"message", b"cart:1", b"first"]
                    assert redis.read() == [b"pmessage", b"cart:2*", b"cart:22", b"second"]
                    lost, *messages = (python.get(30) for _ in range(3))
                    assert isinstance(lost, EventsLost)
                    assert [each.channel for each in messages] == ["cart:1", "cart:22"]

                    publisher("PUBLISH cart:1 last")
                    assert redis.read() == [b"message", b"cart:1", b"last"]
                    assert python.get(30).payload == b"last"


def test_a_redis_subscriber_is_disconnected_if_a_node_has_run_without_its_channel(tmp_path):
    with nodes_in(tmp_path) as nodes:
        home, stalled = nodes.found(free_ports(2), "--resp-port", "0", *PATIENT_NODE)
        with Link(port_of(home)) as redis:
            redis("SUBSCRIBE old")
            stalled.popen.send_signal(signal.SIGSTOP)
            try:
                assert redis("SUBSCRIBE new") == [b"subscribe", b"new", 2]
            finally:
                stalled.popen.send_signal(signal.SIGCONT)
            assert "may have missed messages" in error_of(redis.read())
            with pytest.raises(EOFError):
                redis.read()
