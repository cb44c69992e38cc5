"""The manual's client for Node runs on three real nodes, and shares values with the Python client."""

import json
import shutil
import signal
import subprocess
from datetime import UTC, datetime

import pytest

import dynacache
from dynacache.cli.app import run
from dynacache.common.wire.credentials import format_token
from tests.pages import ROOT
from tests.processes.nodes import HOST, founding, free_ports, nodes_in, until

pytestmark = [pytest.mark.processes, pytest.mark.xdist_group("node example")]

SECRET = "a secret of the Node example"
DRIVER = """
import { createInterface } from "node:readline";
import { Client } from "./client.mjs";

let cache;
for await (const line of createInterface({ input: process.stdin })) {
  const failed = (error) => [error.code, error.outcome ?? error.stack];
  console.log(JSON.stringify((await eval(`(async () => ${line})()`).catch(failed)) ?? null));
}
cache.close();
"""


@pytest.fixture(scope="module")
def installed(tmp_path_factory, missing):
    if not (shutil.which("node") and shutil.which("npm")):
        missing("node", "node or npm is not installed (Debian: apt-get install nodejs npm)")
    folder = tmp_path_factory.mktemp("example")
    for name in ("client.mjs", "package.json"):
        shutil.copy(ROOT / "docs/examples/node" / name, folder)
    (folder / "driver.mjs").write_text(DRIVER)
    options = ["--prefer-offline", "--ignore-scripts", "--no-audit", "--no-fund"]
    subprocess.run(["npm", "install", *options], cwd=folder, check=True)
    return folder


@pytest.fixture
def js(installed):
    """Evaluates an expression in Node. An error is returned as its code and its outcome."""
    node = subprocess.Popen(
        ["node", "driver.mjs"], cwd=installed, stdin=subprocess.PIPE, stdout=subprocess.PIPE, encoding="utf-8"
    )

    def evaluate(expression):
        print(expression, file=node.stdin, flush=True)
        return json.loads(node.stdout.readline())

    try:
        yield evaluate
        node.communicate(timeout=30)
        assert node.returncode == 0
    finally:
        node.kill()


@pytest.fixture(scope="module")
def addresses(tmp_path_factory):
    """Three nodes that require the secret."""
    folder = tmp_path_factory.mktemp("nodes")
    (folder / "secret").write_text(SECRET)
    ports = free_ports(3)
    with nodes_in(folder) as nodes:
        started = [nodes.start(port, *founding(ports, port), "--secret-file", str(folder / "secret")) for port in ports]
        until(lambda: all(map(is_linked, started)), 60, "the nodes are linked")
        yield [f"{HOST}:{port}" for port in ports]


def is_linked(process):
    try:
        with process.call(secret=SECRET) as caller:
            status = caller.report()
    except (OSError, EOFError, AssertionError, dynacache.DynacacheError):
        return False
    return status["ready"] and sum(member["linked"] for member in status["members"]) == 3


def connect(js, addresses, **options):
    assert js(f"{{ cache?.close(); cache = new Client({json.dumps(addresses)}, {json.dumps(options)}); }}") is None


def test_values_are_shared_with_python(js, addresses):
    value = {"name": "Zoë", "scores": [1, -2.5, None, True]}
    for namespace in ("", "shop"):
        connect(js, addresses, credential=SECRET, namespace=namespace)
        with dynacache.Client(addresses, secret=SECRET, read_level="quorum") as client:
            cache = client.namespace(namespace)
            assert js(f'cache.set("{{user:7}}:cart", {json.dumps(value)}, {{ ttlMs: 600_000 }})') is None
            assert cache.get("{user:7}:cart") == value
            assert 0 < cache.ttl("{user:7}:cart") <= 600
            js('Promise.all([cache.set("date", new Date(1500)), cache.set("bytes", Buffer.of(0, 255))])')
            assert cache.get("date") == datetime.fromtimestamp(1.5, UTC)
            assert cache.get("bytes") == b"\0\xff"

            cache.set_many({"é": value, "large": bytes(300_000)})
            assert js('[await cache.get("é"), (await cache.get("large")).length]') == [value, 300_000]
            assert js('[await cache.delete("é"), await cache.delete("é"), await cache.get("é")]') == [True, False, None]

            totals = js('Promise.all(Array.from({ length: 50 }, () => cache.increment("visits")))')
            assert totals == list(range(1, 51))
            assert cache.increment("visits", 5) == js('cache.get("visits")') == 55

            cache.hash("user").set_many({"age": 36, "city": "London"})
            assert js('[await cache.hash("user").set("name", "Ada"), await cache.hash("user").remove("city")]') == [
                1,
                1,
            ]
            assert js('[await cache.hash("user").get("age"), await cache.hash("user").get("city")]') == [36, None]
            assert dict(js('[...await cache.hash("user").getAll()]')) == {"age": 36, "name": "Ada"}
            assert cache.hash("user").get_all() == {"age": 36, "name": "Ada"}
            assert js('cache.increment("user")') == [dynacache.WrongType.code, "rejected"]


def test_a_token_has_its_role(js, addresses, capsys, monkeypatch):
    monkeypatch.setenv("DYNACACHE_SECRET", SECRET)
    assert run(["tokens", "create", "web", "--role", "read", "--server", addresses[0], "--output", "json"]) == 0
    connect(js, addresses, credential=json.loads(capsys.readouterr().out)["token"])
    until(lambda: js('cache.get("absent")') is None, 30, "the node knows the token")
    assert js('cache.set("absent", 1)') == [dynacache.PermissionDenied.code, "rejected"]


def test_wrong_credentials_are_rejected(js, addresses):
    for credential in ("", "another secret", format_token(bytes(32))):
        connect(js, addresses, credential=credential)
        assert js('cache.get("any")') == [dynacache.AuthenticationFailed.code, "rejected"]


def test_it_fails_over_but_never_repeats_an_increment(js, tmp_path):
    with nodes_in(tmp_path) as nodes:
        first, second, third = nodes.found(free_ports(3))
        addresses = [f"{HOST}:{first.port}", f"{HOST}:{second.port}"]
        connect(js, addresses)
        assert js('cache.increment("count")') == 1

        first.popen.send_signal(signal.SIGSTOP)
        assert js('cache.increment("count")') == [dynacache.ConnectionLost.code, "unknown"]
        assert js('cache.get("count")') == 1

        first.kill()
        connect(js, addresses)
        assert js('[await cache.set("key", "new"), await cache.get("key")]') == [None, "new"]

        for process in (second, third):
            process.kill()
        connect(js, addresses)
        assert js('cache.increment("count")') == [dynacache.UnavailableError.code, "not run"]
