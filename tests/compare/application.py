"""The application's process. It knows only the public API of its release's client, and redis-py.

Each line of its input names a method of `Application` and its arguments, and it answers with a line.
"""

import inspect
import json
import logging
import sys
import threading

import redis

import dynacache
from tests.compare import probes
from tests.compare.addresses import NATIVE_PORT, NODES, REDIS_PORT, SECRET
from tests.compare.books import Books
from tests.compare.rows import Record
from tests.compare.users import USERS, Carts, SentinelClient

_ARCHIVE = range(-15_000, 0)
_BATCH_JOBS = {
    "store": ("SUNIONSTORE", "done", "archive"),
    "delete": ("DEL", "done"),
    "list": ("KEYS", "session:*"),
    "clean up": ("DEL", "archive"),
}


class Application:
    def __init__(self, addresses, cache, kinds):
        self.addresses = addresses
        self.cache = cache
        self.books = Books()
        self.record = Record()
        self.running = threading.Event()
        self.is_in_rush = False
        self.holders = []
        """The name of each lock that a user holds."""
        self._redis = [self._connect(redis.Redis, node, decode_responses=True) for node in NODES]
        places = [(kind, node) for kind in kinds for node in NODES for _ in range(kind.count)]
        self._users = [kind(self, node, seed) for seed, (kind, node) in enumerate(places)]
        for user in self._users:
            user.start()

    def _connect(self, kind, node, **options):
        return kind(host=self.addresses[node], port=REDIS_PORT, password=SECRET, socket_timeout=30, **options)

    def resume(self):
        self.running.set()

    def suspend(self):
        self.running.clear()
        for user in self._users:
            with user.busy, self.record.errors():
                user.catch_up()

    def begin_disturbance(self):
        self.record.begin_disturbance()

    def take_rows(self):
        return self.record.take()

    def set_rush(self, is_in_rush):
        self.is_in_rush = is_in_rush

    def audit(self):
        self.books.audit(self._redis[0], self.cache, self.record)

    def fill_archive(self):
        for start in range(0, len(_ARCHIVE), 500):
            self._redis[0].sadd("archive", *_ARCHIVE[start : start + 500])

    def run_batch_job(self, name):
        with self.record.errors():
            self._redis[0].execute_command(*_BATCH_JOBS[name])

    def count_players(self, node):
        with self.record.errors():
            probes.count_players(self._redis[node])

    def measure_players(self):
        probes.measure_players(self._redis[0], self.record)

    def measure_keys(self, pids):
        probes.measure_keys(self._redis[0], self.books, self.record, pids)

    def measure_order(self):
        reader = self._connect(redis.Redis, 0, db=1)
        writer = self._connect(redis.Connection, 0, db=1)
        probes.measure_order(reader, writer, self.books, self.record)


def main(host, *addresses):
    logging.disable()
    if host == "sentinels":
        application = Application(addresses, None, [SentinelClient])
    else:
        cache = dynacache.Client([f"{host}:{NATIVE_PORT}" for host in addresses], secret=SECRET)
        has_contexts = "context" in inspect.signature(cache.set).parameters
        application = Application(addresses, cache, [kind for kind in USERS if has_contexts or kind is not Carts])
    for line in sys.stdin:
        method, arguments = json.loads(line)
        sys.stdout.write(json.dumps(getattr(application, method)(*arguments)) + "\n")
        sys.stdout.flush()


if __name__ == "__main__":
    main(*sys.argv[1:])
