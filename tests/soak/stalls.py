"""Faults that are too mild to excuse a lost job, or a lock with two winners.

The usual load seldom has two requests on one key in the same millisecond. So these faults add their own, each sent
through several workers before any reply is read.
"""

import contextlib
import itertools
import time

import redis

import dynacache
from tests.soak.clients import KEPT, NATIVE_PORT, REDIS_PORT
from tests.soak.cluster import PATIENCE_S, WORKERS, SoakFailed
from tests.soak.history import SILENT_S

_STALLS_S = (0.7, 1.7)
"""Between the replica timeout and silence, and between silence and the write timeout."""
_AWAITED_S = 2.7
"""docs/reference/guarantees.md: how long a forwarded pop is awaited."""
_QUEUES = 24
_RACING_S = 1.0
_SLOW_CYCLES = 10


def stall(cluster, machine, random):
    others = [worker for worker in WORKERS if worker.machine != machine]
    address = f"{cluster.lab.address(others[0].machine)}:{NATIVE_PORT}"
    with (
        connected(cluster, WORKERS) as racers,
        connected(cluster, itertools.islice(itertools.cycle(others), _QUEUES)) as takers,
        dynacache.Client(address, secret=cluster.endpoint.secret, namespace=KEPT, timeout=60) as kept,
    ):
        for seconds in (*_STALLS_S, random.uniform(0.3, 2.5)):
            keys = [f"stall:{random.random()}" for _ in takers]
            for key in keys:
                kept.list(key).push_right(b"job", ttl=600)
            began = time.monotonic()
            with cluster.paused(machine):
                for taker, key in zip(takers, keys, strict=True):
                    taker.send_command("LPOP", key)
                time.sleep(seconds)
            pops = [(_reply(taker), time.monotonic() - began) for taker in takers]
            ask_all(racers, "PING")
            race_for(_RACING_S, racers, random, f"after a stall of {seconds:.1f} s")
            for key, (reply, took_s) in zip(keys, pops, strict=True):
                if problem := pop_problem(reply, took_s, kept.list(key).range(level="strict_quorum")):
                    raise SoakFailed(f"{problem} in a stall of {seconds:.1f} s: LPOP {key} -> {reply}")


def pop_problem(reply, took_s, queued):
    """Check the pop of a queue's only job."""
    if reply == b"job":
        return "a delivered job stayed queued" if queued else None
    if "UNCERTAIN" in str(reply):
        return None if took_s >= _AWAITED_S else "a pop was given up while it could still run"
    return None if queued else "a job was lost"


def slow_down(cluster, machine, random):
    """The machine stops for 0.3 s at a time, and runs only until it has answered a race."""
    with connected(cluster, WORKERS) as racers:
        for _ in range(_SLOW_CYCLES):
            with cluster.paused(machine):
                time.sleep(0.3)
            race_for(0.05, racers, random, "with a slow machine")


def drain(cluster, machine, random):
    with connected(cluster, [worker for worker in WORKERS if worker.machine != machine]) as racers:
        for option in ("--wait", "--undo"):
            command = cluster.start_command(machine, "cluster", "drain", machine, option)
            cluster.wait_until(lambda command=command: not command.running, f"drain {option} ends")
            if command.process.returncode:
                raise SoakFailed(f"drain {option} failed: {command.said()}")
            race_for(_RACING_S, racers, random, f"after drain {option}")


def race_for(seconds, racers, random, when):
    prefix = f"lock:{random.random()}"
    end = time.monotonic() + seconds
    for number in itertools.count():
        began = time.monotonic()
        replies = ask_all(racers, "SET", f"{prefix}:{number}", 1, "NX", "EX", 60)
        if problem := race_problem(replies, time.monotonic() - began):
            raise SoakFailed(f"{problem} {when}, in race {number}: {replies}")
        if time.monotonic() > end:
            return
        time.sleep(0.01)


def race_problem(replies, took_s):
    """Check the replies to SET NX on a new key. Only a race that met a silent node may have two winners."""
    if replies.count(b"OK") > 1 and took_s < SILENT_S:
        return "a lock had two winners"
    return None if any(replies) else "a free lock had no winner"


def ask_all(connections, *command):
    for each in connections:
        each.send_command(*command)
    return [_reply(each) for each in connections]


def _reply(connection):
    try:
        return connection.read_response()
    except redis.RedisError as error:
        return error


@contextlib.contextmanager
def connected(cluster, workers):
    options = {"db": int(KEPT), "password": cluster.endpoint.secret, "socket_timeout": PATIENCE_S}
    connections = [
        redis.Connection(cluster.lab.address(each.machine), REDIS_PORT + each.index, **options) for each in workers
    ]
    try:
        for each in connections:
            each.connect()
        yield connections
    except (redis.RedisError, dynacache.DynacacheError) as error:
        cluster.watch()
        raise SoakFailed(f"a call failed while every machine was running: {error!r}") from error
    finally:
        for each in connections:
            each.disconnect()
