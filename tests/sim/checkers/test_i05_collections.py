from random import Random

import pytest

from dynacache.common.datatypes.operations import OPERATIONS
from dynacache.core.datatypes.collections import Terms, perform
from dynacache.core.datatypes.implementations import IMPLEMENTATIONS
from dynacache.core.datatypes.sorted_views import SortedViews
from dynacache.core.versioning.records import packed
from dynacache.types import Level
from sim.checkers.i05_collections import check
from sim.faults.schedule import Fault
from sim.recording.evidence import Evidence
from sim.recording.history import OperationKind, Outcome, StoreCause
from tests.sim.story import KEY, PARTITION, Story

ALL = ("a", "b", "c")


def told(evidence: Evidence) -> str:
    return " | ".join(violation.text for violation in check(evidence))


def give_life(story: Story, node: str, expire_ms: int) -> None:
    """Let a node write a collection again with another life."""
    add = next(each for each in OPERATIONS.values() if each.name == "set.add")
    story.ticks += 1
    performed = perform(
        story.held[node, KEY], KEY, add.type_code, IMPLEMENTATIONS[add.number], [[b"u1"]], issuer=story.issuers[node],
        time=(story.now_ms() << 16) + story.ticks, now_ms=story.now_ms(), terms=Terms(expire_ms), random=Random(1),
        sorted_views=SortedViews.standalone(),
    )  # fmt: skip
    story.put(node, performed.local)


def test_a_change_is_stored_where_the_rest_is_held() -> None:
    story = Story()
    story.perform("a", "set.add", [b"u1"], others=("b",))
    change = story.change("a", "set.add", [b"u1"])
    story.take("b", change)
    assert told(story.look("set.members")) == ""
    story.put("c", change, cause=StoreCause.MERGE)
    assert "c holds a delta without its collection" in told(story.look("set.members"))


def test_what_a_stale_replica_keeps_is_whole() -> None:
    """It hands over what is young, to one that has nothing yet."""
    story = Story()
    story.perform("a", "set.add", [b"u1"], others=("b",))
    story.now_s += 10.0
    young = story.now_ms() << 16
    story.perform("a", "set.add", [b"u2"], others=("b",))
    story.put("b", packed.since(story.held["b", KEY], young), cause=StoreCause.DISCARD)
    story.merge("b", "c")
    assert told(story.look("set.members")) == ""
    story.put("b", story.change("a", "set.add", [b"u2"]), cause=StoreCause.DISCARD)
    assert "b holds a delta without its collection" in told(story.look("set.members"))


def test_only_a_touch_changes_a_collections_ttl() -> None:
    story = Story()
    story.perform("a", "set.add", [b"u1"], others=("b", "c"))
    begun = story.step()
    give_life(story, "a", story.now_ms() + 60_000)
    touched = story.call(OperationKind.TOUCH, begun=begun, ttl_s=60.0)
    story.perform("a", "set.add", [b"u1"], others=("b", "c"))
    assert told(story.look("set.members")) == ""
    story.history.remove(touched)
    assert "without a touch" in told(story.look("set.members"))


def test_the_longest_concurrent_ttl_is_kept() -> None:
    story = Story()
    story.perform("a", "set.add", [b"u1"], others=("b", "c"))
    begun = story.step()
    short_ms, long_ms = story.now_ms() + 60_000, story.now_ms() + 90_000
    give_life(story, "a", short_ms)
    give_life(story, "b", long_ms)
    story.call(OperationKind.TOUCH, begun=begun, ttl_s=60.0)
    story.merge("a", "b")
    story.perform("b", "set.add", [b"u1"], others=("a", "c"))
    assert told(story.look("set.members")) == ""
    give_life(story, "b", short_ms)
    assert f"expires at {short_ms} instead of {long_ms}" in told(story.look("set.members"))


@pytest.mark.parametrize("level", [Level.ONE, Level.QUORUM])
def test_a_delete_removes_earlier_writes_on_every_node(level: Level) -> None:
    story = Story()
    story.perform("a", "set.add", [b"u1"], others=("b", "c"))
    story.perform("a", "set.add", [b"u2"], level=Level.ONE)
    story.now_s += 5.0
    story.delete("b", "c", level=level)
    story.merge(
        "b", "a"
    )  # this delete does not compete by time, as that of a node does, and leaves what it had not seen
    text = told(story.look("set.members"))
    assert ("shows b'u2', which operation 2 had removed" in text) == (level >= Level.QUORUM)


def test_what_is_written_about_the_time_of_a_delete_may_stay() -> None:
    story = Story()
    story.perform("a", "set.add", [b"u1"], others=("b", "c"))
    story.perform("a", "set.add", [b"u2"], level=Level.ONE)
    story.delete("b", "c")
    story.merge("b", "a")
    assert told(story.look("set.members")) == ""


@pytest.mark.parametrize("has_older_bits", [False, True])
def test_a_delete_that_a_partition_hid_may_clear_a_bit_that_was_set_beside_older_ones(has_older_bits) -> None:
    story = Story()
    if has_older_bits:
        story.perform("a", "bitmap.set", 1, True, others=("b",))
    story.now_s += 2.0
    story.delete("c")
    story.now_s += 2.0
    story.perform("a", "bitmap.set", 2, True, others=("b",))
    story.put("a", packed.strip_local(story.held["c", KEY]), cause=StoreCause.MERGE)
    final = story.call(OperationKind.CALL, level=Level.ALL, result=[], call="bitmap.positions", given=[])
    found = told(story.evidence(final_reads=(final,), faults=PARTITION))
    assert ("misses 2" in found) != has_older_bits


@pytest.mark.parametrize(("broken_s", "is_found"), [(0.0, True), (8.0, False)])
def test_a_bit_outlives_a_missed_delete_once_the_window_of_a_broken_link_has_passed(broken_s, is_found) -> None:
    story = Story()
    story.perform("a", "bitmap.set", 1, True, others=("b", "c"))
    story.now_s = 9.0
    story.delete("c", "b")
    story.now_s += 2.0
    story.perform("a", "bitmap.set", 2, True, others=("b",))
    final = story.call(OperationKind.CALL, level=Level.ALL, result=[], call="bitmap.positions", given=[])
    link = Fault(broken_s, "cut", {"sources": ["c"], "targets": ["a"], "duration_s": 60.0})
    assert ("misses 2" in told(story.evidence(final_reads=(final,), faults=(link,)))) == is_found


def test_refused_moves_excuse_no_changed_order() -> None:
    story = Story()
    story.perform("a", "list.push_right", [b"x", b"y"], others=("b", "c"))
    begun = story.step()
    for _ in range(2):
        story.call(
            OperationKind.CALL, outcome=Outcome.FAILED, begun=begun, call="list.pop_left", given=[1], moved=b"other"
        )
    story.call(OperationKind.CALL, result=[b"y", b"x"], call="list.range", given=[])
    assert [" before " in each.text for each in check(story.evidence())] == [True]
