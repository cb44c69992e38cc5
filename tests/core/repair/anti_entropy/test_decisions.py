"""The initiator's decisions about differing entries."""

import attrs
import pytest

from dynacache.core.repair.anti_entropy.decisions import Decisions, Side
from dynacache.core.repair.anti_entropy.differences import Entry
from dynacache.core.repair.anti_entropy.session import Session
from dynacache.core.storage.merkle.listing import GHOST, RESIDENT, TOMBSTONE
from dynacache.core.versioning.collections.write import Edit
from tests.core.repair.anti_entropy.world import Owner, World, replace_method
from tests.core.versioning.builders import collect

PARTITION = 5


class _Case:
    """An owner with some keys of one partition, and decisions about them."""

    def __init__(self, count: int = 3, *, one_way: bool = False) -> None:
        world = World()
        self.owner: Owner = world.owners["a"]
        keys = (b"key%d" % index for index in range(100_000))
        self.keys = [key for key in keys if self.owner.partition(key) == PARTITION][:count]
        for key in self.keys:
            self.owner.make(key, b"value")
        world.now_s += 10
        context = self.owner.anti_entropy.context
        self.session = Session(context, context.peers["b"], self.owner.now_ms, one_way=one_way)
        self.decisions = Decisions(self.session, set())

    def fingerprint(self, key: bytes) -> int:
        """Return a key's fingerprint."""
        return self.owner.engine.store.fingerprint(key)

    def side(self, key: bytes, kind: int = RESIDENT, age_ms: int = 5_000, expire_s: int = 0) -> Side:
        """Return one side's entry."""
        entry = Entry(self.fingerprint(key), age_ms, self.owner.now_ms - age_ms, expire_s, kind)
        return {entry.fingerprint: (entry, key if entry.is_held else None)}


def test_missing_records_are_sent_and_requested() -> None:
    case = _Case()
    case.decisions.decide(PARTITION, 3, case.side(case.keys[0]), case.side(case.keys[1]))
    leaf = case.decisions.leaf(case.keys[0])
    assert list(case.decisions.records) == [(leaf, case.keys[0], case.owner.held(case.keys[0]))]
    assert list(case.decisions.wanted) == [case.keys[1]]
    assert case.decisions.orders() == []
    assert not case.decisions.later


def test_the_newer_record_is_sent_and_ours_breaks_a_tie() -> None:
    case = _Case()
    key = case.keys[0]
    case.decisions.decide(PARTITION, 3, case.side(key, age_ms=6_000), case.side(key, TOMBSTONE, age_ms=5_000))
    assert list(case.decisions.wanted) == [key]
    case.decisions.decide(PARTITION, 3, case.side(key, age_ms=5_000), case.side(key, age_ms=6_000))
    assert len(case.decisions.records) == 1


@pytest.mark.parametrize(("watermark_age_ms", "is_sent"), [(5_001, True), (5_000, False), (4_999, False)])
def test_only_a_value_above_the_peers_watermark_was_missed(watermark_age_ms, is_sent) -> None:
    case = _Case()
    watermark = case.owner.now_ms - watermark_age_ms << 16
    case.decisions.decide(PARTITION, 3, case.side(case.keys[0], age_ms=5_000), {}, watermark)
    assert len(case.decisions.records) == is_sent
    assert case.decisions.orders() == []


@pytest.mark.parametrize("has_room", [True, False])
def test_a_value_below_our_watermark_is_read_only_if_there_is_room_for_it(has_room) -> None:
    case = _Case()
    engine = case.owner.engine
    engine.absence.inherit_watermark(PARTITION, case.owner.hybrid)
    replace_method(engine.admission, "admits", lambda: has_room)
    verified: list[bytes] = []
    case.session.context.verify = lambda key: not verified.append(key)
    case.decisions.decide(PARTITION, 3, {}, case.side(case.keys[0]))
    assert len(verified) == has_room
    assert not case.decisions.wanted


def test_a_ghost_against_nothing_is_left_alone() -> None:
    case = _Case()
    ours, theirs = case.keys[:2]
    for key in (ours, theirs):
        case.owner.engine.store.remove(PARTITION, key)
    time = (case.owner.now_ms - 5_000) << 16
    case.owner.engine.replica.witness_many(PARTITION, [(case.fingerprint(ours), 8, time, 0, False)])
    before = case.owner.engine.replica.root(PARTITION)
    case.decisions.decide(PARTITION, 3, case.side(ours, GHOST), case.side(theirs, GHOST))
    assert case.owner.engine.replica.root(PARTITION) == before
    assert case.decisions.orders() == []


@pytest.mark.parametrize(("age_ms", "expire_in_s"), [(400, 0), (5_000, 1), (5_000, 2)])
def test_young_or_expiring_entries_are_postponed(age_ms: int, expire_in_s: int) -> None:
    case = _Case()
    case.session.context.settings = attrs.evolve(case.session.context.settings, young_ms=500)
    expire_s = case.owner.now_ms // 1000 + expire_in_s if expire_in_s else 0
    case.decisions.decide(PARTITION, 3, {}, case.side(case.keys[0], age_ms=age_ms, expire_s=expire_s))
    assert case.decisions.later == {case.decisions.leaf(case.keys[0])}
    assert not case.decisions.wanted


def test_a_handover_only_sends() -> None:
    case = _Case(one_way=True)
    mine, theirs, ghost = case.keys
    case.decisions.decide(PARTITION, 3, case.side(mine), {**case.side(theirs), **case.side(ghost, GHOST)})
    assert [key for _, key, _ in case.decisions.records] == [mine]
    assert not case.decisions.wanted
    assert case.decisions.orders() == []


@pytest.mark.parametrize("age_ms", [500, 6_000])
def test_a_handover_does_not_wait_for_writes_at_the_receiver(age_ms: int) -> None:
    case = _Case(one_way=True)
    both, theirs, _ = case.keys
    case.decisions.decide(
        PARTITION, 3, case.side(both, age_ms=9_000), case.side(both, age_ms=age_ms) | case.side(theirs, age_ms=age_ms)
    )
    assert not case.decisions.later, "a key that clients write all the time is always young at its owners"
    assert [key for _, key, _ in case.decisions.records] == [both], "ours may be concurrent: brought once, and done"
    assert not case.decisions.wanted


def test_a_handover_skips_evicted_values() -> None:
    case = _Case(one_way=True)
    key = case.keys[0]
    case.decisions.decide(PARTITION, 3, case.side(key, GHOST, age_ms=9_000), case.side(key, age_ms=6_000))
    assert not case.decisions.records
    assert not case.decisions.wanted
    assert not case.decisions.later


def test_a_handover_postpones_local_young_entries() -> None:
    case = _Case(one_way=True)
    case.decisions.decide(PARTITION, 3, case.side(case.keys[0], age_ms=500), {})
    assert case.decisions.later == {case.decisions.leaf(case.keys[0])}


def test_a_handover_ignores_returned_merges() -> None:
    case = _Case(one_way=True)
    merged = case.owner.world.owners["b"].make(case.keys[0], b"of b")
    before = case.owner.held(case.keys[0])
    case.decisions.take([case.keys[0], merged])
    assert case.owner.held(case.keys[0]) == before
    assert not case.decisions.later, "otherwise it would be sent forever"
    assert not case.decisions.records


@pytest.mark.parametrize(("stale_here", "stale_there"), [(False, False), (True, False), (True, True)])
def test_a_large_collection_is_left_to_a_read_unless_both_replicas_are_stale(
    stale_here: bool, stale_there: bool
) -> None:
    case = _Case()
    key, context = case.keys[0], case.session.context
    edits = [Edit(b"%d" % number, b"", ()) for number in range(3_000)]
    record, _ = collect(None, case.owner.issuer, case.owner.now_ms, edits)
    case.owner.engine.put(PARTITION, key, record)
    context.reconcile = lambda peer, keys, finished: finished([])
    if stale_here:
        context.engine.stale.add(PARTITION)
    if stale_there:
        case.session.view.stale.add(PARTITION)
    case.decisions.decide(PARTITION, 3, case.side(key, age_ms=5_000), case.side(key, age_ms=6_000))
    both = stale_here and stale_there
    assert case.decisions.large == ([] if both else [key])
    assert [sent for _, sent, _ in case.decisions.records] == ([key] if both else [])
    assert case.decisions.later == (set() if both else {case.decisions.leaf(key)})


def test_a_record_removed_since_the_listing_is_postponed() -> None:
    case = _Case()
    case.owner.engine.store.remove(PARTITION, case.keys[0])
    case.decisions.decide(PARTITION, 3, case.side(case.keys[0]), {})
    assert case.decisions.later
    assert not case.decisions.records


def test_a_merged_record_is_sent_back_once() -> None:
    case = _Case()
    other = case.owner.world.owners["b"]
    record = other.make(case.keys[0], b"of b")
    for expected in (1, 1):
        case.decisions.take([case.keys[0], record])
        assert len(case.decisions.records) == expected
    assert case.decisions.later


def test_a_refused_record_postpones_its_leaf() -> None:
    case = _Case()
    case.decisions.take([case.keys[0], b"malformed"])
    assert case.decisions.later
    assert case.session.result.refused == 1
    with pytest.raises(ValueError, match="keys and records in turn"):
        case.decisions.take([case.keys[0]])
