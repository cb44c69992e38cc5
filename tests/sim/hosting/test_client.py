"""The client of a simulated cluster: the operations of the real one, blocking and under way."""

import threading

import anyio
import pytest

from dynacache import Client, NearCache, UnavailableError, WriteBehind
from dynacache.client.requests import Requests
from dynacache.errors import DynacacheError, InvalidRequest
from dynacache.types import Level, MissReason
from sim.cluster import SimulatedCluster
from sim.hosting.client import Beginning, SimulatedClient
from sim.report.labels import TEXT_LIMIT, short


@pytest.fixture
def cluster():
    """Five nodes, three replicas."""
    started = SimulatedCluster.start(3, nodes=5)
    yield started
    started.close()


def test_operations_mean_what_they_mean_to_the_client(cluster: SimulatedCluster) -> None:
    with cluster.client() as cache:
        assert cache.get("k") is None
        assert cache.set("k", {"a": 1})
        fetched = cache.fetch("k", receipt=True)
        assert (fetched.value, fetched.found) == ({"a": 1}, True)
        assert fetched.receipt is not None
        assert set(fetched.receipt.answered) <= set(cluster.nodes)
        assert cache.get_and_set("k", "new") == {"a": 1}
        assert cache.exists("k")
        assert cache.delete("k")
        assert cache.fetch("k").miss_reason is MissReason.DELETED
        assert cache.increment("n", 5) == 5
        assert not cache.set("n", 1, only_if_absent=True)


def test_many_keys_at_once(cluster: SimulatedCluster) -> None:
    cache = cluster.client()
    cache.set_many({f"k{number}": number for number in range(20)})
    assert cache.get_many(["k3", "none", "k7"]) == {"k3": 3, "k7": 7}
    cache.delete_many(["k3", "k7"])
    assert cache.get_many(["k3", "k7"]) == {}


def test_a_namespace_has_settings_and_keys_of_its_own(cluster: SimulatedCluster) -> None:
    cache = cluster.client()
    sessions = cache.namespace("sessions")
    assert sessions.configure({"default_ttl_ms": 30_000})["settings"]["default_ttl_ms"] == 30_000
    sessions.set("k", 1)
    assert cache.get("k") is None
    assert 0 < (sessions.ttl("k") or 0) <= 30
    assert sessions.entry("k").value == 1
    assert sessions.settings()["settings"]["default_ttl_ms"] == 30_000
    assert sessions.scan() == [b"k"]
    sessions.flush()
    assert sessions.get("k") is None


def test_a_session_continues_at_another_client(cluster: SimulatedCluster) -> None:
    ada = cluster.client(write_level="one").session()
    ada.set("k", 1)
    ada.namespace("web").set("k", 2)
    again = cluster.client().session(ada.token)
    first = again.fetch("k", receipt=True)
    assert (first.value, first.receipt and first.receipt.level) == (1, Level.ONE)
    assert again.namespace("web").get("k") == 2
    with pytest.raises(InvalidRequest, match="session token"):
        again.session("no token")


def test_values_are_invalidated_by_tag_and_pattern(cluster: SimulatedCluster) -> None:
    cache = cluster.client()
    for number in range(6):
        cache.set(f"k{number}", number, tags=["even" if number % 2 == 0 else "odd"])
    assert cache.invalidate_tag("even")
    assert sorted(cache.scan("k", count=2)) == [b"k1", b"k3", b"k5"]
    assert cache.begin.invalidate_pattern("k[13]").result()
    assert cache.get_many([f"k{number}" for number in range(6)]) == {"k5": 5}
    assert cache.scan(pattern="*5") == [b"k5"]


def test_a_wrong_argument_is_refused_as_the_client_refuses_it(cluster: SimulatedCluster) -> None:
    with pytest.raises(InvalidRequest, match="level: got 'most'"):
        cluster.client(read_level="most")
    with pytest.raises(InvalidRequest, match="ttl"):
        cluster.client().set("k", 1, ttl=-1)


def test_collections_are_used_as_with_the_client(cluster: SimulatedCluster) -> None:
    cache = cluster.client()
    assert cache.set_of("tags").add("red", "green") == 2
    cache.set_of("more").add("blue")
    assert cache.set_of("tags").union("more") == {"red", "green", "blue"}
    pending = [cache.begin.hash("stock").increment("tea") for _ in range(5)]
    assert sorted(each.result() for each in pending) == [1, 2, 3, 4, 5]
    assert cache.counter("visits").increment() == 1
    assert any("set.add(b'tags', [b'\\x03red'" in line for line in cluster.story)
    with pytest.raises(InvalidRequest, match="several keys"):
        cache.begin.set_of("tags").union("more")


def test_pending_calls_overlap(cluster: SimulatedCluster) -> None:
    first, second = cluster.client(), cluster.client()
    before_s = cluster.now_s
    pending = [client.begin.increment("visits") for client in (first, second) for _ in range(10)]
    assert not any(each.done for each in pending)
    assert cluster.now_s == before_s
    assert sorted(each.result() for each in pending) == list(range(1, 21))
    assert first.get("visits") == 20
    assert "under way" not in repr(pending[0])


def test_concurrent_writes_are_kept_as_siblings(cluster: SimulatedCluster) -> None:
    """Both sides of a network partition acknowledge their writes."""
    first, second = cluster.client(), cluster.client()
    owners = first.owners("k")["owners"]
    cluster.fault("split", side=[owners[0], "client0"])
    cluster.fault("cut", sources=["client0"], targets=others(cluster, owners[:1]))
    cluster.fault("cut", sources=["client1"], targets=owners[:1])
    cluster.advance(10.0)  # both sides know by now; nothing is sent across that would arrive when all is well again
    one, two = first.begin.set("k", "a", level="one"), second.begin.set("k", "b", level="one")
    assert one.result()
    assert two.result()
    cluster.settle()
    fetched = first.fetch("k", siblings=True, level="all")
    assert {fetched.value, *(sibling.value for sibling in fetched.siblings)} == {"a", "b"}
    assert second.get("k", level="all") == fetched.value


def others(cluster: SimulatedCluster, some: list[str]) -> list[str]:
    """The nodes that are not among some."""
    return [node for node in cluster.nodes if node not in some]


def test_the_clients_operations_are_all_there() -> None:
    others = {"command", "of_namespace", "ping", "read_terms", "report", "scan_page", "status", "with_codec"}
    named = {name for kind in Requests.__mro__ for name, value in vars(kind).items() if callable(value)}
    operations = {name for name in named if not name.startswith("_")} - others
    assert operations - {"owners"} <= set(dir(Beginning))
    missing = {name for name in dir(Client) if name[0] != "_"} - set(dir(SimulatedClient))
    assert missing == {"callers_pool", "pool", "timeout_s"}  # internals


def test_repr(cluster: SimulatedCluster) -> None:
    cache = cluster.client()
    assert repr(cache) == "<simulated client client0>"
    pending = cache.begin.get("k")
    assert repr(pending) == "<client0 get('k'): under way>"
    assert repr(pending.wait()) == "<client0 get('k'): done>"


def test_long_values_are_truncated() -> None:
    assert short("tea") == "'tea'"
    assert len(short("x" * 1000)) == TEXT_LIMIT


def test_a_lock_is_renewed_until_its_holder_is_cut_off(cluster):
    first, second = cluster.client(), cluster.client()
    lock = first.lock("job", ttl=3)
    assert lock.acquire()
    assert not second.lock("job").acquire(timeout=10)
    assert lock.held
    cluster.fault("cut", sources=["client0"], targets=list(cluster.nodes))
    assert second.lock("job").acquire(timeout=10)
    assert not lock.held


def test_the_circuit_breaker_opens_and_closes(cluster):
    cache = cluster.client()
    cache.set("k", 1)
    cluster.fault("cut", sources=["client0"], targets=list(cluster.nodes))
    with pytest.raises(DynacacheError):
        cache.get("k")
    with pytest.raises(UnavailableError, match="circuit breaker"):
        cache.get("k")
    cluster.heal()
    cluster.advance(1)
    assert cache.get("k") == 1


class Table(dict):
    def load(self, key):
        return self.get(key)

    def write(self, changes):
        self.update({change.key: change.value for change in changes})


def use_background_features(seed):
    cluster = SimulatedCluster.start(seed)
    cache, near, table = cluster.client(), cluster.client(near_cache=NearCache(1)), Table()
    with cache.listen("news") as messages, cache.lock("job", ttl=1):
        for queue in (cache.pipeline(), cache.atomic()):
            with queue:
                queue.increment("n")
        for _ in range(4):
            assert near.get("n") == 2
            cluster.advance(0.5)
        assert near.near_cache_statistics().hits
        near.publish("news", "hello")
        assert messages.get(5).data == "hello"
    cluster.fault("crash", node="n1")
    cache.backed_by(table, prefix="row:", write_behind=WriteBehind()).set("k", 1)
    assert cluster.wait_until(lambda: table == {"k": 1})
    cluster.close()
    return list(cluster.story), cluster.now_s


def test_background_work_repeats_exactly_and_leaves_no_thread():
    before = set(threading.enumerate())
    assert use_background_features(1) == use_background_features(1) != use_background_features(2)
    for thread in set(threading.enumerate()) - before:
        thread.join(60)
        assert not thread.is_alive()


@pytest.mark.parametrize("backend", ["asyncio", "trio"])
def test_tasks_share_one_load_of_an_async_function(cluster, backend):
    loads = []

    @cluster.client().cached(key="price", ttl=60)
    async def price():
        await anyio.sleep(0.01)
        loads.append(1)
        return len(loads)

    async def main():
        async with anyio.create_task_group() as tasks:
            for _ in range(5):
                tasks.start_soon(price)
        assert await price() == 1
        await price.invalidate()
        assert await price() == 2
        cluster.advance(61)
        assert await price() == 3

    anyio.run(main, backend=backend)
