"""The load under which hits are timed. It is fixed, so that the figures of any two runs compare.

Popular keys are read far more often than others, and written somewhat more often. So most gets hit a full server too,
while many sets make it evict. Each set changes the size of its value, and a fifth of them expire soon.
"""

import os
import random
from collections.abc import Iterator, Sequence
from typing import Final

import attrs

from dynacache.cli.bench.capacity.one_node import pin
from dynacache.cli.bench.load.dialects import DIALECTS
from dynacache.cli.bench.load.generator import fill, run_generator
from dynacache.cli.bench.load.job import Job, percentile
from dynacache.cli.bench.load.requests import TTL_S, Request, key_of, target_of
from dynacache.cli.bench.load.stopwatch import Planned, Timed, time_requests
from dynacache.cli.bench.report import Record
from dynacache.types import Level

LOAD: Final[Record] = {
    "rate": 2000.0,
    "read_share": 0.8,
    "read_level": Level.ONE,
    "wait": "none",
    "key_count": 60_000,
    "value_bytes": 1000,
    "has_mixed_sizes": True,
    "ttl_s": TTL_S,
}
"""Fields of a job. The rate is that of the whole cluster."""
PERCENTILES: Final = {"p50_ms": 0.5, "p99_ms": 0.99, "p999_ms": 0.999}
_SIZES: Final = range(500, 1501, 10)
_BRIEF_SHARE: Final = 0.2
_BRIEF_TTL_S: Final = 4
_READ_SKEW: Final = 6
_WRITE_SKEW: Final = 2
"""The most popular share ``x`` of the keys gets the share ``x ** (1 / skew)`` of the requests."""
_HOT_KEYS: Final = 500
"""The peak is spread over so many keys, so that each node has its share of it."""
_POPULAR_SHARE: Final = 0.25
_READS_PER_POPULAR_KEY: Final = 3
_FILL_CONNECTIONS: Final = 6
_FILL_TIMEOUT_S: Final = 120.0


def write_keys(job: Job) -> None:
    """Write every key. The popular ones are written and read first, so a full server keeps them. Raises StartFailed."""
    bulk = attrs.evolve(job, connections=_FILL_CONNECTIONS, depth=16, rate=0.0, warmup_s=0.0, timeout_s=_FILL_TIMEOUT_S)
    popular = attrs.evolve(bulk, key_count=round(_POPULAR_SHARE * job.key_count))
    fill(popular)
    run_generator(attrs.evolve(popular, read_share=1.0, requests=_READS_PER_POPULAR_KEY * popular.key_count))
    fill(bulk)


def time_hits(job: Job, cores: set[int]) -> Record:
    """Send the load from these cores, and return the figures of the first target. Run it in a process of its own."""
    pin(os.getpid(), cores)
    plan = list(plan_for(job))
    timed, slipped_s = time_requests(job, plan)
    return figures_of(timed, job.warmup_s) | {
        "failed": len(plan) - sum(each.outcome in ("ok", "miss") for each in timed),
        "slipped_percent": round(100 * slipped_s / (job.warmup_s + job.seconds), 1),
    }


def plan_for(job: Job) -> Iterator[Planned]:
    """Draw requests at random times, each for its key's first owner. Gets are kept only for the first target."""
    source = random.Random(job.seed)
    due_s = 0.0
    while (due_s := due_s + source.expovariate(job.rate)) < job.warmup_s + job.seconds:
        request, ttl_s = _draw(job, source)
        size = source.choice(_SIZES)
        target = target_of(job, request.key)
        if target == 0 or not request.is_read:
            dialect = DIALECTS[job.dialect](attrs.evolve(job, value_bytes=size, has_mixed_sizes=False, ttl_s=ttl_s))
            yield Planned(due_s, target, dialect.batch([request]), request.is_read)


def _draw(job: Job, source: random.Random) -> tuple[Request, int]:
    """Return a request and its TTL. The keys of the lowest ranks are the popular ones."""
    is_read = source.random() < job.read_share
    unpopularity = source.random() ** (_READ_SKEW if is_read else _WRITE_SKEW)
    key = key_of(job, int((job.key_count - _HOT_KEYS) * unpopularity) + source.randrange(_HOT_KEYS))
    if not is_read and source.random() < _BRIEF_SHARE:
        return Request(b"brief:" + key, is_read), _BRIEF_TTL_S
    return Request(key, is_read), job.ttl_s


def figures_of(timed: Sequence[Timed], warmup_s: float) -> Record:
    """Summarise the hits after the warm-up. Without any, the percentiles are None."""
    gets = [each for each in timed if each.request.is_read and each.request.due_s >= warmup_s]
    hits_ms = [(each.answered_ns - each.offered_ns) / 1e6 for each in gets if each.outcome == "ok"]
    latencies = {name: round(percentile(hits_ms, share), 3) if hits_ms else None for name, share in PERCENTILES.items()}
    return latencies | {"hits": len(hits_ms), "misses": sum(each.outcome == "miss" for each in gets)}
