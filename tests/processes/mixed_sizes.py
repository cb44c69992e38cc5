"""Load for one node: sets, deletes and gets of values of mixed sizes, which fragment its heap."""

import itertools
from collections.abc import Iterable, Iterator
from random import Random

from dynacache.cli.bench.load.generator import Run
from dynacache.cli.bench.load.job import Batch, Job
from dynacache.common.wire.codec import frame_of_messages
from dynacache.common.wire.messages import DELETE, GET, PAYLOAD_RAW, SET
from dynacache.types import Level

_KEYS = 22_000
_DEPTH = 32
_SIZES = (range(20, 400), range(500, 4_000), range(5_000, 66_000))
_SIZE_SHARES = (0.70, 0.25, 0.05)
"""The mean size is 2,600 bytes."""
_ONE = int(Level.ONE)


def fill(port: int) -> int:
    """Write every key once, and return how many requests failed."""
    return _send(port, ((SET, number) for number in range(_KEYS)), sequence=True)


def churn(port: int, seconds: float) -> int:
    """Rewrite, delete and read random keys, and return how many requests failed."""
    random = Random(2)
    kinds = [SET] * 8 + [DELETE, GET]
    return _send(port, ((random.choice(kinds), random.randrange(_KEYS)) for _ in itertools.count()), seconds=seconds)


def _send(port: int, calls: Iterable[tuple[int, int]], **until) -> int:
    run = Run(Job("dynacache", (("127.0.0.1", port),), 4, warmup_s=0.0, timeout_s=10.0, **until))
    run.send([_batches(iter(calls))])
    return run.parsed["failed"]  # a delete of a missing key is no failure


def _batches(calls: Iterator[tuple[int, int]]) -> Iterator[Batch]:
    random = Random(1)
    payload = random.randbytes(_SIZES[-1].stop)

    def message(rid: int, kind: int, number: int) -> list:
        key = b"soak:%010d" % number
        if kind != SET:
            return [kind, rid, key, _ONE]
        (sizes,) = random.choices(_SIZES, _SIZE_SHARES)
        return [SET, rid, key, PAYLOAD_RAW, payload[: random.choice(sizes)], _ONE, 0]

    while chosen := list(itertools.islice(calls, _DEPTH)):
        yield Batch(frame_of_messages([message(rid, *call) for rid, call in enumerate(chosen, 1)]), len(chosen), -1)
