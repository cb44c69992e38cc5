"""Clients with a zone on a simulated cluster: which calls stay in it, and what faults do to that."""

import asyncio
from contextlib import closing

import pytest

import dynacache
from dynacache.client.io.link import Link
from dynacache.common.placement.partitions import key_hash
from dynacache.common.wire.messages import PING
from dynacache.contrib.django import DynacacheCache
from sim.cluster import SimulatedCluster

ZONE_LATENCY_S = 0.005


def start(**options):
    options = {"local_reads": True, "nodes": 3, "zones": ["a", "b", "c"], "latency": 0.00005} | options
    return closing(SimulatedCluster.start(1, zone_latency=ZONE_LATENCY_S, **options))


class Zone:
    """A client in zone ``a``, whose node is ``local``. The ``keys`` have the first owner ``first``, in another zone."""

    def __init__(self, cluster, cache, asked):
        self.cluster, self.cache, self._asked = cluster, cache, asked
        [self.local] = [node for node in cluster.nodes if cluster.world.network.zones[node] == "a"]
        self.first = next(node for node in cluster.nodes if node != self.local)
        self.keys = self.keys_where(lambda key: key)
        self.key = self.keys[0]
        cache.set_many(dict.fromkeys(self.keys, "value"))
        cluster.advance(1)
        cache.get(self.key)

    def keys_where(self, stored_as):
        router = self.cache.pool.router
        self.cache.ping()
        names = [f"key{number}" for number in range(100)]
        encoded = {name: self.cache.requests.get(stored_as(name)).key for name in names}
        return [name for name in names if router.preferred_owner(encoded[name]).node_id == self.first][:12]

    def asked_by(self, operation):
        self._asked.clear()
        operation()
        return set(self._asked)

    def stays(self, operation):
        """Return whether no message left the zone before the operation returned."""
        began_s = self.cluster.now_s
        return self.asked_by(operation) == {self.local} and self.cluster.now_s - began_s < ZONE_LATENCY_S


@pytest.fixture
def asked(monkeypatch):
    """The nodes to which clients send requests, other than the pings and polls for one node."""
    nodes = []
    send_frame, submit = Link.send_frame, Link.submit

    def noting_frame(link, frame):
        nodes.append(link.endpoint.node_id)
        return send_frame(link, frame)

    def noting_calls(link, calls, now_s):
        nodes.extend(link.endpoint.node_id for call in calls if call.message[0] != PING and call.address is None)
        submit(link, calls, now_s)

    monkeypatch.setattr(Link, "send_frame", noting_frame)
    monkeypatch.setattr(Link, "submit", noting_calls)
    return nodes


@pytest.fixture
def zone(asked):
    with start() as cluster, dynacache.Client(cluster.url, zone="a") as cache:
        yield Zone(cluster, cache, asked)


def in_pipeline(cache, keys):
    with cache.pipeline() as pipeline:
        for key in keys:
            pipeline.get(key)
    return pipeline.results


def test_plain_reads_stay_in_the_zone(zone):
    cache, key = zone.cache, zone.key
    cache.delete_many(zone.keys[1:3])
    missing, fields = zone.keys[1:3]
    cache.hash(fields).set("name", "Ada")
    plain = [key, missing, *zone.keys[3:]]
    reads = {
        "hit": lambda: cache.get(key),
        "miss": lambda: cache.get(missing),
        "level one": lambda: cache.get(key, level="one"),
        "exists": lambda: cache.exists(key),
        "ttl": lambda: cache.ttl(key),
        "length": lambda: cache.length(key),
        "a few": lambda: cache.get_many(plain[:3]),
        "many": lambda: cache.get_many(plain),
        "short pipeline": lambda: in_pipeline(cache, plain),
        "long pipeline": lambda: in_pipeline(cache, plain * 3),
        "collection": lambda: cache.hash(fields).get("name"),
    }
    assert [name for name, read in reads.items() if not zone.stays(read)] == []


def test_writes_and_reads_that_decide_go_to_the_first_owner(zone):
    cache, key = zone.cache, zone.key

    def write_and_read():
        with cache.pipeline() as pipeline:
            pipeline.set(key, "newer")
            pipeline.get(key)
        assert pipeline.results[1] == "newer"

    calls = {
        "set": lambda: cache.set(key, "new"),
        "set_many": lambda: cache.set_many(dict.fromkeys(zone.keys, "new")),
        "version": lambda: cache.fetch(key),
        "quorum": lambda: cache.get(key, level="quorum"),
        "many at quorum": lambda: cache.get_many(zone.keys, level="quorum"),
        "session": lambda: cache.session().get(key),
        "pipeline": write_and_read,
    }
    assert [name for name, call in calls.items() if zone.asked_by(call) != {zone.first}] == []


@pytest.mark.parametrize("options", [{"read_level": "quorum"}, {"near_cache": dynacache.NearCache(1)}])
def test_a_client_that_reads_at_quorum_or_for_a_near_cache_asks_the_first_owner(zone, options):
    with dynacache.Client(zone.cluster.url, zone="a", **options) as cache:
        assert zone.asked_by(lambda: (cache.get(zone.key), cache.get_many(zone.keys))) == {zone.first}


def test_the_hits_of_cached_functions_stay_in_the_zone(zone):
    @zone.cache.cached(key="{name}", ttl=60)
    def upper(name):
        return name.upper()

    zone.cache.delete_many(zone.keys)
    assert [upper(key) for key in zone.keys] == [key.upper() for key in zone.keys]
    assert zone.stays(lambda: upper(zone.key))
    assert zone.stays(lambda: zone.cache.get_or_load(zone.key, pytest.fail))
    assert zone.stays(lambda: upper.many(zone.keys, pytest.fail))
    assert zone.stays(lambda: upper.many(zone.keys[:2], pytest.fail))


def test_a_miss_in_every_zone_runs_one_loader(zone):
    loads, results = [], []

    def call(name):
        with dynacache.Client(zone.cluster.url, zone=name) as cache:

            def load():
                loads.append(name)
                cache._host.sleep(0.2)
                return "loaded"

            results.append(cache.get_or_load("absent", load, ttl=60))

    for thread in [zone.cache._host.start_thread(lambda name=name: call(name), name) for name in "abcabc"]:
        thread.join()
    assert (len(loads), results) == (1, ["loaded"] * 6)


@pytest.mark.parametrize("zone_name", ["a", ""], ids=["a zone", "hot keys"])
def test_a_loader_reads_at_the_first_owner(zone, zone_name):
    with dynacache.Client(zone.cluster.url, zone=zone_name) as cache:
        inner = cache.cached(key="{name}", ttl=60)(lambda name: name)

        def read():
            for _ in range(4):
                cache.get(zone.key)
                cache.get_many(zone.keys[:2])
                cache.get_many(zone.keys)
                in_pipeline(cache, zone.keys)
                inner(zone.key)
                inner.many(zone.keys, pytest.fail)

        if not zone_name:
            cache.shortcuts.set_hot("a busy node", [key_hash(key.encode()) for key in zone.keys])
        assert zone.local in zone.asked_by(read)
        assert cache.get_or_load("one", lambda: zone.asked_by(read)) == {zone.first}
        assert cache.get_or_load_many(["two"], lambda _: {"two": zone.asked_by(read)}) == {"two": {zone.first}}
        assert zone.local in zone.asked_by(read)


@pytest.mark.slow
@pytest.mark.parametrize("zone_name", ["a", ""], ids=["a zone", "hot keys"])
def test_the_async_client_reads_at_the_first_owner_only_in_a_loader(zone, zone_name, asked):
    async def main():
        async with dynacache.connect(zone.cluster.url, zone=zone_name, timeout=60) as cache:

            async def read():
                asked.clear()
                for _ in range(4):
                    await cache.get(zone.key)
                    await cache.get_many(zone.keys)
                return set(asked)

            async def read_in_another_loop():
                return await asyncio.to_thread(asyncio.run, read())

            if not zone_name:
                cache.shortcuts.set_hot("a busy node", [key_hash(key.encode()) for key in zone.keys])
            for reader in (read, read_in_another_loop):
                assert await reader() == ({zone.local} if zone_name else set(zone.cluster.nodes))
                assert await cache.get_or_load(reader.__name__, reader) == {zone.first}

    asyncio.run(main())


def test_django_gets_locally_and_reads_at_the_first_owner_before_it_writes(zone):
    cache = DynacacheCache(zone.cluster.url, {"OPTIONS": {"ZONE": "a", "namespace": ""}})
    key = zone.keys_where(cache.make_key)[0]
    cache.set(key, 1)
    cache.get(key)
    assert zone.stays(lambda: (cache.get(key), cache.has_key(key), cache.get_many([key])))
    assert zone.asked_by(lambda: cache.incr(key)) == {zone.first}
    zone.asked_by(lambda: cache.incr_version(key))
    assert zone._asked[:2] == [zone.first] * 2


@pytest.mark.parametrize("level", ["one", "quorum"])
def test_a_client_reads_its_own_writes_and_invalidations(zone, level):
    cache, key = zone.cache, zone.key
    for number in range(5):
        cache.set(key, number, level=level, tags=["numbers"])
        assert cache.get(key) == number
        assert cache.increment(key, level=level) == cache.get(key)
        cache.delete(key, level=level)
        assert not cache.exists(key)
        cache.set(key, number, level=level, tags=["numbers"])
        cache.invalidate_tag("numbers")
        assert cache.get(key) is None


@pytest.mark.slow
@pytest.mark.parametrize("many", [False, True], ids=["get", "get_many"])
@pytest.mark.parametrize(
    ("kind", "arguments"),
    [("crash", {}), ("stop", {"within_s": 5}), ("pause", {}), ("isolate", {}), ("delay", {"extra_s": 0.3})],
)
def test_reads_leave_a_failing_owner_and_return_to_it(zone, kind, arguments, many):
    cache, cluster, key = zone.cache, zone.cluster, zone.key
    session = cache.session()

    def read():
        return cache.get_many(zone.keys)[key] if many else cache.get(key)

    cluster.fault(kind, node=zone.local, **arguments)
    for number in range(60):
        session.set(key, number)
        assert (read(), session.get(key)) == (number, number)
        cluster.advance(0.25)
    assert zone.asked_by(read) == {zone.first}
    cluster.heal()
    for _ in range(120):  # with reads alone, none of which has the local node as its first owner
        assert read() == number
        cluster.advance(0.25)
    assert zone.stays(read)


def test_a_client_warns_once_of_a_zone_without_nodes(caplog):
    with start() as cluster, dynacache.Client(cluster.url, zone="d", near_cache=dynacache.NearCache(1)) as cache:
        cache.set_many({f"key{number}": number for number in range(20)})
        assert cache.get("key7") == 7
    expected = "reads do not stay in the zone 'd': no node is in it; the nodes' zones are 'a', 'b', 'c'"
    assert [record.getMessage() for record in caplog.records if record.name == "dynacache"] == [expected]


def test_a_memory_client_ignores_its_zone(caplog):
    with dynacache.Client("memory://?zone=a") as cache:
        assert cache.get("absent") is None
    assert not caplog.records
