"""Prints what the fast paths of the client and the Redis parser gain: `python -m tests.measure.client_paths`.

The gain is the calling thread's CPU time without the path over its time with it: the median of alternating rounds.
"""

import itertools
import statistics
import time
from functools import partial
from unittest.mock import patch

import dynacache
from dynacache.caching.io import plain_loads
from dynacache.caching.keys.call_keys import KeyMaker
from dynacache.caching.loading import batch_hits, load
from dynacache.cli.bench.load.resp import encode_command
from dynacache.client.io.link import Link
from dynacache.core.redis.parser import Parser
from tests.measure.fast_paths import CALLS, KEYS, ROUNDS, VALUE


def seconds(load):
    start = time.thread_time()
    for _ in range(CALLS):
        load()
    return time.thread_time() - start


def report(name, load, *off, general=None):
    load()
    gains = []
    for _ in range(ROUNDS):
        with patch.object(*off):
            without = seconds(general or load)
        gains.append(without / seconds(load))
    print(f"{name}: {statistics.median(gains):.2f}")  # noqa: T201


def hits_of(cache):
    """Return a function that hits. It rotates its keys, because the reads of a hot key take the general path."""

    @cache.cached(ttl=900)
    def function(number):
        return VALUE

    numbers = itertools.cycle(range(1_000))
    for number in range(1_000):
        function(number)
    return lambda: function(next(numbers))


def report_batches(cache):
    batches = [[f"{first}:{number}" for number in range(5)] for first in range(200)]
    for keys in batches:
        cache.set_many(dict.fromkeys(keys, VALUE))
    turns = itertools.cycle(batches)

    def get_many(**options):
        cache.get_many(next(turns), **options)

    general = partial(get_many, level=None)
    report("plain_batches", get_many, type(cache.pool), "_run_few", lambda *_: False, general=general)


def user(number: int):
    return VALUE


def main():
    sets = b"".join(encode_command(b"SET", key, VALUE) for key in KEYS[:16])
    report("Parser._split", partial(Parser(1 << 24).feed, sets), Parser, "_split", lambda _, data, __: data)
    with dynacache.Client("memory://") as cache:
        cache.set("text", VALUE)
        get = partial(cache.get, "text")
        report("client.plain", get, type(cache.pool), "prepare_alone", lambda *_: 0, general=partial(get, level=None))
        report("Link.send_frame", get, Link, "send_frame", lambda *_: False)
        report_batches(cache)
        hit = hits_of(cache)
        report("plain_loads", hit, plain_loads, "UNSETTLED", True)
        with patch.object(plain_loads, "UNSETTLED", True):
            report("lookups.fresh_result", hit, load, "fresh_result", lambda *_: batch_hits.MISSING)
        batch = partial(cache.get_or_load_many, KEYS[:16], lambda keys: dict.fromkeys(keys, VALUE), ttl=900)
        report("batch_hits.fresh_results", batch, batch_hits, "_LEAST_KEYS", len(KEYS))
        invalidate = partial(cache.cached(ttl=900)(user).invalidate, 7)
        report("KeyMaker._has_one_key", invalidate, KeyMaker, "_has_one_key", lambda *_: False)


if __name__ == "__main__":
    main()
