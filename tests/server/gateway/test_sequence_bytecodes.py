"""Guards the cost of what Redis libraries send, on keys with a history and beside a blocked client."""

import contextlib
import math
import socket
from functools import partial
from unittest.mock import patch

import attrs
import hiredis
import pytest

from docs.measure.sequences import BLOCKED, SCRIPTS, SEQUENCES, commands_of
from dynacache.types import Instant
from tests.server import lockstep
from tests.server.bytecodes import by_build, check_budget, count_bytecodes
from tests.server.gateway.services import serve_with_redis

BUDGETS = {  # the bytecodes of all three nodes together, on Python 3.11
    "`MGET` of 10": by_build(107, 5_683),
    "`EXISTS`": by_build(3_751, 4_095),
    "`TTL`": by_build(4_045, 4_389),
    "`INCR` after `SET`": by_build(2_650, 17_044),
    "`INCR` and `EXPIRE` after `DEL`": by_build(2_992, 17_540),
    "`EXPIRE`": by_build(22_521, 27_352),
    "`GETEX`": by_build(39_528, 45_936),
    "Session: `HSET` and `EXPIRE`": by_build(3_491, 17_365),
    "Session: `HGETALL` and `EXPIRE`": by_build(47_965, 64_131),
    "Rate limit script": by_build(28_101, 37_121),
    "Lock and unlock": by_build(35_456, 66_150),
    "Task: push, pop and acknowledge": by_build(193_289, 260_441),
}


def exchange(cluster, connection, commands):
    connection.sendall(b"".join(hiredis.pack_command(tuple(words)) for words in commands))
    reader, replies = hiredis.Reader(), []
    for _ in range(1_000):
        cluster.settle()
        with contextlib.suppress(BlockingIOError):
            reader.feed(connection.recv(100_000, socket.MSG_DONTWAIT))
        while (reply := reader.gets()) is not False:
            replies.append(reply)
        if len(replies) == len(commands):
            break
    assert len(replies) == len(commands)
    assert "ReplyError" not in repr(replies)


def run(cluster, connection, trips, key):
    for trip in trips:
        exchange(cluster, connection, commands_of(trip, key))


@pytest.fixture(scope="module")
def running():
    with patch.object(lockstep, "serve", serve_with_redis), lockstep.lockstep() as (cluster, cache):
        lockstep.prepare(cluster)
        cluster.use_compiled_loops()
        # In a nearly empty store, every few writes begin a new period of eviction.
        cache.set_many({f"other:{number}": bytes(4_000) for number in range(200)})
        service = cluster.servers[0].services[0]
        shared = service._shared
        shared.timer = attrs.evolve(shared.timer, threshold_s=math.inf)  # counting makes every command slow
        with socket.create_connection(service.address) as connection, socket.create_connection(service.address) as idle:
            exchange(cluster, connection, [("SCRIPT", "LOAD", script) for script in SCRIPTS])
            idle.sendall(hiredis.pack_command(BLOCKED))
            exchange(cluster, connection, [["PING"]])
            cluster.settle()
            yield cluster, connection, shared


@pytest.mark.xdist_group("sequence bytecodes")
@pytest.mark.parametrize("name", SEQUENCES)
def test_a_sequence_stays_within_its_budget(running, name):
    cluster, connection, shared = running
    sequence, key = SEQUENCES[name], f"key{list(SEQUENCES).index(name)}"
    run(cluster, connection, [*sequence.history, *sequence.trips, *sequence.trips], key)
    shared.pins.last_until_s = 0.0  # as if the history were some seconds old
    shared.pins._hashes.clear()
    counts = []
    for _ in range(4):
        cluster.now = Instant(cluster.now.monotonic_s, cluster.now.wall_ms + 1)  # a renewal changes the TTL
        counts.append(count_bytecodes(cluster, partial(run, cluster, connection, sequence.trips, key))[1])
    assert len(shared.blocked) == 1
    check_budget(name, min(counts), BUDGETS[name])
