"""Measurements between the phases, while the users stand still."""

import itertools
import time
import uuid
from pathlib import Path

from tests.compare.books import KEYS, LONG_LIVED, MEMBERS
from tests.compare.rows import Kind

_ROUNDS = 7
_TRIALS = 8
_PLAYERS = range(50)
_BOARDS = [f"season:{number}" for number in KEYS]

_STORES = ("SET {} x", "HSET {} state x")
_ANNOUNCEMENTS = ("SET {} 1", "RPUSH {} 1", "SADD {} 1", "ZADD {} 1 1")
_LOOP = " ".join(f"d{number} a{number}" for number in range(-10, 10))
_SHAPES = {
    "once": "d0 a0 o1 o2 o3",
    "written again": "d0 a0 o1 o2 o3 d0",
    "loop": _LOOP,
    "loop after a write": f"o1 {_LOOP}",
}
"""Pipelines that store data (d), announce it (a) and write other keys (o)."""


def measure_keys(redis, books, record, pids):
    """Record the size of the long-lived keys, and what a write costs the nodes there and on new keys."""

    def cost_us(write, keys):
        began_ns = _cpu_ns(pids)
        pipeline = redis.pipeline(transaction=False)
        for member in MEMBERS:
            for key in keys:
                write(pipeline, key, member)
            pipeline.execute()
        books.tried += keys * len(MEMBERS)
        books.confirmed += keys * len(MEMBERS)
        return (_cpu_ns(pids) - began_ns) / 1000 / len(keys) / len(MEMBERS)

    for name, kind in LONG_LIVED.items():
        aged = [f"{name}:{number}" for number in KEYS]
        new = [f"{name}:{uuid.uuid4()}" for _ in KEYS]
        rounds = [(cost_us(kind.write, aged), cost_us(kind.write, new)) for _ in range(_ROUNDS)]
        aged_us, new_us = (sorted(costs)[1] for costs in zip(*rounds, strict=True))
        record.add(Kind.CPU_US, name, aged_us)
        record.add(Kind.AGED_CPU, name, 100 * aged_us / new_us)
        record.add(Kind.STORED_BYTES, name, _mean_bytes(redis, aged))


def _cpu_ns(pids):
    return sum(int(Path(f"/proc/{pid}/schedstat").read_text().split()[0]) for pid in pids)


def _mean_bytes(redis, keys):
    return sum(map(redis.memory_usage, keys)) / len(keys)


def count_players(redis):
    """Give every player of some leaderboards a point."""
    pipeline = redis.pipeline(transaction=False)
    for board, player in itertools.product(_BOARDS, _PLAYERS):
        pipeline.zincrby(board, 1, player)
    pipeline.execute()


def measure_players(redis, record):
    record.add(Kind.STORED_BYTES, "a leaderboard whose players all score", _mean_bytes(redis, _BOARDS))


def measure_order(reader, writer, books, record):
    """Record how often the announcement of a default pipeline is there before its data. ``writer`` is a connection."""
    for store, announcement, shape, _ in itertools.product(_STORES, _ANNOUNCEMENTS, _SHAPES, range(_TRIALS)):
        trial = books.new_name()
        texts = {"d": store, "a": announcement, "o": "SET {} x"}
        commands = [texts[key[0]].format(f"{key}:{trial}").split() for key in _SHAPES[shape].split()]
        writer.send_packed_command(writer.pack_commands([["MULTI"], *commands, ["EXEC"]]))
        end_s = time.monotonic() + 2
        while not _has_arrived(reader, announcement, f"a0:{trial}") and time.monotonic() < end_s:
            pass
        what = f"{store.split()[0]}, then {announcement.split()[0]}, {shape}"
        record.add(Kind.OUT_OF_ORDER, what, not reader.exists(f"d0:{trial}"))
        for _ in range(len(commands) + 2):
            with record.errors():
                writer.read_response()
    reader.flushdb()


def _has_arrived(reader, announcement, key):
    """Look as a worker would: it pops from a collection."""
    command = announcement.split()[0]
    look = {"SET": reader.exists, "RPUSH": reader.lpop, "SADD": reader.spop, "ZADD": reader.zpopmin}[command]
    return look(key)
