"""Runs commands through a Python library that uses Sentinel. Arguments: library, password, sentinels as HOST:PORT.

Like the other drivers, it reads a command from each line, and prints `+` and the reply, or `-` and the error.
"""

import contextlib
import sys

import redis
from redis.backoff import ExponentialBackoff
from redis.retry import Retry
from redis.sentinel import SentinelManagedConnection

LIBRARY, PASSWORD, *ADDRESSES = sys.argv[1:]
SENTINELS = [(host, int(port)) for host, port in (each.split(":") for each in ADDRESSES)]
ASKING = {"password": PASSWORD, "socket_timeout": 1}
RETRY = Retry(ExponentialBackoff(1, 0.05), 5)


class AskAgain(SentinelManagedConnection):
    """As in the guide."""

    def _connect(self):
        self.host, self.port = self.connection_pool.get_master_address()
        return super()._connect()


RETRYING = {"retry": RETRY, "connection_class": AskAgain}


def redis_py(_):
    sentinel = redis.Sentinel(SENTINELS, sentinel_kwargs=ASKING)
    return sentinel.master_for("mymaster", password=PASSWORD, socket_timeout=2, **RETRYING).execute_command


def django_redis(_):
    from django.conf import settings
    from django.core.cache import cache

    options = {
        "CLIENT_CLASS": "django_redis.client.SentinelClient",
        "CONNECTION_POOL_KWARGS": RETRYING,
        "PASSWORD": PASSWORD,
        "SENTINELS": SENTINELS,
        "SENTINEL_KWARGS": ASKING,
        "SOCKET_TIMEOUT": 2,
    }
    default = {"BACKEND": "django_redis.cache.RedisCache", "LOCATION": "redis://mymaster/0", "OPTIONS": options}
    factory = "django_redis.pool.SentinelConnectionFactory"
    settings.configure(CACHES={"default": default}, DJANGO_REDIS_CONNECTION_FACTORY=factory)
    methods = {
        "GET": cache.get,
        "SET": lambda key, value: cache.set(key, int(value), None),
        "INCR": lambda key: cache.incr(key, ignore_key_check=True),
    }
    return lambda name, *words: methods[name](*words)


def celery(stack):
    """Each command is a task, which a worker in this process runs."""
    from celery import Celery
    from celery.contrib.testing.worker import start_worker
    from celery.result import AsyncResult

    del AsyncResult.__del__  # It deadlocks if the garbage collector runs during a SUBSCRIBE, also on Redis.
    url = ";".join(f"sentinel://:{PASSWORD}@{each}/1" for each in ADDRESSES)
    options = {"master_name": "mymaster", "sentinel_kwargs": ASKING, "socket_timeout": 2, "socket_connect_timeout": 2}
    app = Celery(broker=url, backend=url)
    app.conf.update(broker_transport_options=options, result_backend_transport_options=options, redis_socket_timeout=2)
    execute = redis_py(stack)

    @app.task(name="execute")
    def task(*words):
        return execute(*words)

    stack.enter_context(start_worker(app, perform_ping_check=False, loglevel="CRITICAL"))
    return lambda *words: task.apply_async(words, expires=5).get(5, disable_sync_subtasks=False)


def main():
    output = sys.stdout  # Celery replaces it
    with contextlib.ExitStack() as stack:
        execute = {"redis-py": redis_py, "django-redis": django_redis, "celery": celery}[LIBRARY](stack)
        for line in sys.stdin:
            try:
                reply = execute(*line.split())
            except Exception as error:
                print(f"-{error!r}", file=output, flush=True)
            else:
                print(f"+{reply.decode() if isinstance(reply, bytes) else reply or ''}", file=output, flush=True)


if __name__ == "__main__":
    main()
