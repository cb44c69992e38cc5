from collections.abc import Callable
from typing import Any

import attrs
import pytest

from dynacache.types import Level
from sim.checkers.i05_collections import check
from sim.recording.evidence import Evidence
from sim.recording.history import OperationKind, Outcome, StoreCause
from tests.sim.story import KEY, PARTITION, Story

ALL = ("a", "b", "c")
LOST = ["misses b'u1', which operation 0 had written"]


def told(evidence: Evidence) -> list[str]:
    """What the judge says, without which operation it is about."""
    return [violation.text.split(") ", 1)[-1] for violation in check(evidence)]


def without(story: Story, call: str, *given: Any) -> None:
    """Let all nodes forget something as a broken merge would: no client asked for it."""
    story.perform("a", call, *given, others=("b", "c"))
    story.history.pop()


WRITES: list[tuple[str, list[Any], str, list[Any], str]] = [
    ("set.add", [[b"u1"]], "set.remove", [[b"u1"]], "set.members"),
    ("hash.set", [[b"u1", 1, b"1"]], "hash.remove", [[b"u1"]], "hash.get_all"),
    ("sorted_set.add", [[1.0, b"u1"]], "sorted_set.remove", [[b"u1"]], "sorted_set.range"),
    ("list.push_right", [[b"u1"]], "list.remove", [b"u1", 0], "list.range"),
    ("bitmap.set", [7, True], "bitmap.set", [7, False], "bitmap.positions"),
]


@pytest.mark.parametrize(("write", "given", "remove", "removed", "read"), WRITES)
def test_acknowledged_items_remain_unless_removed(
    write: str, given: list[Any], remove: str, removed: list[Any], read: str
) -> None:
    story = Story()
    story.perform("a", write, *given, others=("b",))
    assert told(story.look(read, "b")) == []
    story.perform("b", remove, *removed, others=("a", "c"))
    assert told(story.look(read)) == []
    del story.history[1:]
    assert len(told(story.look(read))) == 1, "nobody asked for the removal"


def test_what_a_register_stood_for_is_not_lost() -> None:
    story = Story()
    story.perform("a", "hyperloglog.add", [b"u1"], others=("b",))
    assert told(story.look("hyperloglog.blocks", "b")) == []
    story.perform("a", "hyperloglog.add", [b"u2"], others=("b",))
    evidence = story.look("hyperloglog.blocks", "b")
    short = attrs.evolve(evidence.final_reads[0], result=evidence.final_reads[0].result[:2])
    (text,) = told(attrs.evolve(evidence, history=(*evidence.history[:-1], short)))
    assert "misses" in text


def test_a_call_that_is_not_promised_to_last_may_be_lost() -> None:
    story = Story()
    story.perform("a", "set.add", [b"u1"], level=Level.ONE)
    story.perform("b", "set.add", [b"u2"], outcome=Outcome.UNKNOWN)
    story.restart("a")
    story.restart("b")
    assert told(story.look("set.members")) == []


def test_one_memory_may_be_lost_and_two_are_outside_the_fault_model() -> None:
    story = Story()
    story.perform("a", "set.add", [b"u1"], others=("b",))
    story.restart("a")
    assert "misses" in told(story.look("set.members"))[0], "the reading should have asked b"
    story.history.pop()
    story.restart("b")
    assert told(story.look("set.members")) == []


def test_a_write_that_only_its_coordinator_had_was_never_at_a_quorum() -> None:
    story = Story()
    story.perform("a", "set.add", [b"u1"])
    story.restart("a")
    assert told(story.look("set.members")) == LOST


def test_an_eviction_excuses_only_what_was_written_before_it():
    story = Story()
    story.perform("a", "set.add", [b"u1"], others=("b", "c"))
    for name in ALL:
        story.drop(name, StoreCause.EVICT)
    assert told(story.look("set.members")) == []
    story.perform("a", "set.add", [b"u2"], others=("b", "c"))
    without(story, "set.remove", [b"u2"])
    assert told(story.look("set.members")) == ["misses b'u2', which operation 2 had written"]


@pytest.mark.parametrize(("ttl_s", "expected"), [(1.0, []), (60.0, LOST)])
def test_an_expiry_needs_a_ttl_that_has_run_out(ttl_s, expected):
    story = Story()
    story.perform("a", "set.add", [b"u1"], others=("b", "c"))
    story.call(OperationKind.TOUCH, ttl_s=ttl_s)
    story.now_s += 5
    story.drop("a", StoreCause.EXPIRE)
    assert told(story.look("set.members")) == expected


@pytest.mark.parametrize("tag", [b"first", b"second", b"other"])
def test_an_invalidation_excuses_only_the_tag_of_the_last_write(tag):
    story = Story()
    for each in (b"first", b"second"):
        story.perform("a", "hash.set", [b"u1", 1, each], others=("b", "c"), tags=(each,), level=Level.ALL)
    story.call(OperationKind.INVALIDATE_TAG, b"", tag=tag)
    story.drop("a", StoreCause.INVALIDATE)
    assert len(told(story.look("hash.get_all"))) == (tag != b"second")


def test_a_deleted_collection_has_nothing_left_but_what_came_after() -> None:
    story = Story()
    story.perform("a", "set.add", [b"u1"], others=("b", "c"))
    story.delete("a", "b", "c")
    assert told(story.look("set.members")) == []
    story.history.pop()
    story.now_s += 5
    story.perform("a", "set.add", [b"u2"], others=("b", "c"))
    without(story, "set.remove", [b"u2"])
    assert told(story.look("set.members")) == ["misses b'u2', which operation 2 had written"]


def test_what_nobody_wrote_is_found_in_every_reading() -> None:
    story = Story()
    story.perform("a", "hash.set", [b"u1", 1, b"1"])
    story.perform("a", "hash.get_all")
    assert told(story.look("hash.get_all")) == []
    story.history[1] = attrs.evolve(story.history[1], result=[b"u1", 1, b"2"])
    assert told(story.evidence())[0] == "shows b'u1' with (1, b'2'), which nobody wrote"
    story.history[1] = attrs.evolve(story.history[1], result=[b"u1", 1, b"1"] * 2)
    assert told(story.evidence()) == ["shows an item twice"]


def test_an_item_that_was_found_and_taken_away_does_not_come_back() -> None:
    story = Story()
    story.perform("a", "set.add", [b"u1", b"u2"], others=("b", "c"))
    old = story.held["c", KEY]
    story.perform("a", "set.remove", [b"u1"], others=("b", "c"))
    assert told(story.look("set.members")) == []
    for name in ALL:
        story.put(name, old, cause=StoreCause.MERGE)
    assert told(story.look("set.members")) == ["shows b'u1', which operation 1 had removed"]


def test_an_item_may_come_back_if_its_removal_was_lost_or_found_nothing() -> None:
    story = Story()
    story.perform("a", "set.add", [b"u1", b"u2"], others=("b", "c"))
    story.perform("a", "set.remove", [b"u1"], others=("b",))
    for name in ("a", "b"):
        story.restart(name)
    assert told(story.look("set.members", "c")) == []
    story = Story()
    story.perform("a", "set.add", [b"u1"])
    story.perform("b", "set.remove", [b"u1"])
    assert told(story.look("set.members")) == []


def test_the_newer_of_two_values_wins() -> None:
    story = Story()
    story.perform("a", "hash.set", [b"c0", 1, b"1"], others=("b", "c"))
    old = story.held["a", KEY]
    story.now_s += 5
    story.perform("a", "hash.set", [b"c0", 1, b"2"], others=("b", "c"))
    assert told(story.look("hash.get_all")) == []
    for name in ALL:
        story.put(name, old, cause=StoreCause.MERGE)
    assert told(story.look("hash.get_all")) == ["misses b'c0', which operation 1 had written"]


@pytest.mark.parametrize(
    ("call", "item", "by", "read"),
    [("hash.increment", b"n0", 5, "hash.get_all"), ("sorted_set.increment", b"n0", 1e6, "sorted_set.range")],
)
def test_increments_add_up(call: str, item: bytes, by: float, read: str) -> None:
    story = Story()
    story.perform("a", call, item, by)
    story.perform("b", call, item, by, others=("a",))
    story.perform("a", call, item, by, others=("b",), outcome=Outcome.UNKNOWN)
    assert told(story.look(read)) == []
    story.history.pop()
    story.history[2] = attrs.evolve(story.history[2], outcome=Outcome.FAILED)
    assert len(told(story.look(read))) == 1, "a refused one was added"
    story.history.pop()
    story.history[2] = attrs.evolve(story.history[2], outcome=Outcome.OK)
    story.perform("c", call, item, by)
    assert len(told(story.look(read))) == 1, "that of c is missing"
    story.restart("c")
    assert len(told(story.look(read))) == 1, "one memory may be lost"


def test_a_number_may_lack_what_was_evicted() -> None:
    story = Story()
    story.perform("a", "hash.increment", b"n0", 5, others=("b", "c"))
    for name in ALL:
        story.drop(name, StoreCause.EVICT)
    story.perform("a", "hash.increment", b"n0", 1, others=("b", "c"))
    assert told(story.look("hash.get_all")) == []


def reverse(names: list[bytes]) -> list[bytes]:
    return names[::-1]


def swap_ends(names: list[bytes]) -> list[bytes]:
    return [names[-1], *names[1:-1], names[0]]


@pytest.mark.parametrize("change", [reverse, swap_ends])
def test_a_list_keeps_its_order(change: Callable[[list[bytes]], list[bytes]]) -> None:
    story = Story()
    story.perform("a", "list.push_right", [b"u1", b"u2"])
    story.perform("a", "list.push_left", [b"u3", b"u4"])
    story.perform("a", "list.insert", b"u1", b"u5", True)
    story.perform("a", "list.range")
    assert story.history[-1].result == [b"u4", b"u3", b"u5", b"u1", b"u2"]
    assert told(story.look("list.range")) == []
    story.history[3] = attrs.evolve(story.history[3], result=change(story.history[3].result))
    assert told(story.evidence())


def test_two_elements_keep_their_order_in_every_read() -> None:
    story = Story()
    for value in (b"u1", b"u2"):
        story.perform("a", "list.push_right", [value])
    for _ in range(2):
        story.perform("a", "list.range")
    assert told(story.evidence()) == []
    story.history[-1] = attrs.evolve(story.history[-1], result=[b"u2", b"u1"])
    assert told(story.evidence()) == ["shows b'u2' before b'u1'"]


def test_a_key_without_a_final_read_is_not_checked() -> None:
    story = Story()
    story.perform("a", "set.add", [b"u1"])
    story.restart("a")
    story.call(OperationKind.GET, result=None)
    assert told(story.evidence()) == []


def test_a_strict_reading_shows_what_was_written_at_a_strict_level_before_it() -> None:
    story = Story()
    story.perform("a", "set.add", [b"u1"], others=("b", "c"), level=Level.STRICT_QUORUM)
    story.perform("a", "set.add", [b"u2"], others=("b",), level=Level.STRICT_QUORUM)
    story.perform("c", "set.members", level=Level.QUORUM)
    story.perform("b", "set.members", level=Level.STRICT_QUORUM)
    assert told(story.look("set.members")) == []
    story.perform("c", "set.members", level=Level.STRICT_QUORUM)
    assert told(story.look("set.members")) == ["misses b'u2', which operation 1 had written"]


@pytest.mark.parametrize("removed", [False, True])
def test_on_a_healthy_cluster_a_read_at_one_sees_every_earlier_call(removed):
    story = Story()
    story.perform("a", "set.add", [b"u1"], others=("b", "c") if removed else ("b",))
    if removed:
        story.perform("a", "set.remove", [b"u1"], others=("b",))
    story.perform("c", "set.members", level=Level.ONE)
    assert len(told(story.evidence())) == 1
    assert told(story.evidence(faults=PARTITION)) == []
