"""Two clusters get the same pipelines, one with all fast paths and one with none."""

import socket
import sys
from contextlib import ExitStack
from random import Random
from unittest.mock import patch

import pytest

from dynacache import Client
from dynacache.cli.bench.load.resp import encode_command
from tests.processes import nodes as processes
from tests.processes.nodes import HOST, PATIENT_NODE, filled, founding, free_ports

WITHOUT_FAST_PATHS = """
import runpy
from dynacache.common import fast_paths
fast_paths.enabled = False
runpy.run_module("dynacache", run_name="__main__")
"""
KEY_COUNT = 12
ROUNDS = 120
COMMANDS = {  # each key keeps one type, or few commands would reach a fast path
    "text": ["GET K", "GET K", "SET K M", "SET K M EX 900", "SET K M NX", "SETNX K M", "SET K M XX", "DEL K"],
    "count": ["INCR K", "INCR K", "DECRBY K N", "GET K", "INCR K;EXPIRE K 900", "MULTI;INCR K;EXPIRE K 900;EXEC"],
    "hash": ["HSET K M N", "HSET K M N", "HINCRBY K M N", "HSET K M N;EXPIRE K 900", "HGET K M", "HDEL K M"],
    "set": ["SADD K M", "SADD K M", "SISMEMBER K M", "SREM K M", "SCARD K"],
    "sorted": ["ZADD K N M", "ZINCRBY K N M", "ZRANGE K 0 -1 WITHSCORES", "ZREM K M"],
    "list": ["LPUSH K M", "RPUSH K M", "LRANGE K 0 -1", "RPOP K"],
}
ANY_TYPE = ["DEL K", "INCR K", "SADD K M", "SET K M NX", "EXISTS K"]
DIRECT_COUNTERS = ["direct_sets", "direct_additions"]
END = b"$3\r\nend\r\n"


def draw_key(random, kind, round_number):
    """Fresh keys keep coming, so that many writes are the first of their key."""
    return f"{kind}:{round_number // 4 + random.randrange(KEY_COUNT)}"


def draw_pipeline(random, round_number):
    kinds = random.sample(sorted(COMMANDS), random.choice([1, 1, 3]))
    only_form = random.choice([None, 0, 2, 4])  # the compiled loop takes only an input of similar commands
    for _ in range(random.choice([1, 1, 4, 16])):
        kind = random.choice(kinds)
        forms = COMMANDS[kind]
        form = random.choice(forms) if only_form is None else forms[only_form % len(forms)]
        if random.random() < 0.03:
            form = random.choice(ANY_TYPE)
        words = {"K": draw_key(random, kind, round_number), "M": f"m{random.randrange(5)}", "N": random.randrange(9)}
        for command in form.split(";"):
            yield [str(words.get(word, word)).encode() for word in command.split()]


def exchange(connection, commands):
    """Return the encoded replies. The command that marks their end comes after the first of them."""
    connection.sendall(b"".join(encode_command(*command) for command in commands))
    output = connection.recv(1 << 16)
    connection.sendall(encode_command(b"ECHO", b"end"))
    while not output.endswith(END):
        received = connection.recv(1 << 16)
        assert received, commands
        output += received
    return output


def native_calls(random, cache, round_number):
    name, count, fields = (draw_key(random, f"native {kind}", round_number) for kind in ("text", "count", "hash"))
    return [
        cache.add(name, round_number, ttl=900).applied,
        cache.get(name, level="quorum"),
        cache.increment(count, ttl=random.choice([None, 900])),
        cache.hash(fields).set(f"m{random.randrange(5)}", round_number),
    ]


def history(nodes, node_count):
    """Start a cluster, and return all its replies and how often it has taken the direct paths."""
    ports = free_ports(2 * node_count)
    ports, redis_ports = ports[:node_count], ports[node_count:]
    started = [
        nodes.start(port, *founding(ports, port), "--resp-port", str(redis_port), *PATIENT_NODE)
        for port, redis_port in zip(ports, redis_ports, strict=True)
    ]
    nodes.agree(started)
    for process in started:
        filled(process)
    random = Random(node_count)
    replies = []
    with ExitStack() as stack:
        cache = stack.enter_context(Client([f"{HOST}:{port}" for port in ports], timeout=30))
        connections = [stack.enter_context(socket.create_connection((HOST, port), 30)) for port in redis_ports]
        for round_number in range(ROUNDS):
            for connection in connections:
                commands = list(draw_pipeline(random, round_number))
                replies.append((commands, exchange(connection, commands)))
            replies.append(native_calls(random, cache, round_number))
    statistics = [process.report("statistics") for process in started]
    return replies, [sum(each[name] for each in statistics) for name in DIRECT_COUNTERS]


def without_fast_paths(*arguments):
    return [sys.executable, "-c", WITHOUT_FAST_PATHS, *arguments]


@pytest.mark.slow
def test_the_switch_changes_no_reply(nodes):
    """Of four nodes, one has no replica of a key."""
    fast, fast_counts = history(nodes, 4)
    with patch.multiple(processes, can_fork=lambda: False, dynacache_command=without_fast_paths):
        general, general_counts = history(nodes, 4)
    for ours, theirs in zip(fast, general, strict=True):
        assert ours == theirs
    assert all(fast_counts)
    assert not any(general_counts)
