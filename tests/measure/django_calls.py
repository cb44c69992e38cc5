"""Prints the client's CPU time for Django's common cache calls: `python -m tests.measure.django_calls`.

It compares this backend on three nodes with Django's Redis backend on a primary with two replicas. Each time is the
median of alternating rounds, and includes the client's background threads. It needs redis-server and hiredis.
"""

import itertools
import statistics
import time

import django
import hiredis
from django.conf import settings
from django.contrib.sessions.backends.cache import SessionStore
from django.core.cache import caches
from django.http import HttpResponse
from django.test import RequestFactory
from django.views.decorators.cache import cache_page

from dynacache.cli.bench.redis_servers import start_redis
from dynacache.cli.harness.processes import ProcessGroup, free_ports
from tests.processes.nodes import HOST, filled, nodes_in

ROUNDS = 15
CALLS = 100
KEYS = [f"user:{number}" for number in range(500)]
"""The calls rotate their keys, because the reads of a hot key take another path."""
VALUE = {"id": 7, "body": b"v" * 512}
TTL_S = 900
REDIS_OPTIONS = {"protocol": 2, "socket_timeout": None}
"""The cheapest settings of redis-py."""


def plain_calls(cache):
    old = itertools.cycle(KEYS)
    new = map("new:{}".format, itertools.count())
    counters = itertools.cycle(f"count:{key}" for key in KEYS)
    cache.set_many(dict.fromkeys(KEYS, VALUE), TTL_S)
    cache.set_many({f"count:{key}": 1 for key in KEYS}, TTL_S)
    return {
        "get": lambda: cache.get(next(old)),
        "set": lambda: cache.set(next(old), VALUE, TTL_S),
        "get_many, 5 keys": lambda: cache.get_many(list(itertools.islice(old, 5))),
        "get_many, 10 keys": lambda: cache.get_many(list(itertools.islice(old, 10))),
        "get_many, 100 keys": lambda: cache.get_many(list(itertools.islice(old, 100))),
        "add": lambda: cache.add(next(new), VALUE, TTL_S),
        "incr": lambda: cache.incr(next(counters)),
        "get_or_set, hit": lambda: cache.get_or_set(next(old), lambda: VALUE, TTL_S),
        "get_or_set, miss": lambda: cache.get_or_set(next(new), lambda: VALUE, TTL_S),
    }


def session_calls(alias):
    def session(key=None):
        settings.SESSION_CACHE_ALIAS = alias
        return SessionStore(key)

    def create():
        store = session()
        store["user"] = 7
        store.save()
        return store.session_key

    def change():
        store = session(next(keys))
        store["user"] += 1
        store.save()

    keys = itertools.cycle([create() for _ in KEYS])
    return {"session, read": lambda: session(next(keys))["user"], "session, change": change, "session, new": create}


def page_calls(alias):
    view = cache_page(TTL_S, cache=alias)(lambda request: HttpResponse(b"<p>text</p>" * 1_000))
    requests = [RequestFactory().get(f"/{key}") for key in KEYS]
    for request in requests:
        view(request)
    turns = itertools.cycle(requests)
    return {"cache_page, hit": lambda: view(next(turns))}


def calls_of(alias):
    return plain_calls(caches[alias]) | session_calls(alias) | page_calls(alias)


def microseconds(call):
    start = time.process_time()
    for _ in range(CALLS):
        call()
    return (time.process_time() - start) / CALLS * 1e6


def report(ours, theirs):
    print(f"{'µs of CPU time':20}{'dynacache':>10}{'Redis':>10}{'ratio':>10}")  # noqa: T201
    for name in ours:
        rounds = [(microseconds(ours[name]), microseconds(theirs[name])) for _ in range(ROUNDS)]
        own_us, other_us = map(statistics.median, zip(*rounds, strict=True))
        ratio = statistics.median(own / other for own, other in rounds)
        print(f"{name:20}{own_us:10.0f}{other_us:10.0f}{ratio:10.2f}")  # noqa: T201


def configure(node_ports, redis_port):
    ours = {"BACKEND": "dynacache.contrib.django.DynacacheCache", "LOCATION": [f"{HOST}:{port}" for port in node_ports]}
    theirs = {"BACKEND": "django.core.cache.backends.redis.RedisCache", "LOCATION": f"redis://{HOST}:{redis_port}"}
    settings.configure(CACHES={"default": ours, "redis": theirs | {"OPTIONS": REDIS_OPTIONS}}, ALLOWED_HOSTS=["*"])
    django.setup()


def main():
    ports = free_ports(3)
    with ProcessGroup() as group, nodes_in(group.folder) as nodes:
        for node in nodes.found(ports):
            filled(node)
        configure(ports, start_redis(group).ports[0])
        ours = calls_of("default")
        for number in range(100_000):  # a client computes the owners of each partition once, on first use
            caches["default"].client.pool.router.preferred_owner(b"%d" % number)
        print(f"Django {django.__version__}, hiredis {hiredis.__version__}")  # noqa: T201
        report(ours, calls_of("redis"))


if __name__ == "__main__":
    main()
