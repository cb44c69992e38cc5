"""The index finds what matching every pattern would, and matches few of them."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from dynacache.common.wire.patterns import compile_pattern, literals_of
from dynacache.core.storage.pattern_index import PatternIndex

_PARTS = st.sampled_from([b"a", b"b", b"*", b"?", b"[a]", b"[ab]", b"[^a]", b"\\*", b"\\", b"["])
_PATTERNS = st.lists(_PARTS, min_size=1, max_size=4).map(b"".join)
_KEYS = st.lists(st.sampled_from([b"a", b"b", b"*", b"\\"]), min_size=1, max_size=4).map(b"".join)


@pytest.mark.slow
@given(st.lists(_PATTERNS, unique=True, max_size=8), st.lists(_KEYS, max_size=8), st.integers(0, 8), st.integers(0, 3))
def test_the_newest_matching_pattern_is_found(patterns, keys, least, removed_count):
    index = PatternIndex()
    stamps = {pattern: stamp for stamp, pattern in enumerate(patterns, 1)}
    for pattern, stamp in stamps.items():
        index.put(pattern, stamp)
    for pattern in patterns[:removed_count]:
        index.remove(pattern)
        del stamps[pattern]
    for key in keys:
        matching = [pattern for pattern in stamps if compile_pattern(pattern)(key)]
        assert all(literals_of(pattern).longest in key for pattern in matching)
        assert index.newest_for(key, least) == max(
            (stamps[each] for each in matching if stamps[each] >= least), default=0
        )


def test_patterns_that_differ_at_an_end_take_a_few_steps_together():
    index = PatternIndex()
    for number in range(100):
        index.put(b"*:cart:%d" % number, 1)
    assert index.most_steps == 4
