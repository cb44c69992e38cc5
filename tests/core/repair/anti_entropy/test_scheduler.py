"""The session runner: one request at a time, within the rate limit, with one end callback."""

import pytest

from dynacache.common.wire.messages import DIFFERENCES, ENTRIES
from dynacache.common.wire.peers import Entries
from dynacache.core.repair.anti_entropy.scheduler import Ask, Delay, GaveUp, Runner, Steps
from tests.core.repair.anti_entropy.world import World


class _Story:
    """What a scripted session saw."""

    def __init__(self) -> None:
        self.seen: list[object] = []
        self.ends: list[bool] = []
        self.closed = 0

    def ended(self, finished: bool) -> None:
        self.ends.append(finished)

    def steps(self, *script: Ask | Delay | Exception) -> Steps[None]:
        try:
            for step in script:
                if isinstance(step, Exception):
                    raise step
                self.seen.append((yield step))
        finally:
            self.closed += 1


def _ask(multiplier: int = 1) -> Ask:
    return Ask.of(Entries, multiplier=multiplier, partitions=[])


def _world() -> tuple[World, Runner, list[object]]:
    world = World(("a", "b"))
    asked: list[object] = []
    world.ask = lambda owner, to, request, waiter, timeout_ms: asked.append((to, request, waiter))  # type: ignore[method-assign]
    return world, Runner(world.owners["a"].anti_entropy.context), asked


def test_requests_and_replies_alternate() -> None:
    _, runner, asked = _world()
    story = _Story()
    runner.start("b", story.steps(_ask(1), _ask(2)), story.ended)
    assert [each[1] for each in asked] == [(ENTRIES, 0, 0, runner.context.port.digest, 1, [])]  # type: ignore[index]
    assert runner.is_running("b")
    assert runner.next_due_s() == float("inf")
    asked[0][2].answered([DIFFERENCES, 1])  # type: ignore[index]
    assert len(asked) == 2
    asked[1][2].answered([DIFFERENCES, 2])  # type: ignore[index]
    assert story.seen == [[DIFFERENCES, 1], [DIFFERENCES, 2]]
    assert story.ends == [True]
    assert not runner.is_running("b")
    assert runner.context.counters.bytes_sent > 0
    assert runner.context.counters.bytes_received > 0


def test_a_pause_lasts_as_long_as_asked() -> None:
    world, runner, _ = _world()
    story = _Story()
    runner.start("b", story.steps(Delay(1.0)), story.ended)
    assert runner.next_due_s() == world.now_s + 1.0
    runner.tick()
    assert story.ends == []
    world.now_s += 1.0
    runner.tick()
    assert story.ends == [True]


def test_a_timeout_ends_the_session_and_a_late_reply_is_ignored() -> None:
    _, runner, asked = _world()
    story = _Story()
    runner.start("b", story.steps(_ask(), _ask()), story.ended)
    asked[0][2].failed()  # type: ignore[index]
    assert (story.ends, story.closed) == ([False], 1)
    asked[0][2].answered([DIFFERENCES])  # type: ignore[index]
    asked[0][2].failed()  # type: ignore[index]
    assert (story.ends, len(asked)) == ([False], 1)


def test_giving_up_is_quiet_but_a_malformed_reply_raises() -> None:
    _, runner, asked = _world()
    story = _Story()
    runner.start("b", story.steps(GaveUp()), story.ended)
    assert story.ends == [False]
    runner.start("b", story.steps(_ask(), ValueError("nonsense")), story.ended)
    with pytest.raises(ValueError, match="nonsense"):
        asked[0][2].answered([DIFFERENCES])  # type: ignore[index]
    assert story.ends == [False, False]
    assert not runner.running


def test_a_request_waits_for_the_rate_limit() -> None:
    world, runner, asked = _world()
    story = _Story()
    runner.context.pace.moved(3 * runner.context.pace.bytes_per_s, world.now_s)
    runner.start("b", story.steps(_ask()), story.ended)
    assert not asked
    assert runner.next_due_s() == pytest.approx(world.now_s + 2.0)
    world.now_s += 2.1
    runner.tick()
    assert len(asked) == 1


def test_all_sessions_stop_when_owners_change() -> None:
    _, runner, _ = _world()
    story = _Story()
    for name in "bc":
        runner.start(name, story.steps(_ask()), story.ended)
    runner.stop_all()
    assert story.ends == [False, False]
    assert story.closed == 2
