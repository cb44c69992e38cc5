"""The two clients: what they send is counted, and what a server refuses ends the run."""

import contextlib
from typing import Any

import pytest

from dynacache.bench.collections.clients import NodesClient
from dynacache.bench.collections.requests import fill
from dynacache.bench.load.topology import topology_of
from dynacache.harness.processes import StartFailed
from dynacache.wire.messages import CALL, ERROR, REPORT, REPORTED, RESULT
from tests.bench.fake_node import FakeNode

REQUESTS = list(fill("set", b"k", 3_000))


class CallNode(FakeNode):
    """Answers calls, and tells that it has sent a thousand bytes to others."""

    error: list[Any] | None = None

    def answer(self, message: list[Any]) -> list[list[Any]]:
        if message[0] == REPORT:
            return [[REPORTED, message[1], {"network_sent_bytes": 1_000}]]
        assert message[0] == CALL
        return [self.error or [RESULT, message[1], 1]]


def test_a_batch_is_asked_and_counted() -> None:
    with CallNode() as node, contextlib.ExitStack() as stack:
        client = NodesClient(topology_of(f"127.0.0.1:{node.port}", ""), "", stack)
        assert client.replicated_bytes(b"k") == 1_000
        assert client.ask(b"k", REQUESTS, True) > 0
        assert [message[3] for message in node.received[1:]] == [asked.call for asked in REQUESTS]
        assert client.sent_bytes > 3_000 * 16
        answered = client.received_bytes
        assert client.replicated_bytes(b"k") == 1_000 - answered


def test_a_refusal_ends_the_run() -> None:
    node = CallNode()
    node.error = [ERROR, 1, 51, "no"]
    with node, contextlib.ExitStack() as stack:
        client = NodesClient(topology_of(f"127.0.0.1:{node.port}", ""), "", stack)
        with pytest.raises(StartFailed, match="no"):
            client.ask(b"k", REQUESTS, True)
