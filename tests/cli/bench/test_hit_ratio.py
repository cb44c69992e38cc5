"""The reference caches are exact, and the eviction policies lie between them."""

import random
from itertools import combinations

import pytest
from hypothesis import given
from hypothesis import strategies as st

from dynacache.cli.bench.hit_ratio import POLICIES, Request, exact_lru, measure_hit_ratio, optimum, play_engine
from dynacache.cli.bench.options import BenchOptions
from dynacache.errors import InvalidOption


def of(text: str) -> list[Request]:
    return [(letter.encode(), 1) for letter in text]


def test_exact_lru() -> None:
    assert exact_lru(of("abcabc"), 2) == 0
    assert exact_lru(of("abacab"), 2) == 2
    assert exact_lru([(b"a", 3), (b"b", 2), (b"a", 3), (b"b", 2), (b"c", 9)], 4) == 0
    assert exact_lru([(b"a", 3), (b"b", 2), (b"a", 3), (b"b", 2), (b"c", 9), (b"a", 3)], 5) == 3


def _best(keys: tuple[str, ...], capacity: int) -> int:
    """The most hits that any choice of what to hold can have, by trying all."""
    states: dict[frozenset[str], int] = {frozenset(): 0}
    for key in keys:
        later: dict[frozenset[str], int] = {}
        for held, hits in states.items():
            hits += key in held
            wider = held | {key}
            for count in range(min(capacity, len(wider)) + 1):
                for kept in combinations(sorted(wider), count):
                    if later.get(frozenset(kept), -1) < hits:
                        later[frozenset(kept)] = hits
        states = later
    return max(states.values())


@given(st.lists(st.sampled_from("abcde"), max_size=14), st.integers(1, 3))
def test_the_optimum_matches_exhaustive_search(keys: list[str], capacity: int) -> None:
    assert optimum(of("".join(keys)), capacity) == _best(tuple(keys), capacity)


@pytest.mark.slow
@pytest.mark.parametrize("policy", POLICIES)
def test_a_policy_is_near_exact_lru_and_below_the_optimum(policy: str) -> None:
    draws = random.Random(3)
    keys = [b"hot%d" % (draws.random() ** 2 * 30) if draws.random() < 0.6 else b"%d" % n for n in range(3_000)]
    requests = [(key, 1) for key in keys]
    hits = play_engine(requests, 40, policy)
    assert exact_lru(requests, 40) * (0.6 if policy in ("ttl", "random") else 0.97) < hits <= optimum(requests, 40)
    sized = [(key, 100 + 50 * (len(key) % 3)) for key in keys]
    assert 0 < play_engine(sized, 40 * 150, policy) <= len(requests) - len(set(keys))


def test_everything_fits() -> None:
    requests = of("abcabcabc")
    assert play_engine(requests, 3, "s3fifo") == exact_lru(requests, 3) == optimum(requests, 3) == 6


def test_every_trace_is_checked_before_any_is_replayed(tmp_path, capsys):
    good, bad = tmp_path / "good.txt", tmp_path / "bad.txt"
    good.write_text("a\na\n")
    bad.write_text("a\n" * 200 + "GET user:7\n")
    with pytest.raises(InvalidOption, match=r"bad\.txt, line 201.*one key per line"):
        measure_hit_ratio(BenchOptions(hit_ratio=(good, bad)))
    assert capsys.readouterr().err == ""


@pytest.mark.parametrize(("content", "is_warned"), [("1700000001 7\n1700000002 7\n", True), ("a\nb\na\n", False)])
def test_a_trace_in_which_no_key_repeats_gets_a_warning(tmp_path, content, is_warned):
    path = tmp_path / "trace.txt"
    path.write_text(content)
    result = measure_hit_ratio(BenchOptions(hit_ratio=(path,)), [0.25], ["lru"])
    assert ("no key repeats" in result.error, result.exit_code) == (is_warned, 0)
