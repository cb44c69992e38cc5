"""Under one fault, reads are fresh and results unique, from the end of its window."""

from collections import Counter

import attrs
import pytest

from dynacache.core.datatypes import counter
from dynacache.types import Level
from sim.checkers import i21_history, i29_one_decider, i41_one_winner, shares
from sim.checkers.exemptions import counting, used
from sim.checkers.shares import Faults
from sim.faults.schedule import Fault
from sim.recording.history import OperationKind
from sim.workload.single_faults import CONTESTED
from tests.sim.story import Story

LINK = Fault(20.0, "cut", {"sources": ["a"], "targets": ["b"], "duration_s": 60.0})
PAUSE = Fault(21.0, "pause", {"node": "c", "duration_s": 1.0})
KEY = CONTESTED + b"k"


def stale_read(at_s, faults, level=Level.QUORUM, names=("a", "b", "c")):
    """Return the violations and the counters of a read at ``one`` that misses a write, a second after it."""
    story = Story(names=names)
    story.set("a", b"1:", *names[1:])
    story.now_s = at_s - 1.0
    story.set("b", b"2:", *names[2:], level=level)
    story.now_s = at_s
    story.read(b"1:", level=Level.ONE)
    counts = Counter()
    with counting(counts):
        return i21_history.check(story.evidence(faults=faults)), counts


def test_a_stale_read_behind_a_broken_link_is_found():
    found, counts = stale_read(26.1, (LINK,))
    assert ["returned the older value" in each.text for each in found] == [True]
    assert shares.shares(counts)["I21"] == {Faults.NONE: (0, 0), Faults.ONE: (1, 1), Faults.SEVERAL: (0, 0)}


@pytest.mark.parametrize(
    ("at_s", "faults", "names", "reason", "met"),
    [
        (24.9, (LINK,), "abc", "fault window", Faults.ONE),
        (26.0, (LINK, PAUSE), "abc", "several faults", Faults.SEVERAL),
        (60.0, (LINK, PAUSE), "abc", "several faults", Faults.SEVERAL),
        (26.0, (LINK,), "ab", "few replicas", Faults.ONE),
        (26.0, (Fault(20.0, "split", {"side": ["a"], "duration_s": 60.0}),), "abc", "other fault", Faults.ONE),
    ],
)
def test_an_excluded_read_counts_as_an_exemption(at_s, faults, names, reason, met):
    found, counts = stale_read(at_s, faults, names=tuple(names))
    assert (found, used(counts)) == ([], {f"exemption I21: {reason}": 1})
    assert shares.shares(counts)["I21"][met] == (0, 1)


def test_a_write_at_one_need_not_be_seen():
    assert stale_read(30.0, (LINK,), level=Level.ONE)[0] == []


def test_the_table_has_a_row_for_each_invariant_and_their_sum():
    counts = stale_read(26.0, (LINK,))[1] + stale_read(24.0, (LINK,))[1]
    assert [line.split() for line in shares.table(counts)[1:]] == [
        [*name.split(), "-", "50%", "of", "2", "-"] for name in ("I21 reads see earlier writes", "all")
    ]


def same_result(kind, at_s, second_node="a", overlap=False, checker=i29_one_decider):
    """Return the violations of two calls with one result, of which the first owner decided the first."""
    story = Story(now_s=at_s)
    together = story.step()
    for node in ("a", second_node):
        begun = together if overlap else story.step()
        if kind is OperationKind.INCREMENT:
            counted, *_ = counter.increment(
                None, story.issuers[node], 1, (story.now_ms() << 16) + begun, 0, story.now_ms()
            )
            story.put(node, counted, KEY)
        else:
            story.mint(node, b"%d:" % begun + node.encode(), KEY)
        story.call(kind, KEY, begun=begun, value=b"%d:" % begun + node.encode())
    return checker.check(story.evidence(faults=(LINK,)))


@pytest.mark.parametrize(("at_s", "is_found"), [(1.0, True), (22.0, False), (26.0, True)])
def test_a_repeated_sum_is_found_outside_the_window(at_s, is_found):
    assert bool(same_result(OperationKind.INCREMENT, at_s, "b", overlap=True)) == is_found


@pytest.mark.parametrize("at_s", [1.0, 20.5, 22.0, 26.0])
def test_two_winners_are_found_in_any_network_fault(at_s):
    assert len(same_result(OperationKind.SET_IF_ABSENT, at_s, "b", overlap=True, checker=i41_one_winner)) == 1


@pytest.mark.parametrize(("node", "is_found"), [("a", False), ("b", True)])
def test_a_node_that_takes_over_has_no_window(node, is_found):
    assert bool(same_result(OperationKind.INCREMENT, 22.0, node)) == is_found


def test_a_call_that_lost_the_race_is_no_winner():
    story = Story()
    for result in (True, False, False):
        story.call(OperationKind.SET_IF_ABSENT, KEY, result=result, value=b"1:")
    assert i41_one_winner.check(story.evidence()) == []
    story.history[-1] = attrs.evolve(story.history[-1], result=True)
    assert len(i41_one_winner.check(story.evidence())) == 1
