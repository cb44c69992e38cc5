"""The sequences of commands that Redis libraries send, on keys with a history, and the CPU time that they take.

``tests/server/gateway/test_sequence_bytecodes.py`` gives each of them a budget.
"""

import hashlib
import operator
import time
from collections.abc import Callable, Sequence
from contextlib import ExitStack
from functools import partial
from typing import Final

import attrs
import redis

from dynacache.cli.bench.options import BenchOptions
from dynacache.cli.bench.redis_servers import start_redis
from dynacache.cli.bench.rounds import OURS, REDIS, run_rounds
from dynacache.cli.bench.systems import our_cluster
from dynacache.cli.harness.resources import cpu_seconds

_KEY_COUNT: Final = 32
_PASSES: Final = 8
_VALUE: Final = "v" * 200
_TASK: Final = "t" * 900
_SESSION: Final = " ".join(f"field{number} {'x' * 12}" for number in range(9))
_UNLOCK: Final = "if redis.call('GET', KEYS[1]) == ARGV[1] then return redis.call('DEL', KEYS[1]) end return 0"
_COUNT: Final = "local n = redis.call('INCR', KEYS[1]) if n == 1 then redis.call('EXPIRE', KEYS[1], 900) end return n"
SCRIPTS: Final = (_UNLOCK, _COUNT)
BLOCKED: Final = ("BRPOP", "idle", "0")
"""Another client waits in this command all the time, as an idle worker does."""


@attrs.frozen
class CommandSequence:
    """Round trips, whose commands are separated by semicolons. ``KEY`` stands for a key."""

    history: Sequence[str]
    trips: Sequence[str]


def commands_of(trip: str, key: str) -> list[list[str]]:
    """Return the words of each command of a round trip."""
    return [command.replace("KEY", key).split() for command in trip.split(";")]


def _call(script: str) -> str:
    return f"EVALSHA {hashlib.sha1(script.encode(), usedforsecurity=False).hexdigest()} 1 KEY"


_STORED: Final = [f"SET KEY {_VALUE} EX 900", "EXPIRE KEY 900"]
_DELETED: Final = ["INCR KEY", "DEL KEY"]
_RENEWED_SESSION: Final = ["HSET KEY old 1", "DEL KEY", f"HSET KEY {_SESSION}; EXPIRE KEY 900"]
SEQUENCES: Final = {
    "`MGET` of 10": CommandSequence(
        ["; ".join(f"SET KEY:{number} {_VALUE}" for number in range(10))],
        ["MGET " + " ".join(f"KEY:{number}" for number in range(10))],
    ),
    "`EXISTS`": CommandSequence(_STORED, ["EXISTS KEY"]),
    "`TTL`": CommandSequence(_STORED, ["TTL KEY"]),
    "`INCR` after `SET`": CommandSequence(["SET KEY 0"], ["INCR KEY"]),
    "`INCR` and `EXPIRE` after `DEL`": CommandSequence(_DELETED, ["INCR KEY; EXPIRE KEY 900"]),
    "`EXPIRE`": CommandSequence(_STORED, ["EXPIRE KEY 900"]),
    "`GETEX`": CommandSequence(_STORED, ["GETEX KEY EX 900"]),
    "Session: `HSET` and `EXPIRE`": CommandSequence(_RENEWED_SESSION, ["MULTI; HSET KEY seen 1; EXPIRE KEY 900; EXEC"]),
    "Session: `HGETALL` and `EXPIRE`": CommandSequence(_RENEWED_SESSION, ["MULTI; HGETALL KEY; EXPIRE KEY 900; EXEC"]),
    "Rate limit script": CommandSequence(_DELETED, [_call(_COUNT)]),
    "Lock and unlock": CommandSequence(_DELETED, ["SET KEY token NX PX 30000", f"{_call(_UNLOCK)} token"]),
    "Task: push, pop and acknowledge": CommandSequence(
        ["LPUSH KEY old", "RPOP KEY"],
        [
            f"LPUSH KEY {_TASK}",
            "BRPOP KEY KEY:3 KEY:6 KEY:9 1",
            f"MULTI; ZADD KEY:index 1 tag; HSET KEY:unacked tag {_TASK}; EXEC",
            "MULTI; ZREM KEY:index tag; HDEL KEY:unacked tag; EXEC",
        ],
    ),
}


@attrs.frozen
class _System:
    links: list[redis.Connection]
    pids: list[int]

    def run(self, trips: Sequence[str], keys: Sequence[str]) -> None:
        """Send the round trips for each key, on all connections at once. Raises ``redis.ResponseError``."""
        for start in range(0, len(keys), len(self.links)):
            for trip in trips:
                sent = [(link, commands_of(trip, key)) for link, key in zip(self.links, keys[start:], strict=False)]
                for link, commands in sent:
                    link.send_packed_command(link.pack_commands(commands))
                for link, commands in sent:
                    for _ in commands:
                        link.read_response()

    def cost_us(self, trips: Sequence[str], keys: Sequence[str]) -> float:
        """Return the CPU time of all servers for one sequence."""
        began_s = sum(map(cpu_seconds, self.pids))
        self.run(trips, keys)
        time.sleep(0.005)  # replication counts too
        return (sum(map(cpu_seconds, self.pids)) - began_s) / len(keys) * 1e6


def _connect(stack: ExitStack, port: int, pids: list[int], link_count: int) -> _System:
    worker, *links = [redis.Connection(host="127.0.0.1", port=port) for _ in range(1 + link_count)]
    for link in (worker, *links):
        stack.callback(link.disconnect)
    for script in SCRIPTS:
        worker.send_command("SCRIPT", "LOAD", script)
        worker.read_response()
    worker.send_command(*BLOCKED)
    return _System(links, pids)


def measure_sequences(options: BenchOptions) -> dict[str, dict[str, list[float]]]:
    """Return the CPU microseconds by sequence and system."""
    with our_cluster(options, resp=True) as cluster, ExitStack() as stack:
        theirs = start_redis(cluster.group)
        systems = {
            name: _connect(stack, port, [child.pid for child in children], options.connections)
            for name, port, children in (
                (OURS, cluster.resp_ports[0], cluster.children),
                (REDIS, theirs.ports[0], theirs.children),
            )
        }
        cases: dict[str, dict[str, Callable[[], float]]] = {}
        for number, (title, sequence) in enumerate(SEQUENCES.items()):
            keys = [f"sequence{number}:{at}" for at in range(_KEY_COUNT)]
            for system in systems.values():
                system.run([*sequence.history, *sequence.trips], keys)
            cases[title] = {
                name: partial(system.cost_us, sequence.trips, keys * _PASSES) for name, system in systems.items()
            }
        return run_rounds(cases, options.rounds_wanted, operator.call)
