"""The local caches of unmodified Redis libraries, on three nodes of which one is killed."""

import asyncio
import contextlib
import os
import shutil
import subprocess

import cashews
import pytest
import redis
from cashews.backends.memory import Memory
from redis.cache import CacheConfig

import dynacache
from dynacache.common.wire.credentials import format_token, verifier_of
from tests.processes.nodes import HOST, founding, free_ports, nodes_in, until
from tests.server.gateway.resp.link import OK, Link, error_of, port_of

pytestmark = [pytest.mark.slow, pytest.mark.processes, pytest.mark.xdist_group("tracking")]

SECRET = "a-secret-for-the-nodes-of-this-test"
KEY = "cashews:price"
RUEIDIS = """package main

import ("bufio"; "context"; "fmt"; "os"; "time"; "github.com/redis/rueidis")

func main() {
    client, err := rueidis.NewClient(rueidis.MustParseURL(os.Args[1]))
    if err != nil { panic(err) }
    for keys := bufio.NewScanner(os.Stdin); keys.Scan(); {
        reply := client.DoCache(context.Background(), client.B().Get().Key(keys.Text()).Cache(), time.Hour)
        value, _ := reply.AsInt64()
        if !reply.IsCacheHit() { value = 0 }
        fmt.Println(value)
    }
}
"""


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    with nodes_in(tmp_path_factory.mktemp("tracking")) as nodes:
        options = ["--resp-port", "0", "--secret", SECRET, "--set", "resp.reported_version=7.4.0"]
        ports = free_ports(3)
        processes = [nodes.start(port, *founding(ports, port), *options) for port in ports]
        until(lambda: all(each.log("node.serving") for each in processes), 60, "the nodes serve")
        yield processes
        assert [each.said() for each in processes] == [""] * 3


@pytest.fixture
def rueidis_program(missing, tmp_path):
    go = shutil.which("go") or shutil.which("go", path="/usr/local/go/bin") or missing("go", "Go is not installed")
    (tmp_path / "main.go").write_text(RUEIDIS)
    environment = {**os.environ, "CGO_ENABLED": "0", "GOTOOLCHAIN": "local"}
    for step in ("mod init reader", "get github.com/redis/rueidis@v1.0.80"):
        done = subprocess.run([go, *step.split()], cwd=tmp_path, env=environment, capture_output=True, check=False)
        if done.returncode:
            missing("rueidis", f"rueidis cannot be installed: {done.stderr.decode()}")
    subprocess.run([go, "build"], cwd=tmp_path, env=environment, check=True)
    return tmp_path / "reader"


def link_to(process, password=SECRET):
    link = Link(port_of(process))
    until(lambda: not error_of(link("HELLO", 3, "AUTH", "default", password)), 30, "the password is accepted")
    return link


# Each reader yields a function that reads the key, and returns its value if that was a local hit.


@contextlib.contextmanager
def rueidis_reader(program, url):
    with subprocess.Popen([program, url], stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as process:

        def read():
            print(KEY, file=process.stdin, flush=True)
            return int(process.stdout.readline())

        yield read


@contextlib.contextmanager
def redis_py_reader(url):
    with redis.Redis.from_url(url, protocol=3, cache_config=CacheConfig()) as client:

        def read():
            before = list(client.get_cache().collection.values())
            value = client.get(KEY)
            after = list(client.get_cache().collection.values())
            return before and after and before[0] is after[0] and int(value)

        yield read


@contextlib.contextmanager
def cashews_reader(url):
    async def read():
        await asyncio.sleep(0.01)  # lets its listener run
        held = await local.get("price")
        await cache.get("price")
        return held

    local = Memory()
    cache = cashews.Cache()
    cache.setup(url, client_side=True, local_cache=local, suppress=False, socket_timeout=30)
    with asyncio.Runner() as runner:
        runner.run(cache.init())
        try:
            yield lambda: runner.run(read())
        finally:
            runner.run(cache.close())


def test_a_token_learns_no_key_outside_its_prefix(cluster):
    token = format_token(b"t" * 32)
    grant = {"name": "shop", "role": "read", "prefixes": ["shop:"], "hash": verifier_of(token).hex()}
    with link_to(cluster[0]) as writer, dynacache.Client(f"{HOST}:{cluster[0].port}", secret=SECRET) as cache:
        until(lambda: writer("EVAL", "return 1", 0) == 1, 30, "the cluster has agreed on its version")
        cache.command("token_create", grant)
        with link_to(cluster[0], token) as link:
            assert error_of(link("CLIENT", "TRACKING", "ON", "REDIRECT", writer("CLIENT ID")))
            assert link("CLIENT TRACKING ON BCAST") == OK

            def invalidated():
                assert writer.pipeline(["SET salary 1", "SET shop:price 1"]) == [OK, OK]
                _, (_, keys) = link.read()
                return isinstance(keys, list) and keys

            assert until(invalidated, 30, "a key is invalidated") == [b"shop:price"]


@pytest.mark.filterwarnings("ignore:Call to deprecated:DeprecationWarning")  # cashews calls redis-py
def test_libraries_get_local_hits_and_see_changes_through_another_node(rueidis_program, cluster):
    url = f"redis://:{SECRET}@{HOST}:{port_of(cluster[0])}/0"
    with link_to(cluster[1]) as writer, contextlib.ExitStack() as stack:
        readers = {
            "rueidis": stack.enter_context(rueidis_reader(rueidis_program, url)),
            "redis-py": stack.enter_context(redis_py_reader(url)),
            "cashews": stack.enter_context(cashews_reader(url)),
        }

        def change(price):
            until(lambda: writer("SET", KEY, price) == OK, 30, "the write is acknowledged")
            for name, read in readers.items():
                until(lambda read=read: read() == price, 30, f"{name} has {price} in its local cache")

        change(1)
        change(2)
        cluster[2].kill()
        change(3)
        change(4)
