"""Times the end of `dynacache import --follow`, during which writers are stopped.

``python -m tests.measure.import_comparison [KEYS]`` imports 100-byte values from a Redis server into three nodes.
"""

import subprocess
import sys
import tempfile
import time
from pathlib import Path

import redis

from dynacache.cli.harness.processes import ProcessGroup, dynacache_command
from tests.processes.nodes import HOST, free_ports, nodes_in, until


def main(count):
    redis_port, *ports = free_ports(4)
    with ProcessGroup() as group, tempfile.TemporaryDirectory() as folder, nodes_in(Path(folder)) as nodes:
        server = group.start("redis", ["redis-server", "--bind", HOST, "--port", str(redis_port), "--save", ""])
        until(lambda: "Ready to accept connections" in server.said(), 30, "Redis starts")
        with redis.Redis(HOST, redis_port) as source:
            for start in range(0, count, 1_000):
                source.mset({f"session:{index}": bytes(100) for index in range(start, min(count, start + 1_000))})
        nodes.found(ports, "--memory=1GiB")
        command = dynacache_command("import", f"{HOST}:{redis_port}", "--follow", f"--server={HOST}:{ports[0]}")
        with subprocess.Popen(command, stderr=subprocess.PIPE, text=True) as follower:
            next(line for line in follower.stderr if "s behind" in line)
            began_s = time.monotonic()
            follower.terminate()
            sys.stdout.writelines(follower.stderr)
            code = follower.wait()
            sys.stdout.write(f"{count} keys: exit code {code} after {time.monotonic() - began_s:.1f} s\n")


if __name__ == "__main__":
    main(int(sys.argv[1]) if sys.argv[1:] else 1_000_000)
