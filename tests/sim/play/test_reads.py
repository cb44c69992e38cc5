"""Which gets are stale, and which misses have no explanation."""

import pytest

from sim.play.load import Call, Kind
from sim.play.reads import judged
from tests.sim.play.scenarios import MIX, read

LOAD = read(f"[load]\nttl = 10\n{MIX}").load


def write(kind, begin_s=2, end_s=3, **outcome):
    key = "t1" if kind == "invalidate_tag" else "k1"
    return Call("b", key, Kind(kind), begin_s, end_s, 2 if kind == "set" else None, **outcome)


@pytest.mark.parametrize(
    ("second", "value", "expected"),
    [
        pytest.param(write("set"), 1, "stale", id="older"),
        pytest.param(write("set"), 2, "", id="newest"),
        pytest.param(write("set", 0.5), 1, "", id="overlapping writes"),
        pytest.param(write("set", 2, 4.5), 1, "", id="write under way"),
        pytest.param(write("set", error="TimedOut"), 1, "", id="failed write"),
        pytest.param(write("delete"), 1, "stale deleted", id="deleted value"),
        pytest.param(write("invalidate_tag"), 1, "stale invalidated", id="invalidated value"),
        pytest.param(Call("b", "t2", Kind.INVALIDATE_TAG, 2, 3), 1, "", id="another tag"),
        pytest.param(write("set"), None, "misses", id="miss"),
        pytest.param(write("delete"), None, "", id="miss after a delete"),
        pytest.param(write("invalidate_tag", 4.5, 6), None, "", id="miss during an invalidation"),
        pytest.param(write("delete", -2, -1), None, "misses", id="delete before the set"),
        pytest.param(write("delete", error="Overloaded", is_refused=True), None, "misses", id="refused delete"),
        pytest.param(write("delete", -2, -1, error="TimedOut"), None, "misses excused", id="late delete"),
        pytest.param(write("set", -6, 0.5), None, "", id="expired value that may have won"),
        pytest.param(write("set", -7, -6), None, "misses", id="expired value that was overwritten"),
    ],
)
def test_what_is_wrong_with_a_read(second, value, expected):
    reads = judged([Call("a", "k1", Kind.SET, 0, 1, 1), second, Call("a", "k1", Kind.GET, 4, 5, value)], LOAD)
    names = ("stale", "deleted", "invalidated", "misses", "excused")
    assert [name for name in names if getattr(reads, name)] == expected.split()


@pytest.mark.parametrize(
    ("between", "at_s", "expected"),
    [
        pytest.param([write("touch", 5, 6)], 12, "misses expired", id="renewed"),
        pytest.param([write("touch", 5, 6)], 8, "misses", id="gone before any TTL ended"),
        pytest.param([write("touch", 5, 6)], 15, "", id="the renewal ended too"),
        pytest.param([write("touch", 5, 6), write("touch", 9, 10)], 16, "misses expired", id="renewed twice"),
        pytest.param([write("touch", 5, 6, is_declined=True)], 12, "", id="nothing to renew"),
        pytest.param([write("touch", 5, 6, error="TimedOut")], 12, "", id="not acknowledged"),
        pytest.param([write("touch", 5, 13)], 12, "", id="renewal under way"),
        pytest.param([write("delete"), write("touch", 5, 6)], 12, "", id="renewal of a deleted value"),
    ],
)
def test_whether_a_key_expired_despite_a_renewal(between, at_s, expected):
    touch = write("touch", at_s, at_s, is_declined=True)
    get = Call("a", "k1", Kind.GET, at_s, at_s)
    reads = judged([Call("a", "k1", Kind.SET, 0, 1, 1), *between, get, touch], LOAD)
    assert reads.misses == ({get} if "misses" in expected else set())
    assert reads.expired == ({get, touch} if "expired" in expected else set())
