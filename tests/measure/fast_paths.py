"""Prints what each fast path gains: `python -m tests.measure.fast_paths`. Run it on an idle machine.

The gain is the CPU time of all nodes without the path over their time with it: the median of alternating rounds.
"""

import itertools
import socket
import statistics
import time
from functools import partial
from unittest.mock import patch

import pytest

from dynacache import fast_paths
from dynacache.admission.reply_sizes import ReplySizes
from dynacache.bench.load.resp import encode_command
from dynacache.cluster.placement.partitions import partition_of_key
from dynacache.coordinator.dispatch.fast_path import FastPath
from dynacache.coordinator.read.local import LocalReader
from dynacache.coordinator.write import replica
from dynacache.gateway.http.shortcuts import Shortcuts
from dynacache.node.services.direct_reads import DirectReads
from dynacache.redis.inline import InlineCommands
from dynacache.storage import markers, overwrites
from dynacache.versioning.hybrid_clock import timestamp_at
from dynacache.versioning.records import packed
from dynacache.wire.marker_names import FLUSH
from sim.world.loop_call import NoDirectWrites
from tests.gateway.exchanges import request
from tests.gateway.services import serve_all_protocols
from tests.server import lockstep
from tests.storage.builders import NoOverwrites

ROUNDS = 41
CALLS = 20
VALUE = b"v" * 512
KEYS = [b"key:%d" % number for number in range(100)]
SHARED_KEYS = [b"shared:%d" % number for number in range(16)]


class NodeTime:
    def __init__(self):
        self.seconds = 0.0

    def __call__(self, is_starting):
        self.seconds += -time.thread_time() if is_starting else time.thread_time()


def exchange(cluster, connection, data, reply_start, count):
    connection.sendall(data)
    cluster.settle()
    cluster.settle()
    assert connection.recv(1 << 20).count(reply_start) == count


def node_seconds(cluster, load, patches):
    cluster.on_nodes = used = NodeTime()
    with pytest.MonkeyPatch.context() as patcher:
        for each in patches:
            patcher.setattr(*each)
        for _ in range(CALLS):
            load()
            cluster.settle()
    return used.seconds


def load_value():
    return VALUE


def cases(cluster, cache, http, redis):
    """Return each path's load, and the patches that turn it off."""
    sets = b"".join(encode_command(b"SET", key, VALUE) for key in KEYS[:16])
    gets = b"".join(encode_command(b"GET", key) for key in KEYS[:16])
    redis_sets = partial(exchange, cluster, redis, sets, b"+OK", 16)
    redis_gets = partial(exchange, cluster, redis, gets, b"$512", 16)
    increments = b"".join(encode_command(b"INCR", b"count:" + key) for key in KEYS[:16])
    redis_increments = partial(exchange, cluster, redis, increments, b":", 16)
    http_get = partial(exchange, cluster, http, request("GET /api/v1/cache/text"), b"HTTP/1.1 200", 1)
    set_many = partial(cache.set_many, dict.fromkeys(KEYS, VALUE))
    no_direct = [(DirectReads, "read", lambda *_: None), (LocalReader, "get", lambda *_: None)]
    new_keys = map(str, itertools.count())
    no_first_cell = [(fast_paths, "enabled", False)]
    no_first_cell += [(each, "is_first_write", lambda _: False) for each in (replica, overwrites)]
    no_updates = [(server.node.dispatcher, "serve_update", lambda *_: False) for server in cluster.servers]

    def through_two_nodes():
        cache.delete_many(SHARED_KEYS)
        exchange(cluster, redis, b"".join(encode_command(b"SET", key, VALUE) for key in SHARED_KEYS), b"+OK", 16)

    set_many()
    cache.set("text", "v" * 512)
    session = cache.hash("session")
    for number in range(5):
        session.set(f"field{number}", "v" * 20)
    return {
        "nothing, as a control": (set_many, []),
        "direct read": (partial(cache.get, "text"), no_direct),
        "direct read of a cached function": (cache.cached(ttl=900)(load_value), no_direct),
        "direct read of a Redis pipeline": (redis_gets, no_direct),
        "direct read of a hash": (session.get_all, no_direct),
        "plain quorum get": (partial(cache.get, "text", level="quorum"), [(FastPath, "get", lambda *_: False)]),
        "plain set": (partial(set_many, level="one"), [(FastPath, "set", lambda *_: False)]),
        "overwrites": (set_many, [(server.node.engine, "overwrites", NoOverwrites()) for server in cluster.servers]),
        "dominance": (through_two_nodes, [(packed, "dominating", lambda *_: None)]),
        "successors": (partial(cache.increment, "count"), [(overwrites, "successor", lambda *_: None)]),
        "first cell": (lambda: cache.increment(next(new_keys), ttl=60), no_first_cell),
        "direct updates": (redis_increments, no_updates),
        "inside functions": (partial(cache.hash("hash").set, "field", VALUE), [(fast_paths, "enabled", False)]),
        "inline Redis commands": (redis_sets, [(InlineCommands, "start", lambda *_: 0)]),
        "HTTP shortcuts": (http_get, [(Shortcuts, "start", lambda *_: None)]),
    }


def forwarded_cases(cluster, cache, http, redis):
    """The same for keys of which the first of four nodes holds no replica."""
    view = cluster.servers[0].node.cluster
    keys = [key for key in KEYS if not view.routes.route(partition_of_key(key, view.partition_shift)).is_owner][:16]
    cache.set_many(dict.fromkeys(keys, VALUE))
    get = partial(exchange, cluster, redis, encode_command(b"GET", keys[0]), b"$512", 1)
    gets = partial(exchange, cluster, redis, b"".join(encode_command(b"GET", key) for key in keys), b"$512", len(keys))
    return {
        "unreserved get": (get, [(ReplySizes, "is_elsewhere", lambda *_: False)]),
        "answers to forwarded reads": (gets, [(FastPath, "answer_forwarded", lambda *_: [])]),
    }


def loop_cases(cluster, cache, http, redis):
    """The same through the compiled loop. The first of four nodes holds one key, and lacks the other."""
    cluster.use_compiled_loops()
    view = cluster.servers[0].node.cluster
    by_owner = {view.routes.route(partition_of_key(key, view.partition_shift)).is_owner: key for key in KEYS}
    cache.set_many(dict.fromkeys(by_owner.values(), VALUE))
    local_gets = partial(exchange, cluster, redis, encode_command(b"GET", by_owner[True]) * 16, b"$512", 16)
    remote_get = partial(exchange, cluster, redis, encode_command(b"GET", by_owner[False]), b"$512", 1)
    no_loop = [(cluster, "compiled_loops", [])]
    no_direct_write = [(server.node.direct_writes, "log", NoDirectWrites()) for server in cluster.servers]
    return {
        "compiled loop": (local_gets, no_loop),
        "relayed get": (remote_get, no_loop),
        "direct write": (partial(cache.set, "text", VALUE), no_direct_write),
    }


def marker_cases(cluster, cache, http, redis):
    """The same in a namespace that was flushed a minute ago."""
    for server in cluster.servers:
        invalidation = server.node.engine.invalidation
        invalidation.markers.raise_to(FLUSH, b"", b"", timestamp_at(cluster.now.wall_ms - 60_000))
        invalidation.active = True
    return {"age and tags": (partial(cache.increment, "count"), [(markers, "age_and_tags", lambda _: (0, []))])}


def measure(node_count, cases_of):
    with patch.object(lockstep, "serve", serve_all_protocols), lockstep.lockstep(node_count) as (cluster, cache):
        lockstep.prepare(cluster)
        http, redis = (socket.create_connection(service.address, 30) for service in cluster.servers[0].services)
        for name, (load, off) in cases_of(cluster, cache, http, redis).items():
            gains = [node_seconds(cluster, load, off) / node_seconds(cluster, load, []) for _ in range(ROUNDS)]
            print(f"{name}: {statistics.median(gains):.2f}")  # noqa: T201


if __name__ == "__main__":
    measure(3, cases)
    measure(3, marker_cases)
    measure(4, forwarded_cases)
    measure(4, loop_cases)
