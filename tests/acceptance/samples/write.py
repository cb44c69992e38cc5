"""Writes the samples of a release. Run it in a folder that has the release's package and nothing else of ours:

PYTHONPATH=. python CHECKOUT/tests/acceptance/samples/write.py CHECKOUT/tests/acceptance/samples/VERSION
"""

import contextlib
import json
import runpy
import socket
import subprocess
import sys
import time
from pathlib import Path

import shop

import dynacache

dataset = runpy.run_path(str(Path(__file__).parents[1] / "dataset.py"))["create"].__globals__
dataset["TTL"] = dataset["STORED_TTL"]


def command(*arguments):
    return [sys.executable, "-m", "dynacache", *arguments, "--secret-file", "secret"]


@contextlib.contextmanager
def node(directory, address):
    """Each start gives the node a new actor."""
    options = ["--port", address.rpartition(":")[2], "--name", "sample", "--data-dir", str(directory)]
    with subprocess.Popen(command("serve", "--founders", "1", *options)) as process:
        try:
            while subprocess.run(command("ready", "--complete", "--server", address)).returncode:
                assert process.poll() is None
            with dynacache.Client(address, secret=dataset["SECRET"], read_level="quorum", timeout=20) as client:
                yield client
        finally:
            process.terminate()


def write_cached_results(folder, address):
    with node(folder / "cached", address):
        for result, expected in shop.cached_results(address, dataset["SECRET"], folder.name):
            assert result == expected


def write_data(folder, address):
    facts = {"written_at": int(time.time())}
    with node(folder / "data", address) as client:
        dataset["create"](client, "data")
        dataset["create_since_0_3"](client)
        agreed = client.namespace("agreed")
        agreed.configure({"mode": "strong"})
        agreed.set("key", "value")
        agreed.increment("count", 3)
        token = command("tokens", "create", "reader", "--role", "read", "--server", address, "--output", "json")
        facts["token"] = json.loads(subprocess.run(token, stdout=subprocess.PIPE, check=True).stdout)["token"]
    with node(folder / "data", address) as client:
        dataset["update"](client, "data", 1)
        dataset["update_since_0_3"](client)
        dataset["check_since_0_3"](client)
        subprocess.run(command("backup", "create", str(folder / "backup"), "--server", address), check=True)
    (folder / "facts.json").write_text(json.dumps(facts) + "\n")


if __name__ == "__main__":
    assert Path(dynacache.__file__).resolve().parents[1] == Path.cwd(), "imported the wrong dynacache"
    Path("secret").write_text(dataset["SECRET"])
    with socket.create_server(("127.0.0.1", 0)) as free:
        address = f"127.0.0.1:{free.getsockname()[1]}"
    for write in (write_data, write_cached_results):
        write(Path(sys.argv[1]).resolve(), address)
