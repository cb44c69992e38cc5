"""A long pipeline on one key leaves what the same calls leave one at a time."""

import math
import socket
from contextlib import closing, suppress
from random import Random

import pytest

from dynacache import Written
from sim.cluster import SimulatedCluster
from tests.sim.small_clusters.redis_client import PORT

SEEDS = (*range(12), 66, 118)
"""The last two empty a collection and create it anew, before an earlier write's TTL is corrected."""
LENGTH = 24
TTLS = (100, 1000, 5000)

PYTHON = {
    "list": "push_left(m, ttl=t); push_right(m, n, ttl=t); pop_left(); pop_right_many(2); trim(1, 3); remove(m, 2);"
    "insert_before(m, n); size()",
    "hash": "set(m, n, ttl=t); set_if_absent(m, n); remove(m); remove('a', 'b', 'c'); increment('n', ttl=t); get(m)",
    "set_of": "add(m, ttl=t); add(m, n); remove(m); pop_many(9); contains(m)",
    "sorted_set": "add(m, 1, ttl=t); add(n, 2); increment(m, 1); remove(m); pop_min(); size()",
    "value": "set(k, 1, ttl=t); add(k, 2, ttl=t); increment(k, ttl=t); increment(k); get_and_delete(k);"
    "replace(k, 3, keep_ttl=True); get_and_set(k, 4, ttl=t); get(k)",
}
REDIS = {
    "list": "LPUSH k m; RPUSH k m n; LPOP k; RPOP k 2; LTRIM k 1 2; LREM k 2 m; LINSERT k BEFORE m n; LLEN k",
    "hash": "HSET k m n; HSETNX k m n; HDEL k m; HDEL k a b c x; HINCRBY k x 1; HGET k m",
    "set_of": "SADD k m; SADD k m n; SREM k m; SREM k a b c; SISMEMBER k m",
    "sorted_set": "ZADD k 1 m 2 n; ZADD k NX 3 m; ZINCRBY k 1 m; ZREM k m; ZPOPMIN k; ZCARD k",
    "value": "SET k 1; SET k 2 NX EX t; INCR k; GETDEL k; SET k 3 XX KEEPTTL; GETSET k 4; GETEX k EX t; GET k",
}
READ_ALL = {"list": "range", "hash": "get_all", "set_of": "members", "sorted_set": "range"}


@pytest.fixture(scope="module")
def cache():
    with closing(SimulatedCluster.start(nodes=3, redis_per_s=1)) as cluster:
        client = cluster.client()
        client.advance = cluster.advance
        yield client


def left_by(cache, kind, key):
    content = cache.get(key) if kind == "value" else getattr(getattr(cache, kind)(key), READ_ALL[kind])()
    ttl = cache.ttl(key)
    return content, ttl and round(ttl, -2)


def python_calls(random, kind):
    prefix = "c." if kind == "value" else f"c.{kind}(k)."
    templates = [prefix + each.strip() for each in PYTHON[kind].split(";")]
    templates += ["c.touch(k, t or math.inf)"] * 3 + ["c.delete(k)"] * random.randrange(2)
    for _ in range(LENGTH):
        names = {"m": random.choice("abc"), "n": random.choice("abc"), "t": random.choice((*TTLS, None, None))}
        yield random.choice(templates), names


def call_all(target, key, calls):
    return [eval(code, {"c": target, "k": key, "math": math, **names}) for code, names in calls]


@pytest.mark.parametrize("kind", PYTHON)
def test_through_the_python_client(cache, kind):
    for seed in SEEDS:
        calls = list(python_calls(Random(seed), kind))
        alone, together = f"python:{kind}:{seed}:alone", f"python:{kind}:{seed}"
        results = call_all(cache, alone, calls)
        with cache.pipeline() as pipeline:
            call_all(pipeline, together, calls)
        assert left_by(cache, kind, together) == left_by(cache, kind, alone), calls
        assert list(map(_comparable, pipeline.results)) == list(map(_comparable, results)), calls


def _comparable(result):
    if isinstance(result, Written):
        return result.applied
    return sorted(result, key=repr) if isinstance(result, list) else result


def redis_commands(random, kind):
    templates = [*REDIS[kind].split(";"), "EXPIRE k t", "EXPIRE k t", "EXPIRE k t NX", "PERSIST k"]
    templates += ["DEL k"] * random.randrange(2)
    for _ in range(LENGTH):
        names = {"m": random.choice("abc"), "n": random.choice("abc"), "t": str(random.choice(TTLS))}
        yield [names.get(word, word) for word in random.choice(templates).split()]


def exchange(cache, sock, key, commands):
    """Return the replies to a pipeline."""
    lines = [" ".join(key if word == "k" else word for word in words) for words in commands]
    sock.send("".join(f"{line}\r\n" for line in [*lines, "PING"]).encode())
    replies = b""
    while not replies.endswith(b"+PONG\r\n"):
        cache.advance(0.005)
        with suppress(BlockingIOError):
            replies += sock.recv(65536)
    return replies.removesuffix(b"+PONG\r\n")


@pytest.mark.parametrize("kind", REDIS)
def test_through_the_redis_protocol(cache, kind):
    with closing(cache.host.dial(socket.AF_INET, ("n1", PORT))) as sock:
        cache.advance(0.1)
        for seed in SEEDS:
            commands = list(redis_commands(Random(seed), kind))
            alone, together = f"redis:{kind}:{seed}:alone", f"redis:{kind}:{seed}"
            replies = b"".join(exchange(cache, sock, alone, [each]) for each in commands)
            assert exchange(cache, sock, together, commands) == replies, commands
            assert left_by(cache, kind, together) == left_by(cache, kind, alone), commands
