"""A seeded request trace with the popularity skew and temporal locality of web traffic."""

import random

from dynacache.cli.harness.zipf import KeySampler


def generated_trace(length: int = 12_000, seed: int = 1) -> list[bytes]:
    """Return keys: a mix of repeats of recent requests, Zipf-distributed pages, and keys that are requested once."""
    source = random.Random(seed)
    keys: list[bytes] = []
    for number, rank in enumerate(KeySampler(length // 2, 0.8).draw(source, length)):
        draw = source.random()
        if draw < 0.25 and keys:
            keys.append(keys[-1 - int(source.expovariate(1 / 150)) % len(keys)])
        else:
            keys.append(b"page:%d" % rank if draw < 0.85 else b"once:%d" % number)
    return keys
