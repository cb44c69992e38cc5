"""Installs the libraries and builds their drivers: `python -m tests.acceptance.cluster_clients.install FOLDER`.

The tests install ioredis, go-redis, Lettuce, Jedis, Redisson and Valkey GLIDE for each run. To do that only once, run
this command, and set DYNACACHE_TEST_CLUSTER_CLIENTS to its folder.
"""

import os
import shutil
import subprocess
import sys
from pathlib import Path

from tests.acceptance import oldest_redis_py

_SOURCES = Path(__file__).parent
_COPY_JARS = "org.apache.maven.plugins:maven-dependency-plugin:3.8.1:copy-dependencies"


class CannotInstall(Exception):
    """A program or a package is not available."""


def install(folder):
    folder.mkdir(exist_ok=True)
    for name in ("package.json", "main.js", "go.mod", "go.sum", "main.go", "pom.xml", "Main.java"):
        shutil.copy(_SOURCES / name, folder)
    for name in ("sentinel.js", "sentinel.go", "Sentinel.java"):
        shutil.copy(_SOURCES.with_name("sentinel_clients") / name, folder)
    _run(folder, "npm", "install", "--prefer-offline", "--ignore-scripts", "--no-audit", "--no-fund")
    _run(folder, "go", "build", "-buildvcs=false", "-o", "driver", "main.go")
    _run(folder, "go", "build", "-buildvcs=false", "-o", "sentinel", "sentinel.go")
    _run(folder, "mvn", "--quiet", "--batch-mode", _COPY_JARS, "-DoutputDirectory=jars")
    _run(folder, "javac", "-cp", "jars/*", "Main.java", "Sentinel.java")
    _run(folder, sys.executable, "-m", "pip", "install", "--target", "python", "-r", _SOURCES / "requirements.txt")
    _run(folder, *oldest_redis_py.install_command(folder / "oldest-redis-py"))
    shutil.copy(_SOURCES / "glide_driver.py", folder / "python")  # a script finds the packages beside it


def _run(folder, program, *arguments):
    path = shutil.which(program) or shutil.which(program, path="/usr/local/go/bin")
    if path is None:
        raise CannotInstall(f"{program} is not installed")
    environment = {**os.environ, "CGO_ENABLED": "0", "GOTOOLCHAIN": "local"}
    done = subprocess.run([path, *arguments], cwd=folder, env=environment, capture_output=True, text=True, check=False)
    if done.returncode:
        raise CannotInstall(f"{program} {arguments[0]} failed: {done.stdout}{done.stderr}")


if __name__ == "__main__":
    install(Path(sys.argv[1]))
