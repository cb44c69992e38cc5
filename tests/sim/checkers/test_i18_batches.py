"""I18 on made-up evidence."""

from typing import Any

import attrs

from dynacache.common.versioning.layout import decode
from sim.checkers.i18_batches import check
from sim.recording.evidence import BatchTaken, Evidence
from sim.recording.history import OperationKind, Outcome, StoreCause
from tests.sim.story import Story

KEYS = (b"k0", b"k1")


@attrs.define
class Batches(Story):
    """A story in which time stands still within a step."""

    taken: list[BatchTaken] = attrs.field(factory=list)

    def minted(self, node: str, value: bytes, keys: tuple[bytes, ...] = KEYS, later_s: float = 0.0) -> None:
        """Let a node mint the batch of a value, or a part of it; every key later than the one before."""
        at_s = self.now_s
        for place, key in enumerate(keys):
            self.mint(node, value + key, key)
            self.events[-1] = attrs.evolve(self.events[-1], at_s=at_s + place * later_s)

    def asked(self, value: bytes, outcome: Outcome = Outcome.OK) -> None:
        """Let a client have asked for the batch of a value."""
        for key in KEYS:
            self.call(OperationKind.SET, key, outcome=outcome, begun=0, value=value + key)
            metadata = {"batch": int(value)}
            self.history[-1] = attrs.evolve(self.history[-1], metadata=metadata)

    def brought(self, source: str, target: str, keys: tuple[bytes, ...] = KEYS, taken: bool = True) -> None:
        """Let a node be sent some keys of a batch, and merge them or refuse all."""
        begin = self.step()
        records = {key: self.held[source, key] for key in keys}
        for key in keys if taken else ():
            self.merge(source, target, key)
        names = tuple((key, dot) for key, record in records.items() for dot in decode(record).dots)
        self.taken.append(BatchTaken(begin, self.step(), target, "", names))

    def told(self, **more: Any) -> Evidence:
        """Return the evidence."""
        return self.evidence(batches=tuple(self.taken), **more)


def texts(story: Batches) -> list[str]:
    return [violation.text for violation in check(story.told())]


def test_a_batch_that_is_complete_everywhere_holds() -> None:
    story = Batches()
    story.minted("a", b"1")
    story.brought("a", "b")
    story.brought("a", "c", taken=False)
    story.merge("a", "c", KEYS[0])  # repair, which brings single keys
    story.asked(b"1")
    assert texts(story) == []
    story.minted("a", b"2")
    story.drop("b", StoreCause.EVICT, KEYS[1])
    story.asked(b"2", Outcome.UNKNOWN)
    assert texts(story) == []


def test_a_later_batch_may_carry_an_older_version_of_its_key() -> None:
    story = Batches()
    story.minted("a", b"1")
    story.minted("b", b"2", KEYS[:1])
    story.merge("a", "b", KEYS[0])
    story.brought("b", "c", KEYS[:1])
    story.asked(b"1")
    assert texts(story) == []


def test_a_part_that_is_missing_at_a_replica_is_seen() -> None:
    story = Batches()
    story.minted("a", b"1")
    story.brought("a", "b", KEYS[:1])
    story.asked(b"1")
    assert texts(story) == ["b took batch 1 without this key"]


def test_what_has_been_superseded_or_evicted_there_is_not_missing() -> None:
    story = Batches()
    story.minted("a", b"1")
    first = {key: story.held["a", key] for key in KEYS}
    story.mint("a", b"later", KEYS[1])
    story.merge("a", "b", KEYS[1])
    story.held["a", KEYS[1]] = first[KEYS[1]]
    story.brought("a", "b")
    story.asked(b"1")
    assert texts(story) == []


def test_what_a_coordinator_stores_in_part_is_seen() -> None:
    for outcome in (Outcome.OK, Outcome.UNKNOWN):
        story = Batches()
        story.minted("a", b"1", KEYS[:1])
        story.asked(b"1", outcome)
        assert texts(story) == ["batch 1 was stored without this key"]
    story = Batches()
    story.minted("a", b"1", later_s=0.5)
    story.asked(b"1")
    assert texts(story) == ["batch 1 was not minted in one moment"]


def test_a_batch_that_was_refused_leaves_nothing() -> None:
    story = Batches()
    story.asked(b"1", Outcome.FAILED)
    assert texts(story) == []
    story.minted("a", b"2", KEYS[:1])
    story.asked(b"2", Outcome.FAILED)
    assert texts(story) == ["batch 2 was refused, and a stored a part of it"]


def test_a_batch_with_an_unknown_outcome_may_be_absent() -> None:
    story = Batches()
    story.asked(b"1", Outcome.UNKNOWN)
    assert texts(story) == []
    story.asked(b"2")
    assert texts(story) == ["batch 2 was stored without this key"]
