"""The packed form of a collection stays inside its process."""

import pytest

from dynacache.core.versioning.collections import record as collection_record
from dynacache.core.versioning.collections.packed_pages import is_packed
from sim.world.network import Network
from tests.core.persistence.clusters import node, start, stored

PACKED_SET = b"\xc1\x94\xa1\x01"


@pytest.fixture(autouse=True)
def _packing(monkeypatch):
    monkeypatch.setattr(collection_record, "packs", True)


def records(cluster, name):
    store = node(cluster, name).engine.store
    return [record for shard in range(store.shard_count) for _, record in store.items(shard)]


@pytest.mark.slow
@pytest.mark.parametrize("loses_hints", [False, True])
def test_no_message_and_no_file_has_it(loses_hints, monkeypatch):
    sent = []
    send = Network.send
    monkeypatch.setattr(Network, "send", lambda self, end, frame: sent.append(frame or b"") or send(self, end, frame))
    cluster = start("always", compact_above_bytes=4096)
    cache = cluster.client()
    sets = [cache.set_of(f"k{number}") for number in range(12)]
    for each in sets[:6]:
        each.add(*range(100))
    cluster.fault("crash", node="n3")
    cluster.advance(2)
    for number, each in enumerate(sets):
        each.add(*range(101))
        each.remove(0)
        cache.touch(f"k{number}", 10**7)
    cluster.advance(3)
    for hints in [node(cluster, name).hints for name in ("n1", "n2") if loses_hints]:
        for target, key, _ in list(hints.items()):
            hints.remove(target, key)
    cluster.settle()
    store = node(cluster, "n2").engine.store
    for shard in range(store.shard_count):
        for key, _ in store.items(shard):
            store.remove(shard, key)  # for read repair and anti-entropy
    assert [each.size(level="all") for each in sets[:6]] == [100] * 6
    assert cluster.wait_until(lambda: len(records(cluster, "n2")) == 12, 120)
    cluster.advance(2)
    cluster.fault("power", down_s=1.0)
    cluster.settle()
    assert all(each.members() == set(range(1, 101)) for each in sets)
    for name in ("n1", "n2", "n3"):
        assert [PACKED_SET in record for record in records(cluster, name)] == [True] * 12
        assert PACKED_SET not in stored(cluster, name)
    assert any(len(message) > 3_000 for message in sent)
    assert not any(PACKED_SET in message for message in sent)


def test_a_log_with_the_page_changes_of_a_small_collection_opens_whole(monkeypatch):
    cluster = start("always", nodes=1, compact_above_bytes=1 << 30)
    ids = cluster.client().set_of("ids")
    with monkeypatch.context() as unpacked:
        unpacked.setattr(collection_record, "packs", False)
        ids.add(*range(90))
        ids.add(90)
        ids.add(91)
    assert not is_packed(*records(cluster, "n1"))
    for count in (92, 93):
        cluster.fault("power", down_s=1.0)
        cluster.settle()
        assert ids.members() == set(range(count))
        ids.add(count)
        assert is_packed(*records(cluster, "n1"))


def test_a_sliding_ttl_is_renewed():
    cluster = start("everysec")
    sessions = cluster.client().namespace("sessions")
    sessions.configure({"sliding": True})
    cluster.advance(2)
    session = sessions.hash("session")
    session.set("user", 1, ttl=6)
    for _ in range(8):
        cluster.advance(2)
        assert session.get("user", level="all") == 1
