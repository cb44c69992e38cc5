"""Least sent first, newest first, our own before all; bounded in number and in sends."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from dynacache.core.cluster.swim.rumors import RumorQueue, sends_limit


def queue(limit: int = 100) -> RumorQueue:
    return RumorQueue("self", limit)


def body(name: str, size: int = 30) -> bytes:
    return name.encode().ljust(size, b".")


@pytest.mark.parametrize(("members", "sends"), [(1, 8), (5, 8), (20, 8), (99, 8), (100, 12), (1_000, 16)])
def test_sends_grow_logarithmically_from_a_minimum(members: int, sends: int) -> None:
    assert sends_limit(members, 8, 4) == sends


def test_least_sent_first_then_newest() -> None:
    rumors = queue()
    for name in ("first", "second", "third"):
        rumors.add(name, body(name))
    assert rumors.take(60, 8, 64) == [body("third"), body("second")]
    assert rumors.take(60, 8, 64) == [body("first"), body("third")]
    assert rumors.take(60, 8, 64) == [body("first"), body("second")]


def test_our_own_rumor_is_always_sent_first() -> None:
    rumors = queue()
    rumors.add("self", body("self"), sent=5)
    rumors.add("other", body("other"))
    assert rumors.take(1_000, 8, 64)[0] == body("self")


def test_a_newer_claim_replaces_the_older_and_starts_again() -> None:
    rumors = queue()
    rumors.add("a", body("old"), sent=7)
    rumors.add("a", body("new"))
    assert [rumors.take(1_000, 8, 64) for _ in range(9)] == [[body("new")]] * 8 + [[]]
    assert "a" not in rumors


def test_the_most_sent_and_oldest_rumor_is_dropped_at_the_limit() -> None:
    rumors = queue(3)
    rumors.add("a", body("a"))
    rumors.add("b", body("b"), sent=2)
    rumors.add("c", body("c"), sent=2)
    rumors.add("d", body("d"))
    assert [name in rumors for name in "abcd"] == [True, False, True, True]
    assert rumors.dropped == 1
    assert len(rumors) == 3


@given(
    st.lists(st.tuples(st.sampled_from("abcdefgh"), st.integers(24, 200), st.integers(0, 9))),
    st.integers(0, 400),
    st.integers(1, 9),
    st.integers(0, 5),
)
def test_what_is_taken_fits_and_no_rumor_is_sent_too_often(
    added: list[tuple[str, int, int]], room: int, sends: int, count: int
) -> None:
    rumors = queue(5)
    for name, size, sent in added:
        rumors.add(name, body(name, size), sent=sent)
    assert len(rumors) <= 5
    sent_times: dict[bytes, int] = {}
    for _ in range(60):
        taken = rumors.take(room, sends, count)
        assert sum(map(len, taken)) <= room
        assert len(taken) <= count
        for encoded in taken:
            sent_times[encoded] = sent_times.get(encoded, 0) + 1
    assert all(times <= sends for times in sent_times.values())
