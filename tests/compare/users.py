"""What the application does all day. No key has a hash tag."""

import contextlib
import random
import select
import socket
import threading
import time

import redis
from redis.backoff import NoBackoff
from redis.retry import Retry

from tests.compare.addresses import REDIS_PORT, SECRET
from tests.compare.books import CARTS, KEYS, LONG_LIVED, MEMBERS, QUEUES
from tests.compare.rows import Kind

_SLOW_S = 0.4
_IDLE_CONNECTIONS = 8


class User(threading.Thread):
    """Repeats one activity at one node."""

    pause_s = 1.0
    blocks = False
    """Whether it waits for work on purpose."""
    count = 1
    """How many each node has."""

    def __init__(self, application, node, seed):
        super().__init__(name=type(self).__name__, daemon=True)
        self.application = application
        self.books = application.books
        self.record = application.record
        self.node = node
        self.host = application.addresses[node]
        self.random = random.Random(seed)
        self.busy = threading.Lock()
        self.known = {}
        options = {"host": self.host, "port": REDIS_PORT, "password": SECRET, "socket_timeout": 10}
        pool = redis.ConnectionPool(self._connection_class(), **options, decode_responses=True)
        self.redis = redis.Redis(connection_pool=pool)  # such a pool never retries

    def step(self):
        """Do one piece of work. Return True if more is waiting."""
        raise NotImplementedError

    def catch_up(self):
        """Finish what the audit would miss."""

    def run(self):
        while self.application.running.wait():
            is_behind = False
            with self.busy:
                began_s = time.monotonic()
                with self.record.errors(self.error_prefix()):
                    is_behind = self.application.running.is_set() and self.step()
                if not self.blocks:
                    self._record_time(time.monotonic() - began_s)
            if not is_behind:
                time.sleep(self.pause_s * self.random.uniform(0.5, 1.5))

    def error_prefix(self):
        return ""

    def expect(self, holds, otherwise):
        self.record.add(Kind.WRONG_ANSWER, otherwise, not holds)

    @contextlib.contextmanager
    def counting(self, key):
        self.books.tried.append(key)
        yield
        self.books.confirmed.append(key)

    def _record_time(self, elapsed_s):
        self.record.keep_highest(Kind.SLOWEST_MS, self.name, 1000 * elapsed_s)
        if elapsed_s > _SLOW_S:
            self.record.add_burst(Kind.SLOW_CALLS, self.name)

    def _connection_class(self):
        record = self.record

        class CountedConnection(redis.Connection):
            was_open = False

            def _connect(self):
                connected = super()._connect()
                if self.was_open:
                    record.add_burst(Kind.CLOSED, "of busy clients")
                self.was_open = True
                return connected

        return CountedConnection


class Sessions(User):
    pause_s = 0.6

    def step(self):
        key = f"session:{self.node}:{self.random.randrange(5)}"
        if (known := self.known.pop(key, None)) is not None:
            self.expect(self.redis.getex(key, ex=600) == known, "a session is lost or old")
            self.expect(0 < self.redis.ttl(key) <= 601, "a session has a wrong TTL")
        value = self.books.new_name()
        self.redis.set(key, value, ex=600)
        self.known[key] = value


class LongLivedKeys(User):
    pause_s = 0.5

    def step(self):
        number = self.random.choice(KEYS)
        member = self.random.choice(MEMBERS)
        for name, kind in LONG_LIVED.items():
            with self.counting(key := f"{name}:{number}"):
                kind.write(self.redis, key, member)


class RedisLocks(User):
    def step(self):
        lock = self.redis.lock(f"lock:{self.random.randrange(2)}", timeout=4)
        if lock.acquire(blocking=False):
            self.hold(lock.name, lock)

    def hold(self, name, lock):
        holders = self.application.holders
        holders.append(name)
        time.sleep(0.03)
        self.expect(holders.count(name) == 1, "a lock has two holders")
        holders.remove(name)
        lock.release()


class PythonLocks(RedisLocks):
    pause_s = 2

    def step(self):
        lock = self.application.cache.lock("report", ttl=4)
        if lock.acquire(timeout=0):
            self.hold("report", lock)


class Producer(User):
    pause_s = 0.5

    def step(self):
        jobs = [self.books.new_name() for _ in range(4)]
        pipeline = self.redis.pipeline()
        for job in jobs:
            pipeline.set(f"job:{job}", "send", ex=30)
        pipeline.lpush(self.random.choice(QUEUES), *jobs).execute()
        self.books.sent["job"].update(jobs)


class ReliableWorker(User):
    pause_s = 0.2
    count = 3

    def step(self):
        """In a rush, no queue stays empty, and no worker pauses."""
        queue = self.random.choice(QUEUES)
        processing = f"processing:{self.node}"
        if job := self.redis.rpoplpush(queue, processing):
            self.books.handled.append(job)
            self.books.unfinished.add(job)
            self.redis.lrem(processing, 1, job)
            self.books.unfinished.discard(job)
        elif self.application.is_in_rush:
            jobs = [self.books.new_name() for _ in range(20)]
            self.redis.lpush(queue, *jobs)
            self.books.sent["job"].update(jobs)
        return self.application.is_in_rush


class Mailer(User):
    kind = "mail"
    words = ("RPUSH", "mail")

    def step(self):
        name = self.books.new_name()
        self.redis.execute_command(*self.words, name)
        self.books.sent[self.kind].add(name)


class SetAdditions(Mailer):
    pause_s = 0.3
    kind = "task"
    words = ("SADD", "todo")


class Publisher(Mailer):
    kind = "message"
    words = ("PUBLISH", "news")


class BlockedWorker(User):
    pause_s = 0.02
    blocks = True

    def step(self):
        if popped := self.redis.blpop("mail", 0.3):
            self.books.handled.append(popped[1])


class SetMoves(User):
    pause_s = 0.3

    def step(self):
        task = self.redis.srandmember("todo")
        if task and self.redis.smove("todo", "done", task):
            self.books.handled.append(task)


class Subscriber(User):
    pause_s = 0.02
    blocks = True

    def __init__(self, *arguments):
        super().__init__(*arguments)
        self._listener = self.redis.pubsub()
        self._listener.subscribe("news")

    def step(self):
        message = self._listener.get_message(timeout=0.2)
        if message and message["type"] == "message":
            self.books.heard.append((self.node, message["data"]))
        return bool(message)

    def catch_up(self):
        while self.step():
            pass


class ShortConnections(User):
    def step(self):
        with redis.Redis(self.host, REDIS_PORT, password=SECRET, socket_timeout=10, retry=None) as client:
            client.get("page:0")


class IdleConnections(User):
    pause_s = 0.5

    def step(self):
        for number in range(_IDLE_CONNECTIONS):
            if number not in self.known:
                self.known[number] = socket.create_connection((self.host, REDIS_PORT), timeout=10)
                self.known[number].sendall(f"AUTH {SECRET}\r\n".encode())
            elif _is_closed(self.known[number]):
                self.known.pop(number).close()
                self.record.add_burst(Kind.CLOSED, "of idle clients", number)


def _is_closed(connection):
    try:
        return bool(select.select([connection], [], [], 0)[0]) and not connection.recv(100)
    except ConnectionError:
        return True


class SentinelClient(User):
    pause_s = 0.6

    def error_prefix(self):
        return f"Sentinel of redis-py {redis.__version__}: "

    def step(self):
        options = {"password": SECRET, "socket_timeout": 2, "retry": Retry(NoBackoff(), 0)}
        nodes = [(host, REDIS_PORT) for host in self.application.addresses]
        sentinel = redis.Sentinel(nodes[self.node :] + nodes[: self.node], sentinel_kwargs=options)
        master = sentinel.master_for("mymaster", **options)
        with contextlib.ExitStack() as stack:
            for client in (*sentinel.sentinels, master):
                stack.callback(client.connection_pool.disconnect)
            master.get("page:0")


class PythonClient(User):
    pause_s = 0.6

    def step(self):
        cache = self.application.cache
        number = self.random.choice(KEYS)
        with self.counting(key := f"visits:{number}"):
            cache.increment(key)
        key = f"user:{self.node}:{number}"
        value = self.books.new_name()
        cache.set(key, value, ttl=600)
        self.expect(cache.get(key) == value, "the Python client misses its own write")


class CachedFunction(User):
    pause_s = 0.6

    def __init__(self, *arguments):
        super().__init__(*arguments)
        self._database = {}
        self._loads = 0
        self._price = self.application.cache.cached(ttl=600, key=f"price:{self.node}:{{product}}")(self._loader())

    def _loader(self):
        def load_price(product):
            self._loads += 1
            return self._database[product]

        return load_price

    def step(self):
        product = self.random.randrange(5)
        if product not in self.known or self.random.random() < 0.2:
            self.known.pop(product, None)
            self._database[product] = self.books.new_name()
            self._price.invalidate(product)
            self.known[product] = self._price(product)
        loads = self._loads
        self.expect(self._price(product) == self._database[product], "a cached function returns an invalidated result")
        self.expect(self._loads == loads, "a cached function runs again")


class Carts(User):
    def step(self):
        cache = self.application.cache
        key = self.random.choice(CARTS)
        article = self.books.new_name()
        found = cache.fetch(key, siblings=True)
        cache.set(key, {article}.union(*found.values), context=found.version)
        self.books.sent["article"].add(article)


USERS = (
    Sessions, LongLivedKeys, RedisLocks, PythonLocks, Producer, ReliableWorker, Mailer, BlockedWorker, SetAdditions,
    SetMoves, Publisher, ShortConnections, IdleConnections, PythonClient, CachedFunction, Carts,
    Subscriber,
)  # fmt: skip
"""The subscriber is last, because it catches up when the others have stopped."""
