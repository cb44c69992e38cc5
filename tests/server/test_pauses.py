"""Pause measurement, with a fake CPU clock."""

import attrs

from dynacache.server.pauses import LONG_S, RECENT_S, RESOLUTION_S, PauseWatch


@attrs.define
class Thread:
    """Simulates work and sleep, and calls `look` as the data loop does."""

    worked_s: float = 700.0
    now_s: float = 50.0
    watch: PauseWatch = attrs.field(init=False)

    def __attrs_post_init__(self) -> None:
        self.watch = PauseWatch(lambda: self.worked_s)

    def turn(self, work_s: float, wait_s: float = 0.0) -> None:
        if self.now_s >= self.watch.due_s:
            self.watch.look(self.now_s)
        self.worked_s += work_s
        self.now_s += work_s + wait_s

    def recent_ms(self) -> float:
        return round(self.watch.recent_s(self.now_s) * 1000, 3)


def test_the_longest_turn_is_the_pause() -> None:
    thread = Thread()
    for work_s in (0.002, 0.004, 0.003, 0.001):
        thread.turn(work_s, wait_s=0.1)
    assert thread.recent_ms() == 4.0


def test_time_before_the_first_turn_is_not_a_pause() -> None:
    thread = Thread(worked_s=9.0)
    thread.turn(0.001)
    assert thread.recent_ms() == 0.0


def test_short_turns_add_little_to_a_long_one() -> None:
    thread = Thread()
    for _ in range(1_000):
        thread.turn(RESOLUTION_S / 10)
    assert thread.recent_ms() <= RESOLUTION_S * 1100
    thread.turn(0.005)
    thread.turn(0.0)
    assert 5.0 <= thread.recent_ms() <= 5.0 + RESOLUTION_S * 1100


def test_an_old_pause_is_forgotten_and_counted() -> None:
    thread = Thread()
    thread.turn(0.0, wait_s=1.0)
    thread.turn(LONG_S * 2)
    thread.turn(LONG_S / 2, wait_s=RECENT_S)
    assert thread.recent_ms() == LONG_S * 2000
    thread.turn(0.001, wait_s=RECENT_S)
    assert thread.recent_ms() == LONG_S * 500
    thread.turn(0.0, wait_s=2 * RECENT_S)
    assert thread.recent_ms() == 0.0
    assert thread.watch.long == 1
