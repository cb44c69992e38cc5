"""Redis libraries in cluster mode, behind one interface.

A driver is a function of an operation and its commands, each a list of strings. It returns the library's reply, or
raises `CallFailed`. The libraries keep their default retries. `main.js` and `main.go` have the same operations as
`RedisPy`, and exchange one line of JSON for each request and reply. `Main.java` and `glide_driver.py` have those of
the load, and need TLS.
"""

import contextlib
import json
import subprocess
import sys

import attrs
import redis
from redis.exceptions import RedisClusterException

from tests.processes.nodes import HOST, until

LIBRARIES = ("redis-py", "ioredis", "go-redis")
LOADED_LIBRARIES = (*LIBRARIES, "lettuce", "glide")


class CallFailed(Exception):
    """The library raised an error after its retries."""


@attrs.frozen
class Endpoint:
    port: int
    password: str = ""
    ca_file: str = ""

    def redis_py_options(self):
        tls = {"ssl": True, "ssl_ca_certs": self.ca_file} if self.ca_file else {}
        address = {"host": HOST, "port": self.port}
        return {**address, **tls, "password": self.password or None, "decode_responses": True, "socket_timeout": 30}


class RedisPy:
    def __init__(self, cluster):
        self._cluster = cluster

    def __call__(self, operation, *commands):
        try:
            return getattr(self, operation)(*commands)
        except (redis.RedisError, RedisClusterException) as error:
            raise CallFailed(f"{type(error).__name__} {error}") from error

    def call(self, words):
        return self._cluster.execute_command(*words)

    def pipeline(self, *commands, transaction=False):
        with self._cluster.pipeline(transaction=transaction) as batch:
            for words in commands:
                batch.execute_command(*words)
            return batch.execute()

    def multi(self, *commands):
        return self.pipeline(*commands, transaction=True)

    def script(self, words):
        source, key, argument = words
        return self._cluster.evalsha(self._cluster.script_load(source), 1, key, argument)

    def scan(self, words):
        return sorted(self._cluster.scan_iter(*words, count=20))

    def publish(self, words):
        with self._cluster.pubsub() as subscriber:
            subscriber.subscribe(words[0])
            return _round_trip(subscriber.get_message, self._cluster.publish, words)

    def spublish(self, words):
        with self._cluster.pubsub() as subscriber:
            subscriber.ssubscribe(words[0])
            return _round_trip(subscriber.get_sharded_message, self._cluster.spublish, words)


def _round_trip(receive, publish, words):
    until(lambda: receive(timeout=1), 30, "the subscription is confirmed")
    publish(*words)
    message = until(lambda: receive(timeout=1), 30, "the message arrives")
    return [message["channel"], message["data"]]


def _ask(process, operation, *commands):
    print(json.dumps({"operation": operation, "commands": commands}), file=process.stdin, flush=True)
    answer = json.loads(process.stdout.readline())
    if "error" in answer:
        raise CallFailed(answer["error"])
    return answer["reply"]


@contextlib.contextmanager
def driver_of(library, endpoint, installed):
    """`installed` is the folder that `install` has filled."""
    if library == "redis-py":
        with redis.RedisCluster(**endpoint.redis_py_options()) as cluster:
            yield RedisPy(cluster)
        return
    program = {
        "ioredis": ["node", installed / "main.js"],
        "go-redis": [installed / "driver"],
        "lettuce": ["java", "-XX:TieredStopAtLevel=1", "-cp", f"{installed}:{installed}/jars/*", "Main"],
        "glide": [sys.executable, installed / "python/glide_driver.py"],
    }[library]
    command = [*program, HOST, str(endpoint.port), endpoint.password, endpoint.ca_file]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as process:
        try:
            yield lambda *request: _ask(process, *request)
        finally:
            process.kill()
