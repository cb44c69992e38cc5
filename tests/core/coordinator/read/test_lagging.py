"""A node that has missed writes answers no kind of read from its own replica alone."""

import pytest

from dynacache.common.namespaces.names import qualify
from dynacache.common.placement.partitions import partition_of_key
from dynacache.common.versioning.kernel import RAW
from dynacache.common.versioning.marks import make_mark
from dynacache.common.wire.cursors import pack_cursor
from dynacache.common.wire.messages import (
    BATCH,
    DELETE,
    FLAG_LENGTH,
    FLAG_METADATA,
    GET,
    GET_HITS,
    MISS,
    SCAN,
    SCANNED,
    SET,
    TRANSACT,
)
from dynacache.core.node.health.lag import LagWatch
from dynacache.core.versioning.records import packed
from dynacache.types import Level
from tests.core.coordinator.transaction.programs import A, B, C, call, teach
from tests.fake_cluster import FakeCluster

CHANGED, DELETED, CREATED, MEMBERS = A, B, C, qualify("", b"{t}members")
KEYS = [CHANGED, DELETED]
ONE = Level.ONE


def returned():
    """Return a cluster, and the first owner of the keys, which was isolated while they changed."""
    cluster = teach(FakeCluster())
    away, other, third = cluster.owners(CHANGED)
    old = [[SET, CHANGED, RAW, b"old"], [SET, DELETED, RAW, b"old"], call(MEMBERS, "set.add", [b"\x01old"])]
    cluster.ask_many(away, old)
    cluster.cut_link(away, other)
    cluster.cut_link(away, third)
    new = [[SET, CHANGED, RAW, b"newer"], [DELETE, DELETED], [SET, CREATED, RAW, b"newer"]]
    cluster.ask_many(other, [*new, call(MEMBERS, "set.add", [b"\x01new"])])
    cluster.heal()
    return cluster, away


def values(replies):
    """Return the values in replies that have no request id."""
    return [None if reply[0] == MISS else reply[2] for reply in replies]


def ask_each(cluster, name, *fields):
    replies = cluster.ask_many(name, [[GET, key, ONE, 0, *fields] for key in KEYS], 0.03)
    return [[reply[0], *reply[2:]] for reply in replies]


READS = {
    "get": lambda cluster, name: ask_each(cluster, name),
    "fetch": lambda cluster, name: ask_each(cluster, name, FLAG_METADATA),
    "range": lambda cluster, name: ask_each(cluster, name, 0, None, None, [0, 9]),
    "lease": lambda cluster, name: ask_each(cluster, name, FLAG_METADATA, None, None, None, [b"h" * 16, 1000, 0.0]),
    "batch": lambda cluster, name: cluster.ask(name, [BATCH, [[GET, key] for key in KEYS], ONE], 0.03).answers,
    "program": lambda cluster, name: (
        cluster.ask(name, [TRANSACT, KEYS, "test", [[GET, key] for key in KEYS], "", ONE], 0.03).result
    ),
    "sliced program": lambda cluster, name: (
        cluster.ask(name, [TRANSACT, KEYS, "test", [[GET, key] for key in KEYS], "", ONE, 0, True], 0.03).result
    ),
}


@pytest.mark.parametrize("way", READS)
def test_values(way):
    assert values(READS[way](*returned())) == [b"newer", None]


def test_a_key_that_was_created_meanwhile():
    cluster, away = returned()
    assert cluster.ask(away, [GET, CREATED, ONE], 0.03).payload == b"newer"


def test_the_length_of_a_value():
    cluster, away = returned()
    assert cluster.ask(away, [GET, CHANGED, ONE, 0, FLAG_LENGTH], 0.03).value == len(b"newer")


def test_many_keys_are_left_to_single_gets():
    cluster, away = returned()
    assert cluster.ask(away, [GET_HITS, [*KEYS, CREATED], ONE, 0, True], 0.03)[2:] == [[0] * 3, [None] * 3]


@pytest.mark.parametrize("in_batch", [False, True])
def test_a_collection(in_batch):
    cluster, away = returned()
    size = call(MEMBERS, "set.size")
    if in_batch:
        assert cluster.ask(away, [BATCH, [size], ONE], 0.03).answers[0][1] == 2
    else:
        assert cluster.ask(away, [*size, ONE], 0.03).result == 2


def test_a_session_that_has_seen_the_old_value():
    cluster, away = returned()
    mark = make_mark(0, packed.version_digest(cluster.record(away, CHANGED)))
    assert cluster.ask(away, [GET, CHANGED, Level.STRICT_QUORUM, 0, 0, None, mark], 0.03).payload == b"newer"


def test_a_scan():
    cluster, away = returned()
    partition = partition_of_key(CHANGED, cluster.nodes[away].cluster.partition_shift)
    assert cluster.ask(away, [SCAN, pack_cursor(partition), b""], 0.03).keys == [CHANGED, CREATED, MEMBERS]


def test_a_scan_is_served_when_every_owner_lags(monkeypatch):
    cluster = FakeCluster()
    cluster.ask("n1", [SET, CHANGED, RAW, b"value"])
    monkeypatch.setattr(LagWatch, "refresh", lambda self: None)
    for node in cluster.nodes.values():
        node.cluster.is_lagging = True
    assert cluster.ask("n1", [SCAN, b"", b""], 0.03)[::3] == [SCANNED, [CHANGED]]
