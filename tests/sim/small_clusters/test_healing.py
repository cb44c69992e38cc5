"""What one side of a network partition decides alone must stay right when the network heals."""

import socket
from contextlib import suppress
from functools import partial
from itertools import count, islice

import pytest

import dynacache
from tests.sim.small_clusters.redis_client import PORT, RedisClient

pytestmark = pytest.mark.slow

LARGE_SIDE = ["n3", "n4", "n5"]


def keys_where(cache, has_owners, limit):
    names = (f"key:{number}" for number in count())
    return list(islice((key for key in names if has_owners(cache.owners(key)["owners"])), limit))


def run(cluster, redis, seconds):
    for _ in range(round(seconds / 0.05)):
        cluster.advance(0.05)
        redis.poll()


def has_succeeded(pending):
    with suppress(dynacache.DynacacheError):
        return bool(pending.result())
    return False


def test_a_redis_counter_with_one_owner_works_after_two_seconds(start):
    cluster = start(5, redis_per_s=1)
    cache = cluster.client()
    redis = RedisClient(cache.host)
    keys = keys_where(cache, lambda owners: {"n1", "n2"} <= {*owners}, 16)
    cluster.partition(["n1", "n2"], [*LARGE_SIDE, cache])
    replies = {}
    for key in keys:
        redis.send("n5", ["INCR", key], lambda reply, key=key: replies.update({key: reply}))
        run(cluster, redis, 0.25)
    run(cluster, redis, 5)
    assert {replies[key] for key in keys[8:]} == {b":1\r\n"}


def test_no_rate_limiter_is_left_without_a_ttl_by_a_short_partition(start):
    cluster = start(5, redis_per_s=1)
    cache = cluster.client()
    redis = RedisClient(cache.host)
    keys = keys_where(cache, lambda owners: {"n1", "n2"} <= {*owners}, 24)
    connections = [cache.host.dial(socket.AF_INET, ("n5", PORT)) for _ in keys[::2]]
    cluster.advance(1)
    cluster.partition(["n1", "n2"], [*LARGE_SIDE, cache], duration=5)
    run(cluster, redis, 1.5)

    def expire(key, reply):
        if reply == b":1\r\n":
            redis.send("n5", ["EXPIRE", key, "600"], lambda _: None)

    for key, pipelined, connection in zip(keys[::2], keys[1::2], connections, strict=True):
        redis.send("n5", ["INCR", key], partial(expire, key))
        connection.send(f"SET {pipelined} 0 NX EX 600\r\nINCR {pipelined}\r\n".encode())
        run(cluster, redis, 0.25)
    run(cluster, redis, 5)
    cluster.settle()
    found = [cache.fetch(key, level="all") for key in keys]
    assert all(each.found for each in found[12::2])  # an idle node takes a while to notice the partition
    assert [each for each in found if each.found and each.ttl is None] == []


def test_a_node_that_returns_beside_a_restarted_one_gives_one_winner(start):
    cluster = start(redis_per_s=1)
    cache = cluster.client()
    redis = RedisClient(cache.host)
    keys = keys_where(cache, lambda owners: owners == ["n1", "n3", "n2"], 40)
    cluster.advance(5)
    healed_s = cluster.now_s + 20
    cluster.fault("split", side=["n1"], duration_s=20)
    cluster.fault("crash", node="n3", after_s=3, down_s=2)
    while cluster.now_s < healed_s - 2:
        has_succeeded(cache.begin.get(keys[0]))
        cluster.advance(1)
    cluster.advance(healed_s - cluster.now_s)
    replies = {}
    additions = {}
    for key in keys:
        redis.send("n3", ["SET", key, "a", "NX"], lambda reply, key=key: replies.update({key: reply}))
        additions[key] = cache.begin.add(key, "b")
        run(cluster, redis, 0.1)
    run(cluster, redis, 5)
    assert max((replies[key] == b"+OK\r\n") + has_succeeded(additions[key]) for key in keys) == 1


def test_a_role_that_was_removed_at_a_strict_level_stays_removed(start):
    cluster = start(5, hint_lifetime_ms=3_000)
    near = cluster.client(namespace="roles")
    far = cluster.client(namespace="roles")
    far.configure({"default_ttl_ms": 30_000, "sliding": True, "default_write_level": "strict_quorum"}, level="all")
    keys = keys_where(far, lambda owners: len({"n1", "n2"} & {*owners}) == 1, 4)
    for key in keys:
        far.hash(key).set_many({"reader": 1, "admin": 1})
        near.hash(key).get_all()
    cluster.partition(["n1", "n2", near], [*LARGE_SIDE, far])
    for step in range(11):
        cluster.advance(5)
        for key in keys:
            has_succeeded(near.begin.hash(key).get_all())
            if step == 0:
                far.exists(key)
            if step == 1:
                assert far.hash(key).remove("admin")
    cluster.settle()
    cluster.advance(12)
    assert not any(far.hash(key).contains("admin", level="all") for key in keys)


def test_a_renewed_session_survives_when_its_owner_returns_last(start):
    cluster = start(5)
    near = cluster.client()
    far = cluster.client()
    keys = keys_where(far, lambda owners: {"n1", "n2"} & {*owners} == {"n1"}, 60)
    near.get("start")
    for key in keys:
        far.hash(key).set("user", 7, ttl=16)
    began_s = cluster.now_s
    cluster.partition(["n2", near], [*LARGE_SIDE, far], duration=19)
    cluster.partition(["n1", near], [*LARGE_SIDE, far], duration=22)
    while cluster.now_s < began_s + 10:
        for pending in [cache.begin.get(f"other:{number}") for cache in (near, far) for number in range(8)]:
            pending.wait()
        cluster.advance(1)
    for pending in [near.begin.hash(key).set("seen", 1, ttl=600) for key in keys]:
        pending.result()
    cluster.advance(began_s + 19 - cluster.now_s)
    for key in keys:
        far.begin.hash(key).set("seen", 2, ttl=600)
        cluster.advance(0.05)
    cluster.settle()
    cluster.advance(12)
    assert {far.hash(key).get("user", level="all") for key in keys} == {7}
