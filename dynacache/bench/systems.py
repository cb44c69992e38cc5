"""The systems of a comparison: the running build of dynacache, the one of --compiled, Redis and Valkey."""

import contextlib
import sys
import tempfile
import zipfile
from collections.abc import Iterator, Sequence
from typing import Any

from dynacache.bench.options import BenchOptions
from dynacache.bench.redis_servers import RedisServers, is_installed, start_redis
from dynacache.bench.rounds import COMPILED, OURS, REDIS
from dynacache.bench.running import run_tool, using_build
from dynacache.harness.local_cluster import LocalCluster, running_cluster
from dynacache.harness.processes import ProcessGroup


@contextlib.contextmanager
def builds(options: BenchOptions) -> Iterator[dict[str, str]]:
    """Yield the folder of each build, for `using_build`. Raises ValueError if --compiled is no compiled build."""
    if options.compiled is None:
        yield {OURS: ""}
        return
    with tempfile.TemporaryDirectory() as folder:
        if zipfile.is_zipfile(options.compiled):
            with zipfile.ZipFile(options.compiled) as wheel:
                wheel.extractall(folder)
        else:
            folder = str(options.compiled.resolve())
        with using_build(folder):
            version = run_tool(sys.executable, "-P", "-m", "dynacache", "--version", timeout_s=60)
        if COMPILED not in version:
            raise ValueError(f"--compiled: got {options.compiled}, expected a wheel or folder with a compiled build")
        yield {OURS: "", COMPILED: folder}


@contextlib.contextmanager
def clusters(
    options: BenchOptions, settings: Sequence[str] = (), **arguments: Any
) -> Iterator[dict[str, tuple[str, LocalCluster]]]:
    """Start a cluster of each build, and yield it with the build's folder. Raises StartFailed."""
    with builds(options) as folders, contextlib.ExitStack() as stack:
        started = {}
        for name, folder in folders.items():
            with using_build(folder):
                cluster = stack.enter_context(running_cluster(options.nodes, "1GiB", settings, **arguments))
            started[name] = folder, cluster
        yield started


@contextlib.contextmanager
def rivals() -> Iterator[dict[str, RedisServers]]:
    """Start Redis, and Valkey if it is installed, each as a primary with two replicas. Raises StartFailed."""
    with ProcessGroup() as group:
        started = {REDIS: start_redis(group)}
        if is_installed("valkey-server"):
            started["valkey"] = start_redis(group, program="valkey-server")
        yield started
