"""The longest TTLs, keys and tags pass through hints, repair, state transfer, the log and a backup."""

import shutil

import pytest
import redis

import dynacache
from dynacache.cli.app import run
from dynacache.core.observability.restart_gate import why_incomplete
from tests.processes.nodes import HOST, PATIENT_NODE, founding, free_ports, until

pytestmark = [pytest.mark.processes, pytest.mark.slow]

CENTURY_S = 100 * 365 * 86_400
CLIENT_TTL_S = 2**30
NAMESPACE = "n" * 64
TAGS = [f"{number:0128}" for number in range(64)]
WRITES = {
    "SET": ["v"],
    "INCR": [],
    "HSET": ["f", "v"],
    "SADD": ["m"],
    "RPUSH": ["e"],
    "ZADD": [1, "m"],
    "SETBIT": [7, 1],
    "PFADD": ["i"],
}


def longest(name):
    return name.ljust(1024, "k")


def client_of(node):
    return dynacache.Client(f"{HOST}:{node.port}", timeout=60, retries=dynacache.RetryPolicy(attempts_limit=60))


def write(node, resp_port):
    with redis.Redis(HOST, resp_port, socket_timeout=60) as client:
        for command, arguments in WRITES.items():
            client.execute_command(command, longest(command), *arguments)
            client.expire(longest(command), CENTURY_S)
        client.set("dated", "v", exat=2**40)
        client.set("shortest", "v", px=1)
        client.set("deleted", "v", ex=CENTURY_S)
        client.delete("deleted")
    with client_of(node) as root:
        cache = root.namespace(NAMESPACE)
        cache.configure({"default_ttl_ms": 1000 * CENTURY_S})
        cache.set(longest("value"), "v", tags=TAGS)
        cache.set(longest("sliding"), "v", tags=TAGS, ttl=CLIENT_TTL_S, sliding=True)
        cache.set_of(longest("set")).add("m", tags=TAGS)


def check(node):
    with client_of(node) as root:
        for key in [*map(longest, WRITES), "dated"]:
            assert root.ttl(key) == pytest.approx(CENTURY_S, abs=600), key[:10]
        assert root.get_many([longest("SET"), "shortest", "deleted"]).keys() == {longest("SET")}
        cache = root.namespace(NAMESPACE)
        for name, ttl_s in {"value": CENTURY_S, "sliding": CLIENT_TTL_S, "set": CENTURY_S}.items():
            found = cache.fetch(longest(name))
            assert found.ttl == pytest.approx(ttl_s, abs=600), name
            assert len(found.tags) == len(TAGS)


def stop(*processes):
    for process in processes:
        process.terminate()
    assert all(process.exit_code() == 0 for process in processes)


@pytest.mark.parametrize("way", ["hints", "repair", "transfer"])
def test_a_returning_node_receives_and_logs_them(nodes, tmp_path, way):
    *ports, resp_port = free_ports(4)

    def start(index):
        options = [*founding(ports, ports[index]), *PATIENT_NODE, f"--data-dir={tmp_path / str(index)}"]
        options += ["--set=network.stop_wait_s=0"]
        options += [] if way == "hints" else ["--set=hints.target_limit_count=1"]
        options += [] if index else [f"--resp-port={resp_port}"]
        return nodes.start(ports[index], *options)

    first, second, away = map(start, range(3))
    nodes.agree([first, second, away])
    stop(away)
    write(first, resp_port)
    if way == "transfer":
        shutil.rmtree(tmp_path / "2")
    returned = start(2)
    until(lambda: why_incomplete(returned.report("ready") or {}) is None, 90, "the node is complete")
    stop(first, second, returned)
    alone = start(2)
    until(lambda: (alone.report("ready") or {}).get("ready"), 60, "the node has loaded its log")
    check(alone)


def test_a_backup_keeps_them(nodes, tmp_path):
    source_port, target_port, resp_port = free_ports(3)
    (source,) = nodes.found([source_port], f"--resp-port={resp_port}")
    (target,) = nodes.found([target_port])
    write(source, resp_port)
    for action, port in (("create", source_port), ("restore", target_port)):
        assert run(["backup", action, str(tmp_path / "backups"), f"--server={HOST}:{port}", "--timeout=60"]) == 0
    check(target)
