"""Counts the entries that one full server holds, after it has evicted as many as it keeps."""

import contextlib
from collections.abc import Iterator

from dynacache.cli.bench.redis_servers import start_redis
from dynacache.cli.harness.local_cluster import running_cluster
from dynacache.cli.harness.processes import ProcessGroup

_REDIS_PROCESS_BYTES = 12 << 20
_BATCH_BYTES = 1 << 19
_TTL_S = 3_600


def count_entries(limit_bytes: int, mean_bytes: int) -> tuple[int, int]:
    """Return the entries of a node, and those of a Redis with about the same resident memory."""
    import redis

    with running_cluster(1, str(limit_bytes)) as cluster, cluster.connect() as client:
        for values in _batches(limit_bytes, mean_bytes):
            client.set_many(values, ttl=_TTL_S)
        ours = client.report("statistics")["storage_entries"]
    memory = ["--maxmemory", str(limit_bytes - _REDIS_PROCESS_BYTES), "--maxmemory-policy", "allkeys-lfu"]
    with ProcessGroup() as group:
        (port,) = start_redis(group, *memory, replicas=0).ports
        with contextlib.closing(redis.Redis("127.0.0.1", port)) as server:
            for values in _batches(limit_bytes, mean_bytes):
                pipeline = server.pipeline(transaction=False)
                for key, value in values.items():
                    pipeline.set(key, value, ex=_TTL_S)
                pipeline.execute()
            return ours, server.dbsize()


def _batches(limit_bytes: int, mean_bytes: int) -> Iterator[dict[str, bytes]]:
    """Yield values of half to one and a half times the mean size, which add up to twice the limit."""
    count = _BATCH_BYTES // mean_bytes
    values = [bytes(mean_bytes // 2 + mean_bytes * number // count) for number in range(count)]
    for first in range(0, 2 * limit_bytes // mean_bytes, count):
        yield {f"item:{number}": value for number, value in enumerate(values, first)}
