"""The two clocks are read at the same moment."""

from dynacache.common import entropy
from dynacache.types import Instant


def test_a_stall_between_the_two_clock_reads_is_no_jump(monkeypatch):
    now_s = 100.0
    stalls_s = [0.7, 0.0]

    def wall_ns():
        nonlocal now_s
        now_s += stalls_s.pop(0)
        return round((now_s + 5_000) * 1000) * 1_000_000

    monkeypatch.setattr(entropy, "monotonic_now", lambda: now_s)
    monkeypatch.setattr(entropy, "wall_ns_now", wall_ns)
    assert entropy.instant_now() == Instant(100.7, 5_100_700)
