"""Scans are stateless, have bounded pages, and return every key that exists throughout."""

import struct
from collections import Counter
from random import Random
from typing import Any

import attrs
import pytest
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st

from dynacache.common.placement.partitions import key_hash
from dynacache.common.wire.cursors import CURSOR_LIMIT_BYTES, PAGE_LIMIT_COUNT, pack_cursor, unpack_cursor
from dynacache.common.wire.marker_names import FLUSH, TAG
from dynacache.common.wire.messages import DELETE, ERROR, FLAG_ONE_PARTITION, INCREMENT, INVALIDATE, SCAN, SCANNED, SET
from dynacache.common.wire.patterns import compile_pattern
from dynacache.config import Config
from dynacache.core.coordinator.scan.scanner import EXAMINED_LIMIT_COUNT, PAGE_COUNT, PAGE_LIMIT_BYTES
from dynacache.errors import InvalidRequest, NotEnoughReplicas
from dynacache.types import Level
from tests.core.coordinator.scan.scanning import fill, gathered
from tests.fake_cluster import FakeCluster
from tests.messages import set_message


def page(cluster: FakeCluster, name: str, cursor: bytes, *rest: Any) -> tuple[bytes, list[bytes]]:
    """Return the next cursor and the keys of one page."""
    reply = cluster.ask(name, [SCAN, cursor, *(rest or (b"",))], 0.1)
    assert reply is not None
    assert reply[0] == SCANNED, reply
    assert len(reply.cursor) <= CURSOR_LIMIT_BYTES
    return reply.cursor, reply.keys


def scan(cluster: FakeCluster, name: str, *rest: Any) -> list[bytes]:
    """Return all keys, scanned through one node."""
    found: list[bytes] = []
    cursor = b""
    while True:
        cursor, keys = page(cluster, name, cursor, *rest)
        found += keys
        if not cursor:
            return found


@pytest.mark.slow
def test_every_key_is_returned_once_from_any_node() -> None:
    cluster = FakeCluster(4)
    keys = [b"key:%d" % number for number in range(500)]
    fill(cluster, keys)
    for name in cluster.nodes:
        found = scan(cluster, name, b"", None, 100)
        assert sorted(found) == sorted(keys)
    assert sum(node.counters.forwarded for node in cluster.nodes.values()) > 0


def test_by_prefix_by_pattern_and_by_namespace() -> None:
    cluster = FakeCluster(1)
    keys = [b"user:1", b"user:22", b"page:1", b"\0\x04teamuser:1", b"\0\x05teamsuser:1", b"\0\0\0raw"]
    fill(cluster, keys)
    assert sorted(scan(cluster, "n1")) == [b"\0\0\0raw", b"page:1", b"user:1", b"user:22"]
    assert sorted(scan(cluster, "n1", b"user:")) == [b"user:1", b"user:22"]
    assert scan(cluster, "n1", b"", b"*:2?") == [b"user:22"]
    assert scan(cluster, "n1", b"", b"\\\0raw") == [b"\0\0\0raw"]
    assert scan(cluster, "n1", b"\0\x04team") == [b"\0\x04teamuser:1"]
    assert scan(cluster, "n1", b"\0\x05teams", b"user:?") == [b"\0\x05teamsuser:1"]


def test_deleted_and_expired_keys_are_not_returned() -> None:
    cluster = FakeCluster()
    fill(cluster, [b"kept", b"deleted"])
    cluster.ask("n1", [INCREMENT, b"counter", 1])
    cluster.ask("n1", [INCREMENT, b"brief counter", 1, 0, 0, 700])
    cluster.ask("n1", set_message(b"brief", b"v", payload_flags=0, level=Level.ALL, ttl_ms=700))
    cluster.ask("n1", [DELETE, b"deleted"])
    assert sorted(scan(cluster, "n1")) == [b"brief", b"brief counter", b"counter", b"kept"]
    cluster.run(0.5)
    assert sorted(scan(cluster, "n1")) == [b"counter", b"kept"]


@pytest.mark.slow
@pytest.mark.parametrize("pattern", [None, b"*7*"])
def test_a_large_partition_is_scanned_in_several_pages(pattern: bytes | None) -> None:
    cluster, _, keys = gathered(20_000)
    assert scan(cluster, "n1", b"", pattern, 500) == [key for key in keys if pattern is None or b"7" in key]


@pytest.mark.slow
def test_a_scan_call_without_matches_terminates() -> None:
    cluster, partition, keys = gathered(20_000)
    cursor, found = page(cluster, "n1", pack_cursor(partition), b"", b"*none")
    assert found == []
    assert EXAMINED_LIMIT_COUNT // 2 < keys.index(unpack_cursor(cursor)[1]) < EXAMINED_LIMIT_COUNT


@pytest.mark.slow
def test_a_later_scan_of_a_large_partition_sees_added_and_removed_keys() -> None:
    cluster, _, keys = gathered(10_000)
    scan(cluster, "n1")
    cluster.ask_many("n1", [[DELETE, key] for key in keys[:2]], 0.05)
    fill(cluster, [keys[1], b"\0\0{tag}new"])
    assert scan(cluster, "n1") == [*keys[1:], b"\0\0{tag}new"]


@pytest.mark.slow
def test_a_scan_that_cannot_wait_for_sorting_gets_an_empty_page_and_continues() -> None:
    cluster, partition, keys = gathered(20_000)
    pages = [page(cluster, "n1", pack_cursor(partition), b"", None, 3, 2) for _ in range(40)]
    assert pages[0] == (pack_cursor(partition), [])
    assert pages[-1][1] == keys[:3]


@pytest.mark.slow
def test_a_scan_does_not_sweep_a_partition_in_one_turn() -> None:
    cluster, partition, _ = gathered(20_000)
    cluster.ask("n1", [INVALIDATE, FLUSH, b"", b"", Level.ONE, 900], 0.0)
    cursor, found = page(cluster, "n1", pack_cursor(partition))
    assert found == []
    assert cursor != pack_cursor(partition)
    assert cluster.nodes["n1"].engine.invalidation.invalidated < 10_000


def test_invalidated_keys_are_not_returned() -> None:
    cluster = FakeCluster()
    for key, tags in ((b"tagged", [b"t"]), (b"plain", None)):
        cluster.ask("n1", set_message(key, b"v", payload_flags=0, level=Level.ALL, tags=tags))
    cluster.ask("n2", [INVALIDATE, TAG, b"", b"t", Level.QUORUM, 900], 0.1)
    assert scan(cluster, "n3") == [b"plain"]


def test_pages_are_bounded_in_count_and_bytes() -> None:
    cluster = FakeCluster(1)
    fill(cluster, [b"%04d" % number + b"x" * 1_000 for number in range(1_500)], Level.ONE)
    assert len(page(cluster, "n1", b"", b"", None, 7)[1]) == 7
    assert len(page(cluster, "n1", b"")[1]) == PAGE_COUNT
    keys = page(cluster, "n1", b"", b"", None, PAGE_LIMIT_COUNT)[1]
    assert len(keys) == -(-PAGE_LIMIT_BYTES // 1_004)


def test_a_scan_marks_nothing_as_used() -> None:
    cluster = FakeCluster(1)
    fill(cluster, [b"a", b"b"], Level.ONE)
    engine = cluster.nodes["n1"].engine
    before = engine.hits, engine.misses
    assert len(scan(cluster, "n1")) == 2
    assert (engine.hits, engine.misses) == before


def test_scanning_one_partition_of_a_complete_replica() -> None:
    cluster = FakeCluster()
    fill(cluster, [b"k%d" % number for number in range(200)])
    partition = cluster.partition(b"k7")
    cursor, keys = page(cluster, "n2", pack_cursor(partition), b"", None, 0, 0, FLAG_ONE_PARTITION)
    assert b"k7" in keys
    assert {cluster.partition(key) for key in keys} == {partition}
    assert cursor == pack_cursor(partition + 1)
    cluster.nodes["n2"].engine.warming.add(partition)
    reply = cluster.ask("n2", [SCAN, pack_cursor(partition), b"", None, 0, 0, FLAG_ONE_PARTITION])
    assert (reply[0], reply.code) == (ERROR, NotEnoughReplicas.code)
    assert b"k7" in page(cluster, "n2", pack_cursor(partition))[1]


def test_a_partition_of_which_no_replica_is_complete_is_an_error() -> None:
    cluster = FakeCluster()
    fill(cluster, [b"key"])
    for node in cluster.nodes.values():
        node.engine.warming.add(3)
    reply = cluster.ask("n1", [SCAN, pack_cursor(3), b""])
    assert (reply[0], reply.code) == (ERROR, NotEnoughReplicas.code)
    assert page(cluster, "n1", b"")[0] == pack_cursor(3)


@pytest.mark.parametrize(
    ("message", "text"),
    [
        ([SCAN], "prefix: expected bin, got nil"),
        ([SCAN, None, b""], "cursor: got None"),
        ([SCAN, b"x", b""], "cursor: got b'x'"),
        ([SCAN, struct.pack(">BI", 1, 1_024), b""], "got partition 1024"),
        ([SCAN, b"", "text"], "prefix: expected bin, got str"),
        ([SCAN, b"", b"", b""], "pattern: got 0 bytes"),
        ([SCAN, b"", b"", None, 5_000], "count: got 5000"),
        ([SCAN, b"", b"", None, 0, 90_000], "timeout_ms: got 90000"),
        ([SCAN, b"", b"", None, 0, 0, 0, 0, 0], "got 10 fields"),
    ],
)
def test_malformed_scans_are_refused(message: list[Any], text: str) -> None:
    reply = FakeCluster(1).ask("n1", message, 0.0)
    assert (reply[0], reply.code) == (ERROR, InvalidRequest.code)
    assert text in reply.text


# What was there throughout is returned.


def crowded(name: str, count: int, start: int = 0) -> list[bytes]:
    """Keys that share a few partitions, numbered from a start, so that pages end within them."""
    numbers = (number for number in range(start, start + 200 * count))
    keys = (b"%b:%d" % (name.encode(), number) for number in numbers)
    return [key for key in keys if key_hash(key) >> 22 < 8][:count]


_STEPS = st.lists(
    st.sampled_from(["write", "delete", "evict", "expire", "kill", "restart", "join", "leave", "wait"]), max_size=12
)


@attrs.define
class _Trouble:
    """Faults and writes during a scan. They change none of the permanent keys."""

    cluster: FakeCluster
    random: Random
    next_number: int = 0
    others: list[bytes] = attrs.field(factory=list)
    dead: list[str] = attrs.field(factory=list)

    def happen(self, step: str) -> None:
        """One step of trouble."""
        getattr(self, step)()

    def write(self) -> None:
        """Other keys come; dictionaries grow."""
        keys = crowded("other", 60, self.next_number)
        self.next_number += 20_000
        self.others += keys
        self.cluster.ask_many(self.anyone(), [[SET, key, 0, b"v"] for key in keys], 0.05)

    def delete(self) -> None:
        """Others go; dictionaries are rebuilt."""
        keys = self.random.sample(self.others, len(self.others) // 2)
        self.cluster.ask_many(self.anyone(), [[DELETE, key] for key in keys], 0.05)

    def evict(self) -> None:
        """Every node throws others out, in whatever order its policy has."""
        for node in self.cluster.nodes.values():
            for key in self.random.sample(self.others, len(self.others) // 3):
                node.engine.store.remove(self.cluster.partition(key), key)

    def expire(self) -> None:
        """What expires in a second is written."""
        self.cluster.ask_many(
            self.anyone(), [set_message(key, b"v", payload_flags=0, ttl_ms=500) for key in crowded("brief", 20)], 0.05
        )

    def kill(self) -> None:
        """One node dies, of five."""
        if not self.dead:
            self.dead.append(self.random.choice(sorted(self.cluster.nodes)))
            self.cluster.kill(self.dead[0])

    def restart(self) -> None:
        """It comes back with an empty memory."""
        if self.dead:
            self.cluster.restart(self.dead.pop())

    def join(self) -> None:
        """One more node becomes an owner."""
        if "n9" not in self.cluster.nodes and not self.dead:
            self.cluster.join("n9")
            self.cluster.run(0.5)
            self.cluster.ask("n9", [50, "join", {"node": "n9"}])

    def leave(self) -> None:
        """The one that joined leaves again."""
        if "n9" in self.cluster.nodes and not self.dead:
            self.cluster.ask("n9", [50, "leave", {"node": "n9"}])

    def wait(self) -> None:
        """Things settle for a while."""
        self.cluster.run(3.0)

    def anyone(self) -> str:
        """A node that is up."""
        return self.random.choice(sorted(self.cluster.nodes))


@settings(max_examples=5, suppress_health_check=[HealthCheck.too_slow])
@given(seed=st.integers(0, 2**32), steps=_STEPS)
def test_keys_present_throughout_the_scan_are_returned(seed: int, steps: list[str]) -> None:
    config = attrs.evolve(Config(), coordination=attrs.evolve(Config().coordination, read_timeout_ms=500))
    cluster = FakeCluster(5, config)
    staying = set(crowded("stays", 100))
    fill(cluster, Random(seed).sample(sorted(staying), len(staying)))
    trouble = _Trouble(cluster, Random(seed))
    found: list[bytes] = []
    left = list(steps)
    cursor, asked = b"", 0
    while True:
        asked += 1
        assert asked < 3_000, "the scan does not end"
        reply = cluster.ask(trouble.anyone(), [SCAN, cursor, b"", None, 7], 0.02)
        if reply is None or reply[0] == ERROR:
            cluster.run(1.0)
            continue
        cursor = reply.cursor
        found += reply.keys
        if not cursor:
            break
        if left and trouble.random.random() < 0.4:
            trouble.happen(left.pop())
    assert staying <= set(found)
    assert len(found) == len(set(found))
    assert all(key.split(b":")[0] in (b"stays", b"other", b"brief") for key in found)


def test_a_costly_pattern_is_matched_against_few_keys_in_a_turn(monkeypatch):
    cluster = FakeCluster(1)
    keys = [b"a" * 1000 + b"%d" % number for number in range(200)]
    fill(cluster, keys)
    pattern, turns = b"*" + b"[^x]" * 250 + b"7*", []

    def matches(key):
        turns.append(cluster.nodes["n1"].turn.effects)
        return compile_pattern(pattern)(key)

    monkeypatch.setattr("dynacache.core.coordinator.scan.scanner.compile_pattern", lambda _: matches)
    replies = cluster.ask_many("n1", [[SCAN, b"", b"", pattern] for _ in range(10)], 1.0)
    assert [reply[0] for reply in replies] == [SCANNED] * 10
    assert sorted(scan(cluster, "n1", b"", pattern)) == sorted(key for key in keys if b"7" in key)
    assert max(Counter(map(id, turns)).values()) < 50


def listed_page(cluster, name, listed, count=0, flags=0):
    return cluster.ask(name, [SCAN, pack_cursor(listed[0]), b"", None, count, 0, flags, listed], 0.1)


def in_scan_order(cluster, keys):
    return sorted(keys, key=lambda key: (cluster.partition(key), key))


@pytest.mark.slow
def test_a_page_is_gathered_from_the_owners_of_many_partitions():
    cluster = FakeCluster(6)
    keys = [b"key:%d" % number for number in range(1_200)]
    fill(cluster, keys)
    for count in (30, 400):
        pages = []
        cursor = b""
        while cursor or not pages:
            cursor, found = page(cluster, f"n{1 + len(pages) % 6}", cursor, b"", None, count)
            pages.append(found)
        assert [key for found in pages for key in found] == in_scan_order(cluster, keys)
        assert max(map(len, pages)) <= count
        assert len(pages) <= 2 * len(keys) // count
    assert scan(cluster, "n1", b"", b"*:77?") == in_scan_order(cluster, keys[770:780])


@pytest.mark.slow
@pytest.mark.parametrize("fault", ["killed", "paused", "warming"])
def test_a_gathered_scan_misses_nothing_when_a_peer_fails(fault):
    cluster = FakeCluster(5, repair=False)
    keys = [b"key:%d" % number for number in range(200)]
    fill(cluster, keys)
    if fault == "paused":
        cluster.paused.add("n2")
    else:
        cluster.kill("n2")
    if fault == "warming":
        cluster.restart("n2")
        cluster.run(1.0)
    found = []
    cursor = b""
    for _ in range(1_024):
        reply = cluster.ask("n1", [SCAN, cursor, b""], 3.0 if fault == "paused" else 0.01)
        assert reply[0] == SCANNED, reply
        _, _, cursor, keys_of_page = reply
        found.append(keys_of_page)
        if not cursor:
            break
    assert [key for each in found for key in each] == in_scan_order(cluster, keys)


def test_a_list_of_partitions_is_answered_from_local_replicas_alone():
    cluster = FakeCluster(4)
    keys = [b"key:%d" % number for number in range(100)]
    fill(cluster, keys)
    listed = sorted({cluster.partition(key) for key in keys})
    held = in_scan_order(cluster, [key for key in keys if "n1" in cluster.holders(key)])
    sizes = Counter(map(cluster.partition, held))
    forwarded = cluster.nodes["n1"].counters.forwarded
    _, _, _, found, counts = listed_page(cluster, "n1", listed, flags=FLAG_ONE_PARTITION)
    assert found == held
    assert counts == [sizes.get(partition) for partition in listed]
    assert cluster.nodes["n1"].counters.forwarded == forwarded

    _, _, cursor, found, counts = listed_page(cluster, "n1", listed, count=5)
    assert found == held[:5]
    assert unpack_cursor(cursor) == (listed[len(counts) - 1], held[4])


@pytest.mark.parametrize("listed", [[], [4], [3, 3], [3, 2], [3, "4"], [3, 2**40], 3, list(range(3, 2_000))])
def test_a_malformed_list_of_partitions_is_refused(listed):
    reply = FakeCluster(1).ask("n1", [SCAN, pack_cursor(3), b"", None, 0, 0, 0, listed])
    assert reply.code == InvalidRequest.code
    assert "partitions" in reply.text
