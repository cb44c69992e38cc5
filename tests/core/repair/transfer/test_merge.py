"""Merging a transferred part into the store."""

from typing import Any

from dynacache.common.namespaces.names import qualify
from dynacache.common.placement.table import MemberState
from dynacache.common.wire.messages import DONE
from dynacache.core.repair.transfer.merge import Merger
from dynacache.core.repair.transfer.messages import GHOST_BYTES, Outcome, Part
from dynacache.core.repair.transfer.source import PartialTransfer
from dynacache.core.storage.eviction.groups import GroupSettings
from dynacache.core.storage.refill import Refill
from dynacache.core.versioning.records import packed
from dynacache.errors import InvalidRequest
from tests.core.repair.transfer.world import FakeStore, Member, World, record_of, table_of
from tests.fake_cluster import FakeCluster
from tests.messages import set_message

GHOSTS = bytes(GHOST_BYTES)


def merger_of(fresh: Any = lambda _partition, _key, record: record) -> tuple[Merger, FakeStore, Member]:
    port = World(table_of({"a": MemberState.NORMAL}, 16)).members["a"]
    return Merger(port, port.store, port.core.refill, fresh), port.store, port


def part_of(*keys: bytes, ghosts: bytes = b"") -> Part:
    return Part(3, Outcome.LAST, 0, [each for key in keys for each in (key, record_of())], ghosts)


def test_records_reach_the_store_and_are_listed_with_the_ghosts() -> None:
    merger, store, _ = merger_of()
    begun = PartialTransfer(0, True, 0)
    assert merger.merge(part_of(b"one", b"two", ghosts=GHOSTS), begun)
    assert list(store.records[3]) == [b"one", b"two"]
    assert all(number in begun.listed for number in (0, store.fingerprint(b"one"), store.fingerprint(b"two")))


def test_a_superseded_record_is_not_merged() -> None:
    merger, store, _ = merger_of(lambda _, key, record: None if key == b"old" else record)
    assert merger.merge(part_of(b"old", b"new"), PartialTransfer(0, True, 0))
    assert list(store.records[3]) == [b"new"]


def test_the_part_is_not_merged_if_nothing_fits() -> None:
    merger, store, _ = merger_of()
    store.is_full = True
    assert not merger.merge(part_of(b"one"), PartialTransfer(0, True, 0))
    assert merger.did_not_fit == 1


def test_values_without_room_are_counted() -> None:
    merger, store, _ = merger_of()
    store.refused.add(b"one")
    assert merger.merge(part_of(b"one", b"two"), PartialTransfer(0, True, 0))
    assert list(store.records[3]) == [b"two"]
    assert merger.refused == 1


def test_an_unstorable_record_is_skipped_and_logged() -> None:
    merger, store, port = merger_of()
    take = store.merge_cold

    def picky(partition: int, key: bytes, record: bytes, now_ms: int) -> int:
        if key == b"large":
            raise InvalidRequest("the value is too large")
        return take(partition, key, record, now_ms)

    store.merge_cold = picky  # type: ignore[method-assign]
    assert merger.merge(part_of(b"large", b"small"), PartialTransfer(0, True, 0))
    assert list(store.records[3]) == [b"small"]
    assert merger.left_out == 1
    assert port.noted("transfer.left_out") == [{"partition": 3, "reason": "the value is too large"}]


def test_concurrent_values_that_exceed_their_share_are_evicted_instead_of_blocking() -> None:
    cluster, key = FakeCluster(2, copies=2), qualify("small", b"key")
    cluster.cut_link("n1", "n2")
    engine = cluster.nodes["n1"].engine
    engine.store.set_limit(engine.budget.used_bytes + 1_000_000)
    engine.store.set_groups([GroupSettings(key[:7], "lru", 0.1)])
    for name in cluster.nodes:
        assert cluster.ask(name, set_message(key, bytes(60_000), level=1))[0] == DONE
    partition, record = cluster.partition(key), packed.wire(cluster.record("n2", key))
    merger = Merger(merger_of()[2], engine, Refill(engine), lambda _partition, _key, record: record)
    assert merger.merge(Part(partition, Outcome.LAST, 0, [key, record], b""), PartialTransfer(0, True, 0))
    assert engine.peek(partition, key) is None
    assert engine.absence.doubts(partition, key, record)
