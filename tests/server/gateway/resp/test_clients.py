"""Unmodified Redis clients and frameworks, with all nodes up and while another node is killed."""

import itertools
import subprocess
import threading
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest
import redis
from django.core.cache.backends.redis import RedisCache
from flask import Flask
from flask_caching import Cache

from tests.processes.nodes import HOST, free_ports, until
from tests.server.gateway.resp.link import port_of

pytestmark = [pytest.mark.slow, pytest.mark.processes]

RUBY = """
require "redis"
redis = Redis.new(host: "127.0.0.1", port: ARGV[0].to_i, db: 5, timeout: 60)
key = "ruby:#{ARGV[1]}"
redis.set(key, "é", ex: 100)
redis.mapped_hmset("#{key}:h", "a" => "1")
counted = redis.multi { |both| both.incr("#{key}:n"); both.expire("#{key}:n", 100) }
p [redis.get(key).bytes, redis.hgetall("#{key}:h").to_a, counted, redis.scan_each(match: "#{key}:*").to_a.size]
"""


def _run(*command):
    done = subprocess.run(list(map(str, command)), capture_output=True, text=True, timeout=100, check=False)
    if "UNCERTAIN" in done.stdout + done.stderr:
        raise redis.ResponseError("UNCERTAIN")
    assert (done.returncode, done.stderr) == (0, "")
    return done.stdout


def use_redis_py(port, name):
    with redis.Redis(HOST, port, protocol=2 + name % 2, socket_timeout=60) as client:
        key = f"py:{name}"
        assert client.set(key, "a", ex=100, nx=True)
        assert client.pipeline().get(key).hset(f"{key}:h", mapping={"a": 1}).hgetall(f"{key}:h").execute() == [
            b"a",
            1,
            {b"a": b"1"},
        ]
        assert client.zadd(f"{key}:z", {"a": 1.5}) == 1
        assert client.zscore(f"{key}:z", "a") == 1.5

        def double(pipeline):
            value = pipeline.get(key)
            pipeline.multi()
            pipeline.set(key, value * 2)

        client.transaction(double, key)
        assert (client.getdel(key), client.info()["redis_mode"]) == (b"aa", "standalone")


def use_django(port, name):
    cache = RedisCache(f"redis://{HOST}:{port}/6", {"KEY_PREFIX": str(name), "OPTIONS": {"socket_timeout": 60}})
    try:
        cache.set("user", {"name": "Ada"})
        assert (cache.get("user"), cache.add("user", 1), cache.add("n", 1), cache.incr("n", 4)) == (
            {"name": "Ada"},
            False,
            True,
            5,
        )
        cache.set_many({"a": [1], "b": None}, timeout=100)
        assert cache.get_many(["a", "b", "c"]) == {"a": [1], "b": None}
        assert (cache.touch("a", None), cache.delete("a"), cache.has_key("a")) == (True, True, False)
    finally:
        cache._cache.get_client().connection_pool.disconnect()


def use_flask(port, name):
    app, calls = Flask(__name__), []
    config = {
        "CACHE_TYPE": "RedisCache",
        "CACHE_REDIS_URL": f"redis://{HOST}:{port}/7?socket_timeout=60",
        "CACHE_KEY_PREFIX": f"{name}:",
    }
    cache = Cache(app, config=config)

    @app.route("/")
    @cache.cached(timeout=100)
    def page():
        calls.append(1)
        return f"call {len(calls)}"

    try:
        assert [app.test_client().get("/").text for _ in range(2)] == ["call 1"] * 2
        cache.set_many({"a": 1, "b": [2]})
        assert (cache.get_many("a", "b"), cache.add("a", 2), cache.clear(), cache.get("a")) == (
            [1, [2]],
            False,
            True,
            None,
        )
    finally:
        cache.cache._write_client.connection_pool.disconnect()


@pytest.fixture(scope="module")
def clients(redis_server_path, missing):
    """Functions of a port and a number that makes their keys unique."""
    tools = Path(redis_server_path).parent
    if subprocess.run("ruby -e 'require \"redis\"'", shell=True, capture_output=True, check=False).returncode:
        missing("ruby", "Ruby's Redis client is not installed (Debian: apt-get install ruby ruby-redis)")

    def use_cli(port, name):
        assert _run(tools / "redis-cli", "-p", port, "RPUSH", f"cli:{name}", "a", "b") == "2\n"
        assert _run(tools / "redis-cli", "-3", "-p", port, "LRANGE", f"cli:{name}", 0, -1) == "a\nb\n"

    def use_benchmark(port, _):
        tests = ["-t", "ping,set,get,mset", "-n", 100, "-c", 4, "-P", 2, "-r", 1000, "--csv"]
        assert len(_run(tools / "redis-benchmark", "-p", port, *tests).splitlines()) == 6

    def use_ruby(port, name):
        assert _run("ruby", "-e", RUBY, port, name) == '[[195, 169], [["a", "1"]], [1, true], 2]\n'

    return [use_redis_py, use_django, use_flask, use_cli, use_benchmark, use_ruby]


def test_clients_work_before_while_and_after_another_node_is_killed(nodes, clients):
    first, _, victim = nodes.found(free_ports(3), "--resp-port", "0")
    port, names, is_dead = port_of(first), itertools.count(), threading.Event()
    for use in clients:
        use(port, next(names))
    started = []

    def keep_using(use):
        """A write that was in flight at the killed node may be reported as uncertain. Nothing else may fail."""
        while not is_dead.is_set():
            started.append(use)
            try:
                use(port, next(names))
            except redis.ResponseError as error:
                assert "UNCERTAIN" in str(error)  # noqa: PT017
                assert is_dead.wait(60)

    with ThreadPoolExecutor(len(clients)) as pool:
        running = [pool.submit(keep_using, use) for use in clients]
        try:
            until(lambda: set(started) == set(clients) and len(started) > 2 * len(clients), 60, "all are busy")
            victim.kill()
        finally:
            is_dead.set()
        for each in running:
            each.result()
    for use in clients:
        use(port, next(names))
