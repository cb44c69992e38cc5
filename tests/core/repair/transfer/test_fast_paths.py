"""Pages leave the same store, hints and counts with the fast paths of ``Refill`` as without them."""

from random import Random

import attrs
import pytest

from dynacache.common import fast_paths
from dynacache.common.namespaces.names import qualify
from dynacache.common.placement.partitions import partition_of_key
from dynacache.common.versioning.actors import ActorIssuer
from dynacache.common.versioning.layout import RECORD_FLAGS_AT
from dynacache.common.wire.marker_names import FLUSH
from dynacache.config import Config
from dynacache.core.repair.transfer.messages import Outcome, Part
from dynacache.core.repair.transfer.source import PartialTransfer
from dynacache.core.storage.eviction.groups import GroupSettings
from dynacache.core.storage.merkle.contributions import DELETED
from dynacache.core.storage.purges import Purge
from dynacache.core.storage.refill import Refill
from dynacache.core.storage.snapshot import pack_ghosts
from dynacache.core.versioning.records import packed
from tests.core.storage.builders import key_with_hash, tombstone, value
from tests.fake_cluster import FakeCluster

PARTITION = 0
SHIFT = 22
PLAIN_KEYS = [key_with_hash(number << 8 | 1, number * 13_001) for number in range(300)]
NAMED_KEYS = [
    key
    for number in range(15_000)
    for name in ("small", "kept")
    if partition_of_key(key := qualify(name, b"%d" % number), SHIFT) == PARTITION
]
KEYS = PLAIN_KEYS + NAMED_KEYS
SETUPS = ["room", "full", "groups", "hints", "invalidated", "purging"]


def some_record(draws, now_ms):
    at_ms = now_ms - draws.choice([100, 20_000, 40_000, 60_000]) - draws.randrange(100)
    issuer = ActorIssuer(draws.randrange(1, 1 << 30))
    kind = draws.choice(["value"] * 5 + ["ttl", "fill", "tombstone", "siblings"])
    if kind == "tombstone":
        return packed.wire(tombstone(now_ms=at_ms, issuer=issuer))
    record = packed.wire(value(draws.randrange(900), now_ms=at_ms, ttl_ms=30_000 * (kind == "ttl"), issuer=issuer))
    if kind == "fill":
        flags = bytes([record[RECORD_FLAGS_AT] | packed.FILL])
        return record[:RECORD_FLAGS_AT] + flags + record[RECORD_FLAGS_AT + 1 :]
    return packed.wire(packed.union(record, some_record(draws, now_ms))) if kind == "siblings" else record


def some_ghost(draws, engine, key, now_ms):
    time = now_ms - draws.choice([100, 20_000, 40_000, 60_000]) << 16
    second = draws.choice([0, 0, now_ms // 1000, now_ms // 1000 + 60])
    return engine.store.fingerprint(key), time, draws.getrandbits(60) << 3 | 8 | draws.choice([0, DELETED]), second


def prepared(setup, draws):
    """Return a node that holds, remembers and has forgotten some of the keys."""
    config = Config()
    config = attrs.evolve(config, storage=attrs.evolve(config.storage, limit_bytes=256 << 20))
    node = FakeCluster(2, config=config, copies=2).nodes["n1"]
    engine, now_ms = node.engine, node.turn.now_ms
    engine.store.now_ms = now_ms
    if setup == "groups":
        groups = [("small", "lru", 0.00001), ("kept", "noeviction", 1.0)]
        engine.store.set_groups([GroupSettings(qualify(name, b"k")[:-1], *rest) for name, *rest in groups])
    for number, key in enumerate(draws.sample(PLAIN_KEYS, 90)):
        if number % 3 == 0:
            engine.absence.witness(PARTITION, some_ghost(draws, engine, key, now_ms))
        elif number % 3 == 1:
            engine.merge(PARTITION, key, some_record(draws, now_ms), now_ms)
        else:
            engine.ghosts.watermarks.forget(PARTITION, [(engine.store.fingerprint(key), now_ms - 50 << 16)], now_ms)
    engine.absence.inherit_watermark(PARTITION, now_ms - 50_000 << 16)
    if setup == "full":
        limit_bytes = engine.budget.used_bytes + 20_000
        engine.store.set_limit(limit_bytes + engine.evictor.reserve_at(limit_bytes))
    if setup == "hints":
        old = packed.wire(value(now_ms=now_ms - 90_000, issuer=ActorIssuer(5)))
        for key in PLAIN_KEYS[::3]:
            assert node.local.hints.add("n2", PARTITION, key, old, now_ms, counted=False)
    if setup == "invalidated":
        engine.invalidation.markers.raise_to(FLUSH, b"", b"", now_ms - 30_000 << 16)
        engine.invalidation.schedule_sweep()
    if setup == "purging":
        engine.purges.start(
            PARTITION, Purge(lambda key, record: True, lambda shard, key, _: engine.absence.evict(shard, key))
        )
    return node


def after_two_sources(setup, seed):
    draws = Random(seed)
    node = prepared(setup, draws)
    engine, merger, now_ms = node.engine, node.transfer.merger, node.turn.now_ms
    for is_first in (True, False):
        keys = draws.sample(KEYS, 180)
        ghosts = sorted(some_ghost(draws, engine, key, now_ms) for key in keys[:60])
        records = [field for key in keys[60:] for field in (key, some_record(draws, now_ms))]
        uses = bytes(draws.choices([0, 0, 1, 3], k=120))
        part = Part(PARTITION, Outcome.LAST, 0, records, pack_ghosts(ghosts), uses=uses)
        list(merger.refill.take_ghosts(PARTITION, ghosts, is_first))
        assert merger.merge(part, PartialTransfer(0, True, 0), is_first=is_first)
    assert engine.replica.check_trees(PARTITION)
    assert engine.budget.used_bytes == engine.store.recount().total_bytes
    return {
        "records": engine.store.items(PARTITION),
        "ghosts": sorted(engine.ghosts.between(PARTITION)),
        "watermark": engine.absence.watermark(PARTITION),
        "uses": merger.refill.uses_of(KEYS),
        "hints": [hint.record for key in KEYS for _, hint in node.local.hints.of_key(key)],
        "statistics": engine.statistics(),
        "no_room": merger.no_room,
        "counts": (merger.refused, merger.left_out, merger.taken_whole),
    }


@pytest.mark.parametrize("seed", range(3))
@pytest.mark.parametrize("setup", SETUPS)
def test_the_fast_paths_change_no_outcome(setup, seed, monkeypatch):
    fast = after_two_sources(setup, seed)
    monkeypatch.setattr(fast_paths, "enabled", False)
    assert after_two_sources(setup, seed) == fast
    assert bool(fast["hints"]) == (setup == "hints")
    assert fast["no_room"] or setup != "full"


@pytest.mark.parametrize("setup", ["groups", "hints", "invalidated"])
def test_the_fast_path_stays_on_beside(setup):
    node = prepared(setup, Random(0))
    refill, now_ms = Refill(node.engine), node.turn.now_ms
    records = [key_with_hash(1 << 20 | 1, 7), packed.wire(value(now_ms=now_ms))]
    with refill.page():
        assert refill.merge_unknown(PARTITION, records, bytes(1), 0, False, now_ms, node.local.receive_repair) == 1
    assert node.engine.peek(PARTITION, records[0]) == records[1]


def test_only_old_entries_that_a_source_neither_listed_nor_skipped_are_evicted():
    node = prepared("room", Random(0))
    engine, store = node.engine, node.engine.store
    watermark = node.turn.now_ms - 30_000 << 16

    def times():
        records = {store.fingerprint(key): packed.time_of(record) for key, record in store.items(PARTITION)}
        return records | {number: time for number, time, _, _ in engine.ghosts.between(PARTITION)}

    before = times()
    listed, skipped = list(before)[::3], set(list(before)[1::3])
    begun = PartialTransfer(0, True, 0)
    begun.listed.update(listed)
    part = Part(PARTITION, Outcome.LAST, watermark=watermark, skipped=skipped)
    list(node.transfer.merger.take_watermark(part, begun))
    kept = {number for number, time in before.items() if time >= watermark} | {*listed, *skipped}
    assert times().keys() == kept != before.keys()
    assert engine.ghosts.watermarks.of(PARTITION) == watermark
    assert engine.replica.check_trees(PARTITION)
