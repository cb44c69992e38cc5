"""Any number of invalidations is repeated, and an outage does not hold up a commit for long."""

import pytest

import dynacache
from dynacache.caching.transactions import rounds
from tests.caching.transactions.application import (
    elsewhere,
    touch,
)


@pytest.mark.parametrize(
    ("unanswered", "sizes", "left"), [((), [10] * 5, 0), ((2,), [10] * 6, 0), (range(9), [10, 10], 50)]
)
def test_repeats_go_in_rounds(engine, cache, monkeypatch, caplog, unanswered, sizes, left):
    keys = [f"row:{number}" for number in range(50)]
    run = cache.run
    seen = []

    def run_or_time_out(calls):
        seen.append(len(calls))
        if len(seen) in unanswered:
            raise dynacache.TimedOut("no answer")
        run(calls)

    with monkeypatch.context() as patch, engine.begin() as db:
        touch(db)
        for key in keys:
            cache.invalidate(key)
        elsewhere(cache.set_many, dict.fromkeys(keys, "old"))
        patch.setattr(rounds, "ROUND_CALLS", 10)
        patch.setattr(cache, "run", run_or_time_out)
    assert [seen, len(cache.get_many(keys))] == [sizes, left]
    assert ("50 invalidations failed" in caplog.text) == bool(left)
