"""Prints what each fast path gains: `python -m tests.measure.fast_paths [ROUNDS]`. Run it on an idle machine.

The gain is the CPU time of all nodes without the path over their time with it: the median of alternating rounds.
"""

import itertools
import math
import socket
import statistics
import sys
import time
from functools import partial
from types import SimpleNamespace
from unittest.mock import patch

import pytest

from dynacache.cli.bench.load.resp import encode_command
from dynacache.common import fast_paths
from dynacache.common.placement.partitions import partition_of_key
from dynacache.common.versioning.hybrid_clock import timestamp_at
from dynacache.common.wire.marker_names import FLUSH
from dynacache.core.admission.reply_sizes import ReplySizes
from dynacache.core.coordinator.dispatch.fast_path import FastPath
from dynacache.core.coordinator.dispatch.forwarded_updates import ForwardedUpdates
from dynacache.core.coordinator.dispatch.plain_fills import PlainFills
from dynacache.core.coordinator.read.local import LocalReader
from dynacache.core.coordinator.read.reader import Reader
from dynacache.core.coordinator.write import replica
from dynacache.core.datatypes import counter
from dynacache.core.node.direct import additions
from dynacache.core.node.direct.reads import DirectReads
from dynacache.core.redis.inline import InlineCommands
from dynacache.core.storage import markers, overwrites
from dynacache.core.versioning.records import packed
from dynacache.server.gateway.http.shortcuts import Shortcuts
from sim.world.loop_call import NoDirectWrites
from tests.core.storage.builders import NoOverwrites
from tests.server import lockstep
from tests.server.gateway.exchanges import request
from tests.server.gateway.services import serve_all_protocols

ROUNDS = 41
CALLS = 20
VALUE = b"v" * 512
KEYS = [b"key:%d" % number for number in range(100)]


class NodeTime:
    def __init__(self):
        self.seconds = 0.0

    def __call__(self, is_starting):
        self.seconds += -time.thread_time() if is_starting else time.thread_time()


class GeneralMerges(NoOverwrites):
    def merge(self, *arguments):
        return iter(super().merge(*arguments))  # the direct write needs an iterator


class NoUpdates:
    def crowded_keys(self, messages):
        return set()

    def serve(self, *arguments):
        return False

    def send(self):
        pass


def exchange(cluster, connection, data, reply_start, count):
    connection.sendall(data)
    cluster.settle()
    cluster.settle()
    assert connection.recv(1 << 20).count(reply_start) == count


def node_seconds(cluster, load, patches):
    with pytest.MonkeyPatch.context() as patcher:
        for each in patches:
            patcher.setattr(*each)
        for server in cluster.servers:
            server.loop.turn([])  # the direct write looks at the node again only after a turn
        used = NodeTime()
        patcher.setattr(cluster, "on_nodes", used)
        for _ in range(CALLS):
            load()
            cluster.settle()
    return used.seconds


def load_value():
    return VALUE


def pipeline(cluster, redis, commands, reply_start):
    """Return a load that sends some Redis commands at once."""
    data = b"".join(encode_command(*command) for command in commands)
    return partial(exchange, cluster, redis, data, reply_start, len(commands))


def no_loop(cluster):
    return [(cluster, "compiled_loops", [])]


def read_cases(cluster, cache, http, redis):
    """Return each path's load, and the patches that turn it off."""
    cache.set_many(dict.fromkeys(KEYS, VALUE))
    cache.set("text", "v" * 512)
    session = cache.hash("session")
    for number in range(5):
        session.set(f"field{number}", "v" * 20)
    redis_gets = pipeline(cluster, redis, [(b"GET", key) for key in KEYS[:16]], b"$512")
    http_get = partial(exchange, cluster, http, request("GET /api/v1/cache/text"), b"HTTP/1.1 200", 1)

    def quorum_gets():
        with cache.pipeline() as batch:
            for key in KEYS[:16]:
                batch.get(key, level="quorum")

    no_python = [(DirectReads, "read", lambda *_: None), (LocalReader, "get", lambda *_: None)]
    no_direct = no_python + no_loop(cluster)
    return {
        "nothing, as a control": (session.get_all, []),
        "direct read": (partial(cache.get, "text"), no_direct),
        "direct read of a cached function": (cache.cached(ttl=900)(load_value), no_direct),
        "direct read of a hash": (session.get_all, no_python),
        "compiled loop": (redis_gets, no_loop(cluster)),
        "plain quorum get": (partial(cache.get, "text", level="quorum"), [(FastPath, "get", lambda *_: False)]),
        "comparison with one peer": (quorum_gets, [(Reader, "_one_more_is_enough", lambda *_: False)]),
        "HTTP shortcuts": (http_get, [(Shortcuts, "start", lambda *_: None), *no_loop(cluster)]),
    }


def write_cases(cluster, cache, http, redis):
    servers = cluster.servers
    set_many = partial(cache.set_many, dict.fromkeys(KEYS, VALUE))
    increment = partial(cache.increment, "count")
    redis_increments = pipeline(cluster, redis, [(b"INCR", b"count:" + key) for key in KEYS[:16]], b":")
    redis_fields = pipeline(cluster, redis, [(b"HSET", b"hash:" + key, b"f", b"v") for key in KEYS[:16]], b":")
    new_keys = map(str, itertools.count())
    no_first_subtotal = [(counter, "fast_paths", SimpleNamespace(enabled=False))]
    no_first_check = [(each, "is_first_write", lambda _: False) for each in (replica, overwrites)]
    no_direct_write = [(server.node.direct_writes, "log", NoDirectWrites()) for server in servers]
    only_in_turns = [(server.loop, "backlog_until_s", math.inf) for server in servers]
    no_updates = [(server.node.dispatcher, "direct_updates", NoUpdates()) for server in servers]

    def first_overwrites():
        keys = [next(new_keys).encode() for _ in range(16)]
        with patch.object(cluster, "on_nodes", lambda _: None):
            cache.set_many(dict.fromkeys(keys, VALUE))
            cluster.settle()
        pipeline(cluster, redis, [(b"SET", key, VALUE) for key in keys], b"+OK")()

    def creating_transaction(command, *arguments):
        tag = next(new_keys)
        commands = [(command, f"{{{tag}}}{number}".encode(), *arguments) for number in range(8)]
        exchange(
            cluster, redis, b"".join(encode_command(*each) for each in [(b"MULTI",), *commands, (b"EXEC",)]), b":1", 8
        )

    set_many()
    large_hash = cache.hash("large hash")
    large_hash.set_many({f"field{number}": VALUE[:40] for number in range(400)})
    return {
        "direct write": (partial(cache.set, "text", VALUE), no_direct_write),
        "plain set": (partial(set_many, level="one"), [(FastPath, "set", lambda *_: False)]),
        "overwrites": (set_many, [(server.node.engine, "overwrites", GeneralMerges()) for server in servers]),
        "dominance": (first_overwrites, [(packed, "dominating", lambda *_: None)]),
        "successors": (partial(large_hash.set, "field0", VALUE[:40]), [(overwrites, "successor", lambda *_: None)]),
        "first subtotal": (partial(creating_transaction, b"INCR"), no_first_subtotal),
        "first check": (partial(creating_transaction, b"INCR"), no_first_check),
        "first writes": (lambda: cache.add(next(new_keys), VALUE), no_updates + only_in_turns),
        "whole records": (redis_fields, [(additions, "LIMIT_BYTES", 0)]),
        "direct additions": (redis_increments, no_updates + only_in_turns),
        "addition between turns": (increment, only_in_turns),
        "all, by the switch": (partial(cache.hash("hash").set, "field", VALUE), [(fast_paths, "enabled", False)]),
        "inline Redis commands": (redis_increments, [(InlineCommands, "start", lambda *_: 0)]),
    }


class MixedPipeline:
    """Alternating sets and gets. The loop cannot separate them if a get follows a set of its key."""

    def __init__(self, cache, keys):
        self.cache = cache
        self.keys = keys
        self.last_key = keys[16]

    def __call__(self):
        with self.cache.pipeline() as batch:
            for number in range(8):
                batch.set(self.keys[number], VALUE)
                batch.get(self.keys[8 + number])
            batch.get(self.last_key)


def caching_cases(cluster, cache, http, redis):
    """The loads of an application: misses of a loader, and gets among sets."""
    new_keys = map(str, itertools.count())
    view = cluster.servers[0].node.cluster
    own = [key for key in KEYS if view.routes.route(partition_of_key(key, view.partition_shift)).first == view.node_id]
    cache.set_many(dict.fromkeys(own, VALUE))
    mixed = MixedPipeline(cache, own)

    def miss():
        cache.get_or_load(next(new_keys), load_value, ttl=900)

    return {
        "plain fill": (miss, [(PlainFills, "admit", lambda *_: None)]),
        "gets among sets": (mixed, [(mixed, "last_key", own[0])]),
    }


def forwarded_cases(cluster, cache, http, redis):
    """The same for keys of which the first of four nodes holds no replica."""
    view = cluster.servers[0].node.cluster
    remote = [key for key in KEYS if not view.routes.route(partition_of_key(key, view.partition_shift)).is_owner]
    cache.set(remote[0], VALUE)
    get = pipeline(cluster, redis, [(b"GET", remote[0])], b"$512")
    increments = pipeline(cluster, redis, [(b"INCR", remote[1])] * 16, b":")
    not_relayed = partial(without_loop, cluster, get)
    return {
        "relayed get": (get, no_loop(cluster)),
        "following updates": (increments, [(ForwardedUpdates, "follow", lambda *_: False)]),
        "unreserved get": (not_relayed, [(ReplySizes, "is_elsewhere", lambda *_: False)]),
    }


def without_loop(cluster, load):
    with patch.object(cluster, "compiled_loops", []):
        load()


def marker_cases(cluster, cache, http, redis):
    """The same in a namespace that was flushed a minute ago."""
    for server in cluster.servers:
        invalidation = server.node.engine.invalidation
        invalidation.markers.raise_to(FLUSH, b"", b"", timestamp_at(cluster.now.wall_ms - 60_000))
        invalidation.active = True
    cache.increment("count")
    return {"age and tags": (partial(cache.get, "count"), [(markers, "age_and_tags", lambda _: (0, []))])}


def measure(node_count, cases_of, rounds):
    with patch.object(lockstep, "serve", serve_all_protocols), lockstep.lockstep(node_count) as (cluster, cache):
        lockstep.prepare(cluster)
        cluster.use_compiled_loops()
        http, redis = (socket.create_connection(service.address, 30) for service in cluster.servers[0].services)
        for name, (load, off) in cases_of(cluster, cache, http, redis).items():
            gains = [node_seconds(cluster, load, off) / node_seconds(cluster, load, []) for _ in range(rounds)]
            print(f"{name}: {statistics.median(gains):.2f}", flush=True)  # noqa: T201


if __name__ == "__main__":
    node_counts = {read_cases: 3, write_cases: 3, caching_cases: 3, marker_cases: 3, forwarded_cases: 4}
    for cases_of, node_count in node_counts.items():
        measure(node_count, cases_of, int(sys.argv[1]) if sys.argv[1:] else ROUNDS)
