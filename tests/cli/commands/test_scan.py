"""The scan and watch commands."""

import json
import signal
import subprocess
import sys
from collections.abc import Iterator

import pytest

from dynacache.client.watching import KeyEvent
from dynacache.common.interests import EventsLost
from dynacache.common.wire.messages import EVENTS, UNSUBSCRIBE
from dynacache.types import KeyChange
from tests.cli.conftest import Ran
from tests.client.io.fake_node import FakeCluster, FakeNode
from tests.processes.nodes import until


def test_scan_prints_a_key_a_line(command, fake_client):
    fake_client.values |= {b"user:1": 1, b"user:2": 2, b"page": 3, b"user:\xff": 4}
    assert command("scan", "user:") == Ran(0, "user:1\nuser:2\nuser:\\xff\n", "")
    assert command("scan", "user:", "--limit", "2").out == "user:1\nuser:2\n"
    assert command("scan", "--pattern", "u*", "--level", "quorum").code == 0
    assert fake_client.calls[-1] == ("scan", b"", b"u*", "quorum")
    document = json.loads(command("scan", "--output", "json").out)
    assert document == {"keys": ["page", "user:1", "user:2", {"base64": "dXNlcjr/"}], "count": 4}


def test_a_key_cannot_break_its_line_or_steer_the_terminal(command, fake_client):
    fake_client.values |= {"é\n\x1b[2J".encode(): 1}
    assert command("scan").out == "é\\n\\x1b[2J\n"


def test_a_pattern_in_the_place_of_a_prefix_is_pointed_out(command, fake_client):
    fake_client.values |= {b"user:1": 1}
    reported = "no key starts with 'user:*'; use --pattern for wildcards\n"
    assert command("scan", "user:*") == Ran(0, "", reported)
    assert command("scan", "page:").err == ""


def test_watch_prints_what_happens(command, fake_client):
    fake_client.events = [
        KeyEvent(KeyChange.SET, b"user:1", 1.5, "n1"),
        EventsLost("n2", 3),
        EventsLost("n3", None),
        KeyEvent(KeyChange.EVICT, b"user:2", 2.0, "n1"),
    ]
    ran = command("watch", "user:", "--change", "set", "--change", "evict", "--limit", "2")
    assert fake_client.calls == [("report", "status", None), ("subscribe", b"user:", ["set", "evict"])]
    first, second, third, fourth = ran.out.splitlines()
    assert first.split() == ["1970-01-01", "00:00:01.500", "set", "user:1", "(n1)"]
    assert second == "lost 3 events from n2: they were not read fast enough"
    assert third.startswith("events from n3 may have been lost")
    assert fourth.split()[2:] == ["evict", "user:2", "(n1)"]
    lines = [json.loads(line) for line in command("watch", "--limit", "2", "--output", "json").out.splitlines()]
    assert lines[0] == {"change": "set", "key": "user:1", "at": 1.5, "node": "n1"}
    assert lines[1:3] == [{"lost": 3, "node": "n2"}, {"lost": None, "node": "n3"}]
    assert lines[-1] == {"events": 2, "lost": 3}
    assert command("watch", "--seconds", "0").out == ""


@pytest.fixture
def interruptible() -> Iterator[None]:
    """Shells start what runs in the background with interrupts ignored, and so would its children be."""
    before = signal.signal(signal.SIGINT, signal.default_int_handler)
    yield
    signal.signal(signal.SIGINT, before)


@pytest.mark.usefixtures("interruptible")
def test_watch_ends_without_noise_when_interrupted_and_leaves_no_subscription():
    with FakeCluster(2) as cluster:
        line = [sys.executable, "-m", "dynacache", "watch", "--server", cluster.addresses[0]]
        with subprocess.Popen(line, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True) as watching:
            until(lambda: all(asked(node, EVENTS) for node in cluster.nodes), 20, "it watches at every node")
            watching.send_signal(signal.SIGINT)
            assert (*watching.communicate(timeout=20), watching.returncode) == ("", "", 130)
        assert [asked(node, UNSUBSCRIBE) for node in cluster.nodes] == [1, 1]


def asked(node: FakeNode, kind: int) -> int:
    """How often a node was asked this."""
    return sum(request[0] == kind for request in node.requests)


def test_the_namespace_is_an_option_of_those_about_keys(command, fake_client):
    assert command("scan", "--namespace", "team").code == 0
    assert fake_client.calls[0] == ("namespace", "team")
    assert command("hot", "--namespace", "team").code == 2


@pytest.mark.parametrize(
    "arguments",
    [
        ("scan", "--level", "strong"),
        ("scan", "--limit", "many"),
        ("watch", "--change", "sets"),
        ("hot", "--count", "x"),
        ("scan", "--limit", "-1"),
        ("watch", "--limit", "-1"),
        ("hot", "--count", "0"),
        ("misses", "--count", "-1"),
    ],
)
def test_mistakes_are_one_sentence(command, fake_client, arguments: tuple[str, ...]):
    ran = command(*arguments)
    assert (ran.code, ran.out) == (2, "")
    assert ran.err.count("\n") == 1
