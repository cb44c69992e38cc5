"""The ready and hot commands."""

import json

import pytest

from dynacache.common.wire.messages import GET
from dynacache.errors import NotReady
from tests.cli.conftest import Ran


def test_hot_keys_of_all_members_are_added_up(command, cores):
    for name, count in (("n1", 30), ("n2", 20)):
        for _ in range(count):
            cores.cluster.ask_many(name, [[GET, b"hot"] for _ in range(40)], 0.05)
            cores.cluster.ask_many(name, [[GET, b"\0\x04teamwarm"] for _ in range(8)], 0.0)
    ran = command("hot")
    assert ran.code == 0
    assert list(ran.rows) == ["hot", "team/warm"]
    assert ran.rows["hot"][-1] == 2
    document = json.loads(command("hot", "--count", "1", "--output", "json").out)
    assert [(each["key"], each["namespace"]) for each in document["keys"]] == [("hot", "")]
    assert document["unanswered"] == {}


def test_hot_says_so_when_nothing_was_sampled(command, cores):
    assert "no reads were sampled" in command("hot").out


@pytest.mark.parametrize("name", ["hot", "misses"])
def test_a_member_that_does_not_answer_is_named(command, cores, name: str):
    cores.cluster.kill("n3")
    assert "no reply from n3" in command(name).out


@pytest.mark.parametrize(
    ("report", "line", "expected"),
    [
        ({"ready": True, "warming_partitions": 3}, "ready", Ran(0, "ready, 3 partitions warming\n", "")),
        ({"ready": True, "warming_partitions": 3}, "ready --complete", Ran(4, "", "not ready: 3 partitions warming\n")),
        ({"ready": True}, "ready --complete", Ran(0, "ready, 0 partitions warming\n", "")),
        ({"ready": False, "reason": "drained"}, "ready", Ran(4, "", "not ready: drained\n")),
    ],
)
def test_ready(command, fake_client, report, line, expected):
    fake_client.reports["ready"] = report
    assert command(line) == expected


def test_a_node_that_is_starting_is_not_ready(command, fake_client):
    fake_client.errors["report"] = NotReady("starting")
    assert command("ready") == Ran(4, "", "not ready: starting\n")
