"""The ready, hot and misses commands."""

import json

import pytest

from dynacache.errors import NotReady
from dynacache.wire.messages import GET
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


def test_misses_of_all_members_are_added_up(command, cores):
    for name in ("n1", "n2"):
        cores.cluster.ask_many(name, [[GET, b"user:%d" % number] for number in range(5)])
        cores.cluster.ask_many(name, [[GET, b"page:1"], [GET, b"plain"]])
    ran = command("misses")
    assert ran.code == 0
    rows = {line.split()[0]: line.split()[1] for line in ran.out.splitlines() if len(line.split()) > 2}
    assert (rows["user"], rows["page"], rows["all"]) == ("10", "2", "14")
    assert "(no prefix)" in ran.out
    assert "never written" in ran.out
    assert "expired" not in ran.out, "what did not happen needs no column"
    document = json.loads(command("misses", "--count", "1", "--output", "json").out)
    assert document["by_reason"]["never_written"] == 14
    assert [(each["prefix"], each["by_reason"]["never_written"]) for each in document["prefixes"]] == [("user", 10)]
    assert document["other"]["never_written"] == 4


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
