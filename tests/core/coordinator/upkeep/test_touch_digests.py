"""Touch digests: what one owner reads counts as used at the others, within limits, and nowhere else."""

import math
import struct
from collections import deque
from itertools import count
from typing import Any

import attrs
import pytest

from dynacache.common.placement.partitions import key_hash
from dynacache.common.wire.messages import DONE, GET, SET, TOUCHED, VALUE
from dynacache.config import Config
from dynacache.config.storage import StorageSettings
from dynacache.core.coordinator.upkeep.touch_digests import (
    DIGEST_LIMIT_COUNT,
    HASH_BYTES,
    INTERVAL_S,
    SLICE_COUNT,
    TouchDigests,
)
from dynacache.types import Level
from tests.fake_cluster import FakeCluster
from tests.messages import set_message

RAW = 1


@attrs.define
class FakeStore:
    """Holds the reads to report, and those that were reported."""

    reads: list[tuple[bytes, deque[int]]] = attrs.field(factory=list)
    touched: list[tuple[bytes, list[int]]] = attrs.field(factory=list)
    on_reads_due: Any = None

    @property
    def groups(self):
        return self

    def take_reads(self) -> list[tuple[bytes, deque[int]]]:
        reads, self.reads = self.reads, []
        return reads

    def touch(self, prefix: bytes, hashes: Any) -> None:
        self.touched.append((prefix, list(hashes)))


def uses(cluster: FakeCluster, name: str, key: bytes) -> int:
    policy = cluster.nodes[name].engine.store.groups.default
    return policy.uses_by_cell()[policy.cells[key_hash(key) & policy.mask]]


@pytest.mark.slow
def test_a_read_at_one_replica_counts_as_a_use_at_the_others() -> None:
    cluster = FakeCluster(3)
    cluster.run(3.0)
    keys = [b"key:%d" % number for number in range(40)]
    for key in keys:
        assert cluster.ask("n1", set_message(key, b"value", level=Level.ALL))[0] == DONE
    for node in cluster.nodes.values():
        node.engine.groups.take_reads()
    before = {name: sum(uses(cluster, name, key) for key in keys) for name in cluster.nodes}
    for _ in range(8):
        for key in keys:
            partition = key_hash(key) >> cluster.nodes["n1"].cluster.partition_shift
            assert cluster.nodes["n1"].engine.get(partition, key, 0) is not None
    cluster.run(INTERVAL_S + 1.0)
    for name in ("n2", "n3"):
        assert sum(uses(cluster, name, key) for key in keys) >= before[name] + 10
        assert cluster.nodes[name].statistics()["touch_digests_received"] == 1
    sent = cluster.nodes["n1"].statistics()
    assert sent["touch_digests_sent"] == 2
    cluster.run(3 * INTERVAL_S)
    assert cluster.nodes["n1"].statistics()["touch_digests_sent"] == 2, "nothing is sent while nothing is read"
    assert cluster.nodes["n2"].statistics()["touch_digests_sent"] == 0, "reads reported by peers are not passed on"
    assert cluster.ask("n1", [GET, keys[0], Level.ONE])[0] == VALUE


@pytest.mark.slow
@pytest.mark.parametrize(("policy", "is_busy"), [("s3fifo", False), ("s3fifo", True), ("lru", True)])
def test_unread_replicas_keep_hot_keys_at_any_insertion_rate(policy: str, is_busy: bool) -> None:
    """Unread keys are evicted within a second, or four with ``lru``. With ``is_busy`` the whole cache turns over."""
    cluster = FakeCluster(3, config=Config(storage=StorageSettings(limit_bytes=4_000_000, eviction=policy)))
    cluster.run(3.0)
    numbers, hot = count(), [b"hot:%d" % number for number in range(10)]

    def write(keys: list[bytes], wait_s: float) -> None:
        replies = cluster.ask_many("n1", [set_message(key, bytes(8_000), level=Level.ALL) for key in keys], wait_s)
        assert {reply[0] for reply in replies} == {DONE}

    def newcomers(how_many: int) -> list[bytes]:
        return [b"cold:%d" % next(numbers) for _ in range(how_many)]

    while not cluster.nodes["n1"].engine.evicted:
        write(newcomers(50), 0.05)
    write(hot, 0.05)
    for _ in range(40):
        cold = newcomers(25)
        write(cold, 0.1)
        cluster.ask_many("n1", [[GET, key, Level.ONE] for key in [*hot, *cold][: None if is_busy else len(hot)]], 0.15)
    assert [cluster.holders(key) for key in hot] == [["n1", "n2", "n3"]] * len(hot)


def digests_of(cluster: FakeCluster) -> tuple[TouchDigests, FakeStore]:
    node, store = cluster.nodes["n1"], FakeStore()
    digests = TouchDigests(node.turn, node.cluster, store)
    node.turn.effects.sends.clear()
    return digests, store


def hashes_in(packed: bytes) -> list[int]:
    return list(struct.unpack(f">{len(packed) // HASH_BYTES}I", packed))


def sent_by(cluster: FakeCluster) -> list[Any]:
    """Take the digests that the node has sent since the last call."""
    sends = cluster.nodes["n1"].turn.effects.sends
    messages = [message for sent in sends.values() for message in sent if message[0] == TOUCHED]
    sends.clear()
    return messages


def test_a_digest_names_groups_and_goes_to_owners_alone() -> None:
    cluster = FakeCluster(3)
    cluster.run(3.0)
    digests, store = digests_of(cluster)
    turn = cluster.nodes["n1"].turn
    store.reads = [(b"", deque([5, 3, 5])), (b"\x00\x01a", deque([7 << digests.cluster.partition_shift]))]
    digests.tick()
    assert store.reads, "not before its time"
    turn.now_s += INTERVAL_S
    digests.tick()
    messages = sent_by(cluster)
    assert len(messages) == 2
    for message in messages:
        assert message[1:4] == (0, turn.clock.last, digests.cluster.digest)
        first, hashes, second, others = message[4]
        assert (first, second) == (b"", b"\x00\x01a")
        assert hashes_in(hashes) == [5, 3]
        assert hashes_in(others) == [7 << digests.cluster.partition_shift]
    digests._touched(1, "n2", messages[0])
    assert store.touched == [(b"", [5, 3]), (b"\x00\x01a", [7 << digests.cluster.partition_shift])]


@pytest.mark.slow
@pytest.mark.parametrize("reader_has_room", [False, True])
def test_replicas_keep_hot_keys_in_a_sudden_burst_of_large_writes(reader_has_room):
    cluster = FakeCluster(3, config=Config(storage=StorageSettings(limit_bytes=4_000_000)), delay_s=0.0001)
    for number in range(200):
        cluster.ask("n1", [SET, b"old:%d" % number, RAW, bytes(20_000)], 0.001)
    cluster.run(INTERVAL_S + 1)
    if reader_has_room:
        cluster.nodes["n1"].engine.evictor.evict(None, 2_500_000)
    hot = [b"hot:%d" % number for number in range(20)]
    cluster.ask_many("n1", [[SET, key, RAW, b"hot"] for key in hot], 0.001)
    for number in range(40):
        cluster.ask_many("n1", [[GET, key, Level.ONE] for key in hot], 0)
        assert cluster.ask("n1", [SET, b"unread:%d" % number, RAW, bytes(20_000)], 0.001)[0] == DONE
    assert "n2" not in cluster.holders(b"unread:0")
    assert [cluster.holders(key) for key in hot] == [["n1", "n2", "n3"]] * len(hot)


def test_writes_cause_no_digests_while_eviction_is_far_off():
    cluster = FakeCluster(3)
    for number in range(10):
        cluster.ask("n1", [SET, b"%d" % number, RAW, bytes(20_000)], 0.01)
        assert cluster.ask("n1", [GET, b"%d" % number, Level.ONE], 0.01)[0] == VALUE
    assert cluster.nodes["n1"].statistics()["touch_digests_sent"] == 0


def test_a_slow_peer_receives_digests():
    cluster = FakeCluster(2)
    digests, store = digests_of(cluster)
    store.reads = [(b"", deque([5]))]
    digests.turn.now_s += INTERVAL_S
    link = digests.cluster.links.link("n2")
    while link.usable():
        link.health.missed_round()
        link.health.timed_out()
    digests.tick()
    assert len(sent_by(cluster)) == 1


def test_large_digests_are_sent_in_slices() -> None:
    """Sending or applying them all in one turn would stall the node."""
    cluster = FakeCluster(3)
    cluster.run(3.0)
    digests, store = digests_of(cluster)
    turn = cluster.nodes["n1"].turn
    counts = (DIGEST_LIMIT_COUNT + 10, 20, DIGEST_LIMIT_COUNT)
    store.reads = [(b"%d" % group, deque(range(count))) for group, count in enumerate(counts)]
    turn.now_s += INTERVAL_S
    hashes_by_prefix: dict[bytes, list[int]] = {}
    digests.tick()
    for _ in range(math.ceil(sum(counts) / SLICE_COUNT)):
        fields = sent_by(cluster)[0][4]
        hashes = {prefix: hashes_in(packed) for prefix, packed in zip(fields[::2], fields[1::2], strict=True)}
        assert sum(map(len, hashes.values())) <= SLICE_COUNT
        for prefix, some in hashes.items():
            hashes_by_prefix.setdefault(prefix, []).extend(some)
        turn.now_s += 0.001
        turn.run_alarms()
    assert hashes_by_prefix == {b"%d" % group: list(range(count)) for group, count in enumerate(counts)}
    digests.tick()
    assert not sent_by(cluster)


def test_a_digest_that_the_next_one_overtakes_is_finished_at_once():
    cluster = FakeCluster(2)
    digests, store = digests_of(cluster)
    store.reads = [(b"", deque(range(SLICE_COUNT + DIGEST_LIMIT_COUNT)))]
    digests._send_due()
    store.reads = [(b"", deque([5]))]
    digests._send_due()
    messages = sent_by(cluster)
    assert [len(hashes_in(message[4][1])) for message in messages] == [SLICE_COUNT, DIGEST_LIMIT_COUNT, 1]
    digests._touched(1, "n2", messages[1])
    assert digests.received_keys == DIGEST_LIMIT_COUNT


@pytest.mark.parametrize(
    "fields",
    [
        None,
        [b""],
        [b"", "text"],
        [b"", bytes(HASH_BYTES + 1)],
        [b"", bytes(DIGEST_LIMIT_COUNT * HASH_BYTES), b"a", bytes(HASH_BYTES)],
    ],
)
def test_a_malformed_digest_is_refused(fields: object) -> None:
    digests, store = digests_of(FakeCluster(1))
    with pytest.raises((ValueError, TypeError)):
        digests._touched(1, "n2", (TOUCHED, 0, 0, 0, fields))
    assert not store.touched


def test_a_hot_key_is_not_repeated_in_each_slice() -> None:
    cluster = FakeCluster(3)
    cluster.run(3.0)
    digests, store = digests_of(cluster)
    store.reads = [(b"", deque([5, 3] * SLICE_COUNT))]
    cluster.nodes["n1"].turn.now_s += INTERVAL_S
    for _ in range(2):
        digests.tick()
    assert [hashes_in(message[4][1]) for message in sent_by(cluster)] == [[5, 3], [5, 3]]
