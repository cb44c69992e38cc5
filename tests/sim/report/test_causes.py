"""Stale reads and conflicts get the cause that a test has arranged, and other reads get none."""

import re
from contextlib import suppress

import pytest

from dynacache import Client, DynacacheError
from sim.failure import Failure
from sim.report.application import calls_of
from sim.report.causes import UNKNOWN, conflicts, why_stale
from sim.report.timeline import rows_of
from sim.world import wiretap
from tests.sim.report.runs import recorded


@pytest.fixture
def cluster():
    with recorded() as started:
        yield started


def reasons(cluster):
    """Return the different sentences about stale reads, without their times."""
    return list({re.sub(r" from [\d.]+ s", "", each.why) for each in calls_of(cluster.recording(), 1) if each.why})


def sides(cluster):
    """Return the first owner of k with a client that reaches only it, and another owner with a client of its own."""
    reader, writer = cluster.client(), cluster.client(write_level="one")
    writer.set("k", "old", tags=["t"], level="all")
    first, second, third = cluster.recording().owners(b"k")
    cluster.partition([reader], [second, third])
    cluster.partition([writer], [first, third])
    writer.get("k")
    return first, reader, second, writer


def test_a_write_that_a_partition_has_dropped(cluster):
    first, reader, second, writer = sides(cluster)
    cluster.advance(2)
    cluster.fault("cut", sources=[second], targets=[first])
    writer.set("k", "new")
    assert reader.get("k") == "old"
    (reason,) = reasons(cluster)
    assert reason.startswith(f"{first} answered alone, and did not have the value 'new': the network partition dropped")


@pytest.mark.parametrize(
    ("write", "name"),
    [
        (lambda writer: writer.delete("k"), "the delete"),
        (lambda writer: writer.invalidate_tag("t"), "the invalidation of tag t"),
        (lambda writer: writer.invalidate_pattern("k*"), "the invalidation of pattern k*"),
    ],
)
def test_a_removal_on_the_other_side_of_a_partition(cluster, write, name):
    reader, writer = cluster.client(), cluster.client()
    writer.set("k", "old", tags=["t"], level="all")
    cluster.partition(["n1", reader], ["n2", "n3", writer])
    cluster.advance(6)
    write(writer)
    assert reader.get("k") == "old"
    (reason,) = reasons(cluster)
    assert reason.startswith(f"n1 answered alone, and did not have {name}: ")
    assert re.search(r"n[23] coordinated it while cut off from n1|dropped the message from n[23] to n1", reason)


def test_a_conflict_and_a_cause_that_was_not_recorded(cluster, monkeypatch):
    left, right = cluster.client(write_level="one"), cluster.client()
    cluster.partition(["n1", left], ["n2", "n3", right])
    cluster.advance(6)
    right.set("k", "b")
    left.get("k")
    left.set("k", "a")
    cluster.settle()
    recording = cluster.recording()
    (conflict,) = conflicts(recording, b"k")
    assert re.match(r"n1 coordinated the value 'a' at .* without having the value 'b' .* cut off from n1", conflict.why)
    assert [row.why for row in rows_of(recording, b"k", {}) if row.why] == [conflict.why]

    calls = calls_of(recording, 1)
    read = next(call for call in reversed(calls) if call.is_read)
    assert "did not have the value 'b'" in read.why
    assert UNKNOWN in why_stale(recording, read.requests, [])
    assert UNKNOWN in why_stale(recording, [], read.requests)

    monkeypatch.setattr(wiretap, "FRAMES_LIMIT", 2)
    right.set("other", 1)
    (forgotten,) = conflicts(cluster.recording(), b"k")
    assert UNKNOWN in forgotten.why


def test_ordinary_use_has_no_stale_read(cluster):
    with Client(cluster.url, serializer="pickle") as cache:
        many = [f"m{number}" for number in range(40)]
        steps = [
            lambda: cache.set("k", 5, tags=["t"]),
            lambda: cache.set("k", 4),
            lambda: cache.invalidate_tag("t"),
            lambda: cache.add("k", 7),
            lambda: cache.delete("k"),
            lambda: cache.add("k", 6),
            lambda: cache.delete("k"),
            lambda: cache.increment("k", 5),
            lambda: cache.set("k", object, ttl=0.2),
            lambda: cluster.advance(0.3),
            lambda: cache.set_many(dict.fromkeys(["k", *many], 1)),
            lambda: cache.get_many(["k", *many, "absent"]),
            lambda: cache.invalidate_pattern("k*"),
            lambda: cache.hash("h").set("field", 1),
            lambda: cache.delete_many(["k", *many]),
        ]
        for step in steps:
            step()
            cache.get("k")
            cache.exists("k")
        with cache.atomic() as batch:
            batch.set("{u}a", 1)
            batch.increment("{u}b")
        with cache.lock("job"):
            pass
    recording = cluster.recording()
    calls = calls_of(recording, 1)
    assert [call for call in calls if call.flaws] == []
    assert {"lock", "unlock", "hash.set", "increment", "exists", "set 4"} <= {call.action for call in calls}
    assert {"proposes 6", "votes for it"} <= {row.text for row in rows_of(recording, b"k", {})}
    assert "Paxos: grants the accept" in {row.text for row in rows_of(recording, b"job", {})}


def test_an_application_that_cannot_connect_is_shown(cluster):
    with Client(cluster.url, lazy=True, timeout=1) as cache:
        cluster.partition([cache], cluster.nodes)
        with suppress(DynacacheError):
            cache.get("k")
    assert [line for line in Failure.of(cluster).lines() if "client0 cannot connect to n" in line]
