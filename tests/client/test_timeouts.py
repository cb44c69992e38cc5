"""A ``timeout`` is never silently taken for a TTL."""

import uuid

import pytest

from dynacache import Client, InvalidRequest


def in_pipeline(cache, **options):
    with cache.pipeline() as pipeline:
        pipeline.set("k", 1, **options)


WRITES = {
    "set": lambda cache, **options: cache.set("k", 1, **options),
    "add": lambda cache, **options: cache.add("k", 1, **options),
    "get_and_set": lambda cache, **options: cache.get_and_set("k", 1, **options),
    "set_many": lambda cache, **options: cache.set_many({"k": 1}, **options),
    "bulk": lambda cache, **options: cache.set_many(dict.fromkeys(["k", *map(str, range(99))], 1), **options),
    "increment": lambda cache, **options: cache.increment("k", **options),
    "append": lambda cache, **options: cache.append("k", "a", **options),
    "counter": lambda cache, **options: cache.counter("k").decrement(**options),
    "hash": lambda cache, **options: cache.hash("k").set("field", 1, **options),
    "hash set_many": lambda cache, **options: cache.hash("k").set_many({"field": 1}, **options),
    "list": lambda cache, **options: cache.list("k").push_left(1, **options),
    "sorted set": lambda cache, **options: cache.sorted_set("k").add("a", 1, **options),
    "load": lambda cache, **options: cache.get_or_load("k", lambda: 1, **options),
    "pipeline": in_pipeline,
}


@pytest.fixture
def cache():
    with Client(f"memory://timeouts/{uuid.uuid4().hex}?timeout=60s") as client:
        yield client


@pytest.mark.parametrize("write", WRITES.values(), ids=WRITES)
def test_a_long_timeout_needs_a_ttl_and_none_keeps_the_default(cache, write):
    cache.configure({"default_ttl_ms": 600_000})
    for timeout in (1, "1m"):
        with pytest.raises(InvalidRequest, match="add ttl=None"):
            write(cache, timeout=timeout)
    assert not cache.exists("k")
    write(cache, ttl=None, timeout=60)
    assert 500 < cache.ttl("k") <= 600


def test_other_calls_need_no_ttl(cache):
    assert cache.requests.set("k", 1, timeout=0.99).timeout_s == 0.99
    assert cache.set("k", 1, keep_ttl=True, timeout=60)
    assert cache.hash("h").remove("field", timeout=60) == 0
    assert cache.list("l").pop_left(timeout=60) is None
    assert not cache.hash("h").touch(5, timeout=60)


@pytest.mark.parametrize(("method", "arguments"), [("get", ["f"]), ("scan", []), ("set_many", [{"f": 1}])])
def test_an_unknown_argument_of_a_handle_names_the_method(cache, method, arguments):
    with pytest.raises(TypeError, match=rf"Hash\.{method}\(\) got an unexpected keyword argument 'type'"):
        getattr(cache.hash("h"), method)(*arguments, type=int)
