"""A value that the Python client or a node refuses for its size leaves a miss."""

import contextlib

import pytest
import trio

from dynacache import Client, InvalidRequest, connect
from dynacache.contrib.django import DynacacheCache
from tests.processes.nodes import HOST, free_ports, nodes_in, until
from tests.server.gateway.limits import SMALL_VALUES

pytestmark = [pytest.mark.slow, pytest.mark.processes, pytest.mark.xdist_group("oversized values")]

VALUES = pytest.mark.parametrize(
    "value", [bytes((2 << 20) + 1), bytes(3 << 20), bytes(17 << 20)], ids=["value", "request", "client"]
)


@pytest.fixture(scope="module")
def address(tmp_path_factory):
    with nodes_in(tmp_path_factory.mktemp("node")) as nodes:
        node = nodes.start(*free_ports(1), "--founders", "1", *SMALL_VALUES)
        until(lambda: node.log("node.serving"), 60, "the node serves")
        yield f"{HOST}:{node.port}"


@pytest.fixture(scope="module")
def cache(address):
    with Client(address, timeout=30) as client:
        client.namespace("kept").configure({"eviction": "noeviction"})
        yield client


def in_pipeline(cache, queue):
    with cache.pipeline() as pipeline:
        queue(pipeline)


WRITES = {
    "set": (lambda cache, value: cache.set("{a}", value), "{a}"),
    "with options": (lambda cache, value: cache.set("b", value, ttl=60, level="all"), "b"),
    "session": (lambda cache, value: cache.session().set("b", value), "b"),
    "get_and_set": (lambda cache, value: cache.get_and_set("b", value, None), "b"),
    "set_many": (lambda cache, value: cache.set_many({"b": value}), "b"),
    "bulk": (lambda cache, value: cache.set_many({**dict.fromkeys("stuvwxyz", 1), "b": value}), "b"),
    "pipeline": (lambda cache, value: in_pipeline(cache, lambda each: each.set("b", value)), "b"),
    "replaced": (lambda cache, value: in_pipeline(cache, lambda each: (each.set("b", value), each.set("b", 1))), ""),
    "field": (lambda cache, value: cache.hash("h").set("f", value), "f"),
    "fields": (lambda cache, value: cache.hash("h").set_many({"f": value, "g": 1}), "fg"),
    "queued field": (lambda cache, value: in_pipeline(cache, lambda each: each.hash("h").set("g", value)), "g"),
    "add": (lambda cache, value: cache.add("b", value), ""),
    "replace": (lambda cache, value: cache.set("b", value, only_if_present=True), ""),
    "version": (lambda cache, value: cache.set("b", value, version=cache.fetch("b").version), ""),
    "append": (lambda cache, value: cache.append("b", value), ""),
}


@VALUES
@pytest.mark.parametrize("name", WRITES)
def test_what_a_refusal_evicts(cache, name, value):
    write, missing = WRITES[name]
    for namespace, expected in (("app", missing), ("kept", "")):
        space = cache.namespace(namespace)
        space.set_many({"{a}": b"old", "b": b"old"})
        space.hash("h").set_many({"f": "old", "g": "old"})
        with pytest.raises(InvalidRequest, match="at most"):
            write(space, value)
        found = space.get_many(["{a}", "b"]) | space.hash("h").get_all()
        assert "".join(each for each in ("{a}", "b", "f", "g") if each not in found) == expected


@VALUES
def test_the_asynchronous_client(address, value):
    async def scenario():
        async with connect(address, timeout=30) as cache:
            await cache.set("k", "old")
            await cache.hash("h").set("f", "old")
            for write in (cache.set("k", value), cache.hash("h").set("f", value)):
                with pytest.raises(InvalidRequest, match="at most"):
                    await write
            assert await cache.get_many(["k", "h"]) == {}

    trio.run(scenario)


@VALUES
def test_django(address, value):
    cache = DynacacheCache(address, {"OPTIONS": {"timeout": 30}})
    cache.set_many({"one": "old", "many": "old"})
    with pytest.raises(InvalidRequest, match="at most"):
        cache.set("one", value)
    with contextlib.suppress(InvalidRequest):
        assert cache.set_many({"many": value, "small": 1}) == ["many"]
    assert cache.get_many(["one", "many"]) == {}


def test_djangos_get_or_set_names_the_type_that_a_node_refuses(address, caplog):
    cache = DynacacheCache(address, {"OPTIONS": {"timeout": 30}})
    value = bytes(3 << 20)
    assert cache.get_or_set("loaded", lambda: value) == value
    assert "of type bytes, is not cached" in caplog.text
