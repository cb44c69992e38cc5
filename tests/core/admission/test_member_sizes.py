"""Admission control knows the size of a read that returns large members."""

import pytest

from dynacache.common.datatypes.operations import OPERATIONS
from dynacache.common.wire.messages import CALL, PAYLOAD_RAW, RESULT
from dynacache.core.admission.reply_sizes import ReplySizes
from tests.fake_cluster import FakeCluster

SIZE = 200_000
LARGE = [letter * SIZE for letter in (b"a", b"b", b"c")]
SMALL = [b"m%d" % number for number in range(1_000)]
NUMBERS = {each.name: number for number, each in OPERATIONS.items()}


def write(cluster, key, name, items):
    assert cluster.ask("n1", [CALL, key, NUMBERS[name], [items]])[0] == RESULT


def fields(values):
    return [part for value in values for part in (value[:5], PAYLOAD_RAW, value)]


def large_count(cluster, key, name, arguments):
    """Return for how many large members a call reserves memory."""
    node = cluster.nodes["n1"]
    sizes = ReplySizes(node.cluster, node.engine, node.namespaces)
    [size_bytes], _, _ = sizes.estimate([[CALL, 1, key, NUMBERS[name], arguments]], SIZE, 4096, 0)
    return size_bytes // SIZE


@pytest.fixture(scope="module")
def cluster():
    cluster = FakeCluster(1, copies=1)
    for key, members in ((b"alone", LARGE[:1]), (b"mixed", LARGE + SMALL)):
        write(cluster, b"set " + key, "set.add", members)
        write(cluster, b"list " + key, "list.push_right", members)
        write(cluster, b"hash " + key, "hash.set", fields(members))
        write(cluster, b"sorted_set " + key, "sorted_set.add", [part for each in members for part in (1.0, each)])
    return cluster


@pytest.mark.parametrize(
    ("name", "arguments", "mixed_count"),
    [
        ("hash.get", [[b"aaaaa"]], 1),
        ("hash.get", [[b"aaaaa", b"m1", b"bbbbb"]], 2),
        ("hash.get_all", [], 3),
        ("list.get", [0], 1),
        ("list.range", [0, 2], 2),
        ("set.random", [], 1),
        ("set.random", [2], 2),
        ("sorted_set.range", [0, 1], 1),
        ("sorted_set.range_by_score", [0, 1], 3),
        ("sorted_set.range_by_score", [0, 1, 0, False, 0, 1], 1),
        ("sorted_set.range_by_member", [None, None, 0, False, 0, None], 3),
    ],
)
def test_a_read_reserves_the_large_members_that_it_can_return(cluster, name, arguments, mixed_count):
    kind, _ = name.encode().split(b".")
    assert large_count(cluster, kind + b" alone", name, arguments) == 1
    assert large_count(cluster, kind + b" mixed", name, arguments) == mixed_count


@pytest.mark.parametrize(
    ("name", "arguments"),
    [
        ("hash.get", [[b"m1"]]),
        ("hash.contains", [[b"aaaaa"]]),
        ("list.length", []),
        ("set.size", []),
        ("sorted_set.rank", [b"m1"]),
        ("hash.get", []),
        ("hash.get", [["text"]]),
        ("sorted_set.range_by_score", [0, 1, 0, False, 0, "text"]),
    ],
)
def test_small_and_malformed_reads_do_not_wait_for_large_members(cluster, name, arguments):
    kind, _ = name.encode().split(b".")
    assert large_count(cluster, kind + b" mixed", name, arguments) == 0


def test_the_estimate_follows_writes():
    cluster = FakeCluster(1, copies=1)
    for name, members, count in (("add", SMALL, 0), ("add", [b"new"], 0), ("add", LARGE, 1), ("remove", LARGE, 0)):
        write(cluster, b"set", f"set.{name}", members)
        assert large_count(cluster, b"set", "set.random", [1]) == count


def test_many_named_fields_count_at_their_mean_size():
    cluster = FakeCluster(1, copies=1)
    values = [b"%05d" % number + bytes(SIZE // 50) for number in range(200)]
    write(cluster, b"hash", "hash.set", fields(values))
    assert large_count(cluster, b"hash", "hash.get", [[value[:5] for value in values[:120]]]) == 2
