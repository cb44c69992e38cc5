"""Generate the requests of a job in advance, so that nothing is drawn or hashed during the measurement."""

import functools
import random
import zlib
from pathlib import Path

import attrs

from dynacache.cli.bench.load.job import Job
from dynacache.cli.harness.traces import read_trace
from dynacache.cli.harness.zipf import KeySampler
from dynacache.common.namespaces.names import qualify
from dynacache.common.placement.partitions import key_hash, partition_of

KEY_BYTES = 16
TTL_S = 86_400
"""Outlasts any benchmark."""
STREAM_LIMIT_COUNT = 60_000
"""Requests drawn for one run; a run that sends more sends them again."""
STREAM_LIMIT_BYTES = 96 * 1024 * 1024
"""Bytes of encoded requests that the generator may hold."""


@attrs.frozen
class Request:
    """A GET or a SET."""

    key: bytes
    is_read: bool


def payload_of(job: Job, key: bytes) -> bytes:
    """Return the value that every write of a key carries."""
    return _letters(job.seed, size_of(key, job.value_bytes) if job.has_mixed_sizes else job.value_bytes)


def size_of(key: bytes, mean_bytes: int) -> int:
    """Return one of five sizes, from half to one and a half times the mean."""
    return mean_bytes * (2 + zlib.crc32(key) % 5) // 4


@functools.cache
def _letters(seed: int, count: int) -> bytes:
    """Random letters compress no better than text."""
    return bytes(random.Random(seed).choices(b"abcdefghijklmnopqrstuvwxyz", k=count))


def requests_for(job: Job) -> list[list[Request]]:
    """Return the requests of each target, in order."""
    if len(job.targets) == 1:
        return [_drawn(job)]
    lists: list[list[Request]] = [[] for _ in job.targets]
    for request in _drawn(job):
        lists[target_of(job, request.key)].append(request)
    if not all(lists):
        raise ValueError("a server owns none of the keys; use more keys")
    return lists


def target_of(job: Job, key: bytes) -> int:
    """Return the position of the target that gets the requests for a key."""
    return job.owners[partition_of(key_hash(key), len(job.owners))] if len(job.targets) > 1 else 0


def _drawn(job: Job) -> list[Request]:
    source = random.Random(job.seed)
    keys = _keys(job, source)
    if job.sequence:
        return [Request(key, False) for key in dict.fromkeys(keys)]
    return [Request(key, source.random() < job.read_share) for key in keys]


def _keys(job: Job, source: random.Random) -> list[bytes]:
    if job.trace:
        return list(read_trace(Path(job.trace), STREAM_LIMIT_COUNT if job.sequence else _count(job)))
    if job.sequence:
        return [key_of(job, rank) for rank in range(job.key_count)]
    if job.zipf_exponent == 0:
        ranks = list(range(min(job.key_count, _count(job))))
        source.shuffle(ranks)
    else:
        ranks = KeySampler(job.key_count, job.zipf_exponent).draw(source, _count(job))
    return [key_of(job, rank) for rank in ranks]


def key_of(job: Job, rank: int) -> bytes:
    """Return one of the job's keys. A fill writes them in the order of their ranks."""
    return qualify(job.namespace, b"key:%0*d" % (KEY_BYTES - 4, rank))


def _count(job: Job) -> int:
    each = 64 + KEY_BYTES + int(job.value_bytes * (1 - job.read_share))
    return max(1000, min(STREAM_LIMIT_COUNT, STREAM_LIMIT_BYTES // each // len(job.targets)))
