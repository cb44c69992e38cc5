"""Clock trust: by the fastest answers, by majority, and afresh after every jump."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from dynacache.core.node.health.clock_watch import PEERS_PER_ROUND, ClockWatch, Trust
from dynacache.types import Instant

WALL_MS = 1_700_000_000_000
PEERS = ("a", "b")


def _at(now_s: float, offset_ms: float = 0) -> Instant:
    return Instant(now_s, int(WALL_MS + now_s * 1000 + offset_ms))


def _watch() -> ClockWatch:
    return ClockWatch.starting(500, _at(0.0))


def _round(
    watch: ClockWatch, now_s: float, ahead_ms: dict[str, float], trip_s: float = 0.01, own_ms: float = 0
) -> Trust:
    """Let each peer answer with a clock this far ahead of the true time, and return the verdict."""
    watch.detect_jump(_at(now_s, own_ms))
    peers = tuple(ahead_ms)
    for node_id, sequence in watch.due_requests(_at(now_s, own_ms), peers):
        shown_ms = int(WALL_MS + (now_s + trip_s / 2) * 1000 + ahead_ms[node_id])
        watch.answered(node_id, sequence, shown_ms, _at(now_s + trip_s, own_ms))
    return watch.assess(_at(now_s + trip_s, own_ms), peers)


def test_a_clock_that_agrees_is_safe() -> None:
    watch = _watch()
    assert [_round(watch, second, {"a": 100.0, "b": -300.0}) for second in range(1, 9)] == [Trust.SAFE] * 8
    assert sorted(round(ahead) for ahead, _ in watch.differences_ms(_at(9.0), PEERS).values()) == [-300, 100]


def test_one_wrong_peer_of_two_does_not_make_this_clock_unsafe() -> None:
    watch = _watch()
    assert _round(watch, 1, {"a": 0.0, "b": 60_000.0}) is Trust.SAFE
    assert watch.skewed(watch.differences_ms(_at(1.0), PEERS)) == ["b"]


def test_a_clock_that_differs_from_the_majority_is_unsafe_until_it_agrees() -> None:
    watch = _watch()
    assert _round(watch, 1, {"a": -2_000.0, "b": -2_001.0, "c": 0.0}) is Trust.UNSAFE
    assert _round(watch, 2, {"a": -2_000.0, "b": -2_001.0, "c": 0.0}) is Trust.UNSAFE
    assert watch.agreed_ms(_at(2.0), ("a", "b", "c")) == _at(2.0).wall_ms - 2_000
    assert _round(watch, 3, {"a": 0.0, "b": 1.0, "c": 0.0}) is Trust.SAFE


def test_two_clocks_that_disagree_are_both_unsafe() -> None:
    assert _round(_watch(), 1, {"a": 501.0 + 6}) is Trust.UNSAFE
    assert _round(_watch(), 1, {"a": 501.0}) is Trust.SAFE, "within the error of a round trip of 10 ms"


def test_a_slow_answer_proves_nothing() -> None:
    watch = _watch()
    assert _round(watch, 1, {"a": 900.0, "b": 900.0}, trip_s=1.0) is Trust.SAFE
    assert _round(watch, 5, {"a": 900.0, "b": 900.0}, trip_s=2.5) is Trust.SAFE, "a late answer is ignored"
    assert _round(watch, 9, {"a": 900.0, "b": 900.0}, trip_s=0.1) is Trust.UNSAFE


def test_a_local_jump_is_noticed_at_once_and_discards_old_samples() -> None:
    watch = _watch()
    _round(watch, 1, {"a": 0.0, "b": 0.0})
    assert watch.detect_jump(_at(1.5, 3_600_000))
    assert watch.trust is Trust.UNSURE
    assert watch.assess(_at(1.5, 3_600_000), PEERS) is Trust.UNSURE
    assert _round(watch, 1.5, {"a": 0.0, "b": 0.0}, own_ms=3_600_000) is Trust.UNSAFE
    assert _round(watch, 2.6, {"a": 0.0, "b": 0.0}, own_ms=0) is Trust.SAFE


def test_machines_that_jump_together_stay_safe() -> None:
    watch = _watch()
    _round(watch, 1, {"a": 0.0, "b": 0.0})
    assert watch.detect_jump(_at(1.5, 3_600_000))
    assert _round(watch, 1.5, {"a": 3_600_000.0, "b": 3_600_000.0}, own_ms=3_600_000) is Trust.SAFE


def test_without_answers_a_jump_is_accepted_after_a_second() -> None:
    watch = _watch()
    watch.detect_jump(_at(1.0, 60_000))
    assert watch.assess(_at(1.9, 60_000), PEERS) is Trust.UNSURE
    assert watch.assess(_at(2.0, 60_000), PEERS) is Trust.SAFE
    watch.detect_jump(_at(3.0, 0))
    assert watch.assess(_at(3.0, 0), ()) is Trust.SAFE, "there is no peer to ask"


def test_a_jump_is_rejected_if_the_few_who_answer_all_contradict_it() -> None:
    watch = _watch()
    peers = ("a", "b", "c", "d")
    _round(watch, 1, dict.fromkeys(peers, 0.0))
    jumped_ms = 60_000
    assert watch.detect_jump(_at(1.5, jumped_ms))
    asked = dict(watch.due_requests(_at(1.5, jumped_ms), peers))
    watch.answered("a", asked["a"], _at(1.505).wall_ms, _at(1.51, jumped_ms))
    assert watch.assess(_at(2.4, jumped_ms), peers) is Trust.UNSURE, "the others may still answer"
    assert watch.assess(_at(2.5, jumped_ms), peers) is Trust.UNSAFE
    assert watch.assess(_at(9.0, jumped_ms), peers) is Trust.UNSAFE
    assert _round(watch, 9.5, dict.fromkeys(peers, 0.0)) is Trust.SAFE


@pytest.mark.parametrize("jump_ms", [60_000, -60_000])
def test_an_unconfirmed_jump_is_checked_against_the_first_answers(jump_ms: int) -> None:
    for second_ms, trust in ((0, Trust.UNSAFE), (jump_ms, Trust.SAFE), (None, Trust.UNSAFE)):
        watch = _watch()
        watch.detect_jump(_at(1.0, jump_ms))
        assert watch.assess(_at(2.0, jump_ms), PEERS) is Trust.SAFE
        asked = dict(watch.due_requests(_at(3.0, jump_ms), PEERS))
        watch.answered("a", asked["a"], _at(3.005).wall_ms, _at(3.01, jump_ms))
        assert watch.assess(_at(3.01, jump_ms), PEERS) is Trust.UNSURE, "the other may still answer"
        if second_ms is not None:
            watch.answered("b", asked["b"], _at(3.005, second_ms).wall_ms, _at(3.01, jump_ms))
        assert watch.assess(_at(4.01, jump_ms), PEERS) is trust


def test_a_jump_is_accepted_if_half_of_the_answers_share_it() -> None:
    watch = _watch()
    peers = ("a", "b", "c", "d")
    watch.detect_jump(_at(1.5, 60_000))
    asked = dict(watch.due_requests(_at(1.5, 60_000), peers))
    watch.answered("a", asked["a"], _at(1.505).wall_ms, _at(1.51, 60_000))
    watch.answered("b", asked["b"], _at(1.505, 60_000).wall_ms, _at(1.51, 60_000))
    assert watch.assess(_at(2.5, 60_000), peers) is Trust.SAFE


def test_a_wrong_clock_without_peers_stays_wrong() -> None:
    watch = _watch()
    _round(watch, 1, {"a": 5_000.0, "b": 5_000.0})
    assert watch.assess(_at(100.0), ()) is Trust.UNSAFE


def test_a_peer_whose_clock_was_moved_is_seen_by_its_next_answer() -> None:
    watch = _watch()
    _round(watch, 1, {"a": 0.0}, trip_s=0.001)
    assert _round(watch, 2, {"a": 5_000.0}, trip_s=0.1) is Trust.UNSAFE, "though an older answer was quicker"


def test_an_unsolicited_answer_is_ignored() -> None:
    watch = _watch()
    ((_, sequence),) = watch.due_requests(_at(1.0), ("a",))
    watch.answered("b", sequence, 0, _at(1.0))
    watch.answered("a", sequence, 0, _at(1.0))
    watch.answered("a", sequence + 5, 0, _at(1.0))
    assert watch.differences_ms(_at(1.0), PEERS) == {}, "a sequence number is valid only once"


def test_one_peer_is_asked_per_round_while_all_agree() -> None:
    watch = _watch()
    _round(watch, 1, {"a": 0.0, "b": 0.0, "c": 0.0})
    asked = [watch.due_requests(_at(second), ("a", "b", "c")) for second in (2.0, 3.0, 4.0)]
    assert [[node_id for node_id, _ in questions] for questions in asked] == [["a"], ["b"], ["c"]]
    assert len(watch.due_requests(_at(70.0), ("a", "b", "c"))) == 3, "what was known is too old"


@pytest.mark.slow
@given(st.integers(1, 40), st.integers(1, 60))
def test_a_large_cluster_is_polled_in_rotation(peers: int, rounds: int) -> None:
    watch = _watch()
    names = [f"n{number:02}" for number in range(peers)]
    asked: list[str] = []
    for second in range(rounds):
        chosen = [node_id for node_id, _ in watch.due_requests(_at(second + 1.0), names)]
        assert len(chosen) == len(set(chosen)) == min(peers, PEERS_PER_ROUND)
        assert watch.due_requests(_at(second + 1.5), names) == []
        asked += chosen
    counts = [asked.count(name) for name in names]
    assert max(counts) - min(counts) <= 1


def test_a_peer_that_contradicts_a_jump_counts_after_it_has_gone():
    watch, ahead_ms = _watch(), 5_000
    assert watch.detect_jump(_at(1.0, ahead_ms))
    (node_id, sequence), _ = watch.due_requests(_at(1.0, ahead_ms), PEERS)
    watch.answered(node_id, sequence, _at(1.0).wall_ms, _at(1.01, ahead_ms))
    assert watch.assess(_at(1.4, ahead_ms), ("b",)) is Trust.UNSURE
    assert watch.assess(_at(2.1, ahead_ms), ("b",)) is Trust.UNSAFE


@pytest.mark.parametrize("is_linked_at_first", [False, True])
@pytest.mark.parametrize("back_at_tick", [1, 10, 17])
def test_a_peer_that_misses_the_first_request_is_heard_before_a_jump_is_accepted(is_linked_at_first, back_at_tick):
    watch, ahead_ms = _watch(), 36_000
    watch.detect_jump(_at(1.0, ahead_ms))
    for tick in range(50):
        now_s = 1.0 + tick / 20
        is_back = tick >= back_at_tick
        linked = ("down", "back") if is_back or is_linked_at_first else ("down",)
        asked = dict(watch.due_requests(_at(now_s, ahead_ms), linked))
        assert watch.assess(_at(now_s, ahead_ms), linked) is not Trust.SAFE
        if is_back and "back" in asked:
            watch.answered("back", asked["back"], _at(now_s).wall_ms, _at(now_s + 0.001, ahead_ms))
    assert watch.trust is Trust.UNSAFE


def test_a_peer_that_connects_at_the_last_moment_gets_one_second_to_answer():
    watch, ahead_ms = _watch(), 36_000
    watch.detect_jump(_at(1.0, ahead_ms))
    verdicts = []
    for now_s, linked in ((1.0, ("a",)), (2.0, PEERS), (2.5, ("a",)), (2.9, PEERS), (3.0, PEERS)):
        watch.due_requests(_at(now_s, ahead_ms), linked)
        verdicts.append(watch.assess(_at(now_s, ahead_ms), linked))
    assert verdicts == [*[Trust.UNSURE] * 4, Trust.SAFE]


def test_the_most_accurate_sample_counts_only_until_it_is_too_old() -> None:
    watch = _watch()
    _round(watch, 1, {"a": 0.0}, trip_s=0.01)
    _round(watch, 30, {"a": 0.0}, trip_s=0.1)
    assert [round(watch.differences_ms(_at(now_s), PEERS)["a"].error_ms) for now_s in (31, 70)] == [5, 50]
    assert watch.differences_ms(_at(100), PEERS) == {}
