"""Pub/sub over HTTP and on the command line, on real nodes."""

import http.client
import json
import pickle
import threading
from contextlib import closing

import dynacache
from dynacache.cli import main
from dynacache.server.gateway.http.api.channels import _Events
from tests.processes.nodes import HOST, until
from tests.server.gateway.web import Web


def next_event(response):
    lines = list(iter(response.readline, b"\n"))
    if lines[0].startswith(b":"):
        return next_event(response)
    name, data = lines
    return name.removeprefix(b"event: ").strip().decode(), json.loads(data.removeprefix(b"data: "))


def test_a_stream_gets_messages_from_other_nodes_until_it_is_closed(cluster, web):
    def publish(channel, data, **more):
        body = {"channel": channel, "data": data, "namespace": "sse", **more}
        return Web.of(cluster[1])("POST", "/api/v1/publish", body).json["receivers"]

    with closing(http.client.HTTPConnection(HOST, web.port, timeout=30)) as connection:
        connection.request("GET", "/api/v1/listen?channel=a&channel=b&pattern=room:*&namespace=sse")
        response = connection.getresponse()
        assert response.headers["content-type"].startswith("text/event-stream")
        text = "x\n\nevent: lost\r\ndata: \u2028"
        assert [publish("a", text), publish("c", 1), publish("room:\n", {"$bytes": "/w=="}, encoding="extended")] == [
            1, 0, 1,
        ]  # fmt: skip
        assert next_event(response) == ("message", {"channel": "a", "data": text})
        assert next_event(response)[1] == {"channel": "room:\n", "data": {"$bytes": "/w=="}, "encoding": "extended"}
        with dynacache.Client(f"{HOST}:{cluster[2].port}", namespace="sse", serializer=pickle) as cache:
            cache.publish("b", range(3))
        assert "$opaque" in next_event(response)[1]["data"]
        response.close()
    until(lambda: publish("a", None) == 0, 30, "the subscription is closed")


def test_streams_share_their_events_within_a_limit():
    events = _Events(limit_bytes=1000)
    first, again, other = (events.encode(dynacache.Message(b"c", 1, bytes([byte]) * 900)) for byte in (1, 1, 2))
    assert (first is again, other) == (True, None)
    del first, again
    assert events.held_bytes == 0


def test_bad_requests_get_problems(web):
    assert "at least one channel" in web("GET", "/api/v1/listen").json["detail"]
    assert web("POST", "/api/v1/publish", {"channel": "a"}).json["detail"] == "data: required"
    too_large = web("POST", "/api/v1/publish", {"channel": "a", "data": "x" * (2 << 20)})
    assert too_large.status in (400, 413)
    assert web("HEAD", "/api/v1/listen?channel=a").status == 200


def test_the_commands(cluster, capsys):
    address = f"{HOST}:{cluster[0].port}"

    def publish():
        with dynacache.Client(address) as cache:
            until(lambda: cache.publish("cli:1", "a\x1b[2J\nb"), 30, "the command listens")
            cache.publish("cli", {"n": 1})

    thread = threading.Thread(target=publish)
    thread.start()
    assert main(["listen", "cli", "--pattern", "cli:*", "--limit", "2", "--seconds", "60", "--server", address]) == 0
    thread.join()
    assert capsys.readouterr().out == 'cli:1  a\\x1b[2J\\nb\ncli  {"n": 1}\n'
    with dynacache.Client(address) as cache, cache.listen("cli") as messages:
        assert main(["publish", "cli", "[1]", "--json", "--server", address]) == 0
        assert (messages.get(30).data, capsys.readouterr().out) == ([1], "sent to 1 subscriber\n")
    assert main(["listen", "--server", address]) == 2
