"""What applications rely on, through all three clients against real nodes."""

import json
import pickle
import signal
import threading
import zlib
from concurrent.futures import ThreadPoolExecutor
from datetime import UTC, date, datetime
from decimal import Decimal
from fractions import Fraction
from uuid import UUID

import pytest

import dynacache
from tests.acceptance.cluster import running_cluster
from tests.client.io.balancer import balancer
from tests.client.io.shells import SHELLS, run

pytestmark = [pytest.mark.processes, pytest.mark.xdist_group("application")]


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    with running_cluster(tmp_path_factory.mktemp("nodes")) as cluster:
        yield cluster


class Zipped:
    def dumps(self, value):
        return zlib.compress(json.dumps(value).encode())

    def loads(self, data):
        return json.loads(zlib.decompress(data))


STANDARD = {"at": datetime(2030, 1, 2, 3, tzinfo=UTC), date(2030, 1, 2): {Decimal("1.50"), UUID(int=7), (1, 2)}}


@pytest.mark.parametrize("shell", SHELLS)
@pytest.mark.parametrize(
    ("serializer", "value"),
    [(None, STANDARD), ("json", {"n": [2**70]}), ("pickle", (Fraction(1, 3), STANDARD)), (Zipped(), "text")],
    ids=["default", "json", "pickle", "custom"],
)
def test_values_round_trip_through_every_operation(cluster, shell, serializer, value, request):
    async def scenario(client):
        cache = client.session()
        key = request.node.name
        await cache.set(key, value)
        assert await cache.get(key) == (await cache.fetch(key)).value == value
        assert await cache.get_many([key]) == {key: value}
        assert (await cache.set(key, value, previous=True)).previous == await cache.get_and_set(key, value) == value
        async with cache.atomic() as batch:
            batch.get_and_set(key, value)
        assert batch.results == [value]
        assert await cache.get_and_delete(key) == value
        await cache.set(key, 5)
        assert await cache.increment(key) == await cache.get(key) == 6

        fields = cache.hash(key + ":hash")
        await fields.set("a", value)
        await fields.set_many({"b": value})
        await fields.set_if_absent("c", value)
        assert await fields.get_all() == await fields.get_many(["a", "b", "c"]) == dict.fromkeys("abc", value)
        assert [await fields.get("a")] * 3 == await fields.values() == [value] * 3

        queue = cache.list(key + ":list")
        await queue.push_right(1, value)
        assert (await queue.position(value), await queue.range(), await queue.get(1)) == (1, [1, value], value)
        assert await queue.pop_right() == value

    run(shell, cluster.addresses, scenario, serializer=serializer, timeout=30)


def test_only_a_client_that_opts_in_unpickles_and_only_what_was_pickled(cluster):
    def client(serializer):
        return dynacache.Client(cluster.addresses, serializer=serializer, timeout=30, namespace="serializers")

    with client(None) as plain, client(pickle) as pickling, client("json") as using_json, client(Zipped()) as custom:
        pickling.set("pickled", Fraction(1, 3))
        for other in (plain, using_json, custom):
            with pytest.raises(dynacache.ProtocolError, match='serializer="pickle"'):
                other.get("pickled")
        plain.set("upload", pickle.dumps([1]))
        assert pickling.get("upload") == pickle.dumps([1])
        using_json.set("json", [1])
        assert plain.get("json") == [1]
        with pytest.raises(dynacache.InvalidRequest, match="serializer cannot store"):
            using_json.set("json", Fraction(1, 3))
        custom.set("custom", "text")
        with pytest.raises(dynacache.ProtocolError, match="custom serializer"):
            plain.get("custom")
        broken = Zipped()
        broken.loads = {}.__getitem__
        with client(broken) as failing, pytest.raises(dynacache.ProtocolError, match="serializer cannot load"):
            failing.get("custom")
    for address, serializer in ((cluster.addresses[0], "yaml"), ("dynacache://127.0.0.1:1?serializer=pickle", None)):
        with pytest.raises(dynacache.InvalidRequest, match="serializer"):
            dynacache.Client(address, serializer=serializer)


@pytest.mark.parametrize("shell", SHELLS)
def test_a_pipeline_runs_in_order_with_a_large_pool(cluster, shell):
    async def scenario(client):
        async with client.pipeline() as pipeline:
            for number in range(30):
                key = f"order:{shell}:{number}"
                pipeline.set(key, 7, tags=[shell])
                pipeline.delete(key)
                pipeline.increment(key)
                pipeline.set(key, 5.5, tags=[shell])
                pipeline.get(key, max_staleness=10)
            pipeline.invalidate_tag(shell)
            pipeline.get(key, "gone", level="all")
        assert (pipeline.results[2:150:5], pipeline.results[4:150:5]) == ([1] * 30, [5.5] * 30)
        assert pipeline.results[-1] == "gone"

    run(shell, cluster.addresses, scenario, connections_per_node=8, timeout=30)


def race(clients, operation, count):
    """Let every client run `operation(client, number)` at the same moment, `count` times; return results by number."""
    gate = threading.Barrier(len(clients), timeout=60)

    def work(client):
        return [(gate.wait(), operation(client, number))[1] for number in range(count)]

    with ThreadPoolExecutor(len(clients)) as threads:
        return list(zip(*threads.map(work, clients), strict=True))


def test_a_load_balancer_gives_one_winner_and_every_event(cluster):
    with balancer(cluster.addresses) as address:
        url = f"dynacache://{address}/balanced?timeout=30"
        with dynacache.Client(url) as one, dynacache.Client(url) as two:
            one.configure({"key_events": True}, level="all")
            with one.subscribe() as events:
                wins = race([one, one, two, two], lambda client, n: client.add(f"lock{n}", 1).applied, 60)
                assert [sum(each) for each in wins] == [1] * 60
                assert sorted(events.get(30).key for _ in range(60)) == sorted(b"lock%d" % n for n in range(60))
                assert events.get(0.2) is None


def test_a_worker_that_only_pops_shares_a_queue_after_a_restart(cluster):
    with dynacache.Client(cluster.addresses, timeout=30) as old:
        first = old.set("{q}:probe", 1, only_if_absent=True, receipt=True).receipt.coordinator
        index = cluster.addresses.index(first)
        cluster.stop(index, how=signal.SIGKILL)
        old.list("{q}:jobs").pop_left()
        cluster.start(index)
        with dynacache.Client(cluster.addresses, timeout=30) as new:
            new.list("{q}:jobs").push_right(*range(200), level="all")
            jobs = race([old, new], lambda client, _: client.list("{q}:jobs").pop_left(), 100)
    assert sorted(job for pair in jobs for job in pair) == list(range(200))
