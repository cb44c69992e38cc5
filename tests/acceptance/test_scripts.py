"""Lua scripts on three real nodes: compared with redis-server, and in a strong namespace.

``DYNACACHE_TEST_SEEDS=20`` runs more random scripts.
"""

import os
import time
from concurrent.futures import ThreadPoolExecutor
from random import Random

import pytest

import dynacache
from dynacache.cli.bench.redis_servers import start_server
from dynacache.cli.harness.processes import ProcessGroup, free_ports
from tests.acceptance.lua_scripts import FIXED, PATTERNS, random_script, random_text_and_pattern
from tests.processes.nodes import HOST, PATIENT_NODE, nodes_in, until
from tests.server.gateway.resp.link import Link, error_of, port_of

pytestmark = [pytest.mark.slow, pytest.mark.processes]

SEEDS = int(os.environ.get("DYNACACHE_TEST_SEEDS", "2").split()[-1])
KEYS = ["{tag}a", "{tag}b"]
CONTENTS = """
local contents = {}
for _, key in ipairs(KEYS) do
    local kind = redis.call('type', key).ok
    local read = ({
        none = {'exists', key}, string = {'get', key}, list = {'lrange', key, 0, -1}, set = {'sort', key, 'alpha'},
        hash = {'hmget', key, 'a', 'b', 'n', 7, 10, 'text'}, zset = {'zrange', key, 0, -1, 'withscores'},
    })[kind]
    contents[#contents + 1] = {kind, redis.call(unpack(read)), math.ceil(redis.call('ttl', key) / 1000)}
end
return contents
"""


@pytest.fixture(scope="module")
def redis_port(redis_server_path):
    with ProcessGroup() as group:
        (port,) = free_ports(1)
        start_server(group, port)
        yield port


@pytest.fixture(scope="module")
def resp_ports(tmp_path_factory):
    with nodes_in(tmp_path_factory.mktemp("scripts")) as nodes:
        yield [port_of(process) for process in nodes.found(free_ports(3), "--resp-port", "0", *PATIENT_NODE)]


def compare(ports, redis_port, protocol, commands):
    """Send each command to the next node and to Redis, and return those whose replies differ."""
    links = [Link(port, protocol) for port in (*ports, redis_port)]
    try:
        replies = [(each, links[at % 3](each), links[3](each)) for at, each in enumerate(commands)]
    finally:
        for link in links:
            link.close()
    return [(command, ours, theirs) for command, ours, theirs in replies if ours != theirs]


def with_contents(script):
    return [["EVAL", script, 2, *KEYS, 10, "text"], ["EVAL", CONTENTS, 2, *KEYS]]


@pytest.mark.parametrize("protocol", [2, 3])
def test_fixed_scripts_agree_with_redis(resp_ports, redis_port, protocol):
    commands = [command for script in FIXED for command in (["DEL", *KEYS], *with_contents(script))]
    assert compare(resp_ports, redis_port, protocol, commands) == []


@pytest.mark.parametrize("seed", range(SEEDS))
def test_random_scripts_agree_with_redis(resp_ports, redis_port, seed):
    random, commands = Random(seed), []
    for number in range(200):
        commands += [["EVAL", "redis.call('del', unpack(KEYS))", 2, *KEYS]] * (number % 4 == 0)
        commands += with_contents(random_script(random, len(KEYS)))
        commands += [["EVAL", PATTERNS, 0, *random_text_and_pattern(random)] for _ in range(2)]
    assert compare(resp_ports, redis_port, 2 + seed % 2, commands) == []


def test_script_commands_agree_with_redis(resp_ports, redis_port):
    one, write = "e0e1f9fabfc9d4800c877a703b823ac0578ff8db", "return redis.call('set', KEYS[1], 1)"
    commands = [
        *("SCRIPT FLUSH", f"EVALSHA {one} 0", ["SCRIPT", "LOAD", "return 1"], *[f"EVALSHA {one.upper()} 0"] * 3),
        *(f"evalsha_ro {one} 1 a b", f"SCRIPT EXISTS {one} a {'0' * 40} {one}", "SCRIPT FLUSH async"),
        *(*[f"SCRIPT EXISTS {one}"] * 3, ["EVAL", "return 1", 0], *[f"EVALSHA {one} 0"] * 3),
        *("EVAL a -1", "EVAL a 2 b", "EVAL a b", "EVAL a", "EVALSHA a -1", f"EVALSHA {one} 5", "SCRIPT LOAD +"),
        *("SCRIPT FLUSH a", "SCRIPT KILL", "SCRIPT EXISTS", ["EVAL_RO", write, 1, "a"], ["EVAL_RO", "#!lua\n", 0]),
    ]
    assert compare(resp_ports, redis_port, 2, commands) == []


def test_scripts_in_a_transaction_agree_with_redis(resp_ports, redis_port):
    add = "return redis.call('incrby', KEYS[1], ARGV[1])"
    with Link(resp_ports[0]) as ours, Link(redis_port) as theirs:
        sha = theirs("SCRIPT", "LOAD", add)
        queued = ["SET n 1", ["EVAL", add, 1, "n", 2], ["EVALSHA", sha, 1, "n", "a"], ["EVALSHA", sha, 1, "n", 4]]
        commands = [["SCRIPT", "LOAD", add], "MULTI", *queued, f"EVALSHA {'0' * 40} 0", "GET n", "EXEC"]
        assert ours.pipeline(commands) == theirs.pipeline(commands)


def test_a_script_is_linearizable_in_a_strong_namespace(tmp_path):
    """Each script replaces a number with the next one, also while the key's first owner is killed."""
    step = "local n = (redis.call('get', KEYS[1]) or 0) + 1 redis.call('set', KEYS[1], n) return n"
    look = "return (redis.call('get', KEYS[1]) or 0) + 0"
    seen, unknown = [], []

    def work(port, count):
        with Link(port) as link:
            link("SELECT ledger")
            for number in range(count):
                script, began = look if number % 3 == 0 else step, time.monotonic()
                reply = link("EVAL", script, 1, "n")
                if error_of(reply):
                    assert error_of(reply).split()[0] in ("UNCERTAIN", "TRYAGAIN", "CLUSTERDOWN"), reply
                    unknown.append(script)
                else:
                    seen.append((began, time.monotonic(), reply, script is step))

    with nodes_in(tmp_path) as nodes, ThreadPoolExecutor(6) as pool:
        processes = nodes.found(free_ports(3), "--resp-port", "0", *PATIENT_NODE)
        ports = [port_of(process) for process in processes]
        with dynacache.Client(f"{HOST}:{processes[0].port}", timeout=30) as client:
            client.namespace("ledger").configure({"mode": "strong"})
            first_owner = client.namespace("ledger").owners("n")["owners"][0]
        list(pool.map(work, ports * 2, [60] * 6))
        assert unknown == []
        (victim,) = [process for process in processes if process.report()["node"] == first_owner]
        running = [pool.submit(work, port_of(each), 60) for each in processes * 3 if each is not victim]
        until(lambda: len(seen) > 400, 60, "the second round has begun")
        victim.kill()
        for each in running:
            each.result()

    written = [number for _, _, number, is_step in seen if is_step]
    assert len(set(written)) == len(written) > 300
    assert max(written) <= len(written) + unknown.count(step)
    for began, _, number, is_step in seen:
        assert number >= max((other for _, ended, other, _ in seen if ended < began), default=0) + is_step
