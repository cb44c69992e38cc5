"""Connecting and reconnecting: restarts, load balancers, name lookups, URLs and options. All three clients."""

import contextlib
import socket
import threading
import time

import anyio
import pytest

import dynacache
from dynacache import ClusterMismatch, InvalidRequest, ProtocolError, RetryPolicy, UnavailableError
from dynacache.client import watching
from dynacache.client.io.host import THIS_MACHINE
from dynacache.client.io.link import Link
from dynacache.client.routing.health import endpoints
from dynacache.common.wire.handshake import Acceptor
from dynacache.common.wire.messages import GET, PING, SET
from dynacache.errors import NotReady
from tests.client.io.balancer import balancer
from tests.client.io.fake_node import CLUSTER_ID, FakeCluster, answer_all
from tests.client.io.shells import SHELLS, run

pytestmark = pytest.mark.parametrize("shell", SHELLS)

KEYS = [f"k{number}" for number in range(40)]


@pytest.fixture
def cluster():
    with FakeCluster(3) as three:
        yield three


def restart_as_new_cluster(cluster):
    for node in cluster.nodes:
        node.stop()
    cluster.cluster_id, cluster.data = b"the-next-cluster", {}
    for node in cluster.nodes:
        node.start()


def coordinators(cluster):
    """The nodes that each key's requests went to. Forgets the requests."""
    found = {}
    for node in cluster.nodes:
        for request in node.requests:
            if len(request) > 2 and request[0] != PING:  # a stalled call causes pings
                found.setdefault(request[2], set()).add(node.node_id)
        node.requests.clear()
    return found


@contextlib.asynccontextmanager
async def subscribed(shell, client):
    """Yield an async function that returns the next item of a subscription."""
    if shell == "threads":
        with await client.subscribe() as events:

            async def take():
                return events.get(30)

            yield take
    else:
        async with client.subscribe() as events:
            with anyio.fail_after(60):
                yield lambda: anext(events)


@contextlib.contextmanager
def addresses_of(cluster, kind):
    with balancer(cluster.addresses) as address:
        yield {"all": cluster.addresses, "one": cluster.addresses[0], "balancer": address}[kind]


@pytest.mark.parametrize("kind", ["all", "one", "balancer"])
def test_the_client_survives_a_restart_of_every_node(shell, cluster, kind):
    async def scenario(client):
        await client.set_many(dict.fromkeys(KEYS, 1))
        restart_as_new_cluster(cluster)
        assert await client.get("k0") is None
        await client.set_many(dict.fromkeys(KEYS, 2))
        assert await client.get_many(KEYS) == dict.fromkeys(KEYS, 2)

    with addresses_of(cluster, kind) as addresses:
        run(shell, addresses, scenario, timeout=30)


@pytest.mark.slow
@pytest.mark.every_python
@pytest.mark.parametrize("kind", ["one", "balancer"])
def test_a_subscription_survives_a_restart_of_every_node(shell, cluster, kind):
    async def scenario(client):
        await client.set_many(dict.fromkeys(KEYS, 1))
        async with subscribed(shell, client) as take:
            restart_as_new_cluster(cluster)
            for node in cluster.nodes:
                node.reported.append(node.node_id.encode())
            seen = set()
            while len(seen) < 3:
                if not isinstance(event := await take(), dynacache.EventsLost):
                    seen.add(event.key)

    with addresses_of(cluster, kind) as addresses:
        run(shell, addresses, scenario, timeout=30)


def test_a_call_that_gives_up_during_a_restart_of_every_node_is_only_unavailable(shell, cluster):
    async def scenario(client):
        await client.set_many(dict.fromkeys(KEYS, 1))
        restart_as_new_cluster(cluster)
        errors = []
        while len(errors) < 100:
            try:
                await client.get("k0")
                break
            except dynacache.DynacacheError as error:
                errors.append(error)
        assert any("belongs to cluster" in str(error) for error in errors)
        assert not any(isinstance(error, ProtocolError) for error in errors)

    run(shell, cluster.addresses, scenario, timeout=30, retries=RetryPolicy(attempts_limit=1, attempt_timeout_s=20))


def test_a_pinned_cluster_id_accepts_no_other(shell, cluster):
    async def scenario(client):
        assert await client.set("k", 1)
        restart_as_new_cluster(cluster)
        with pytest.raises(ClusterMismatch):
            await client.get("k")

    options = {"cluster_id": CLUSTER_ID.hex(), "retries": RetryPolicy(backoff_longest_s=0.001)}
    run(shell, cluster.addresses, scenario, **options)
    with pytest.raises(ClusterMismatch):
        run(shell, cluster.addresses, scenario, **options)
    assert [request[0] for request in cluster.requests] == [SET]


@pytest.mark.parametrize("trouble", ["down", "not ready"])
def test_calls_that_cannot_be_repeated_return_to_a_recovered_node(shell, cluster, trouble, monkeypatch):
    monkeypatch.setattr(endpoints, "AVOID_FIRST_S", 0.01)
    monkeypatch.setattr(endpoints, "AVOID_LONGEST_S", 0.01)
    monkeypatch.setattr(endpoints, "PROBE_S", 0.01)

    async def scenario(client):
        await client.increment("n")
        [first] = [node for node in cluster.nodes if node.requests]
        if trouble == "down":
            first.stop()
            await anyio.sleep(0.1)
        cluster.behaviour = lambda node, _: [NotReady.code, "starting"] if node is first else "answer"
        assert await client.increment("n") == 2
        cluster.behaviour = answer_all
        if trouble == "down":
            first.start()
        await anyio.sleep(0.05)
        coordinators(cluster)
        assert await client.increment("n") == 3
        assert coordinators(cluster) == {b"n": {first.node_id}}

    run(shell, cluster.addresses, scenario)


@pytest.mark.slow
@pytest.mark.every_python
def test_keys_go_to_the_same_nodes_through_a_load_balancer(shell, cluster):
    async def scenario(client):
        for _ in range(3):
            for key in KEYS:
                await client.add(key, 1)
            for node in cluster.nodes:
                node.stop()
                node.start()
            await anyio.sleep(0.1)

    run(shell, cluster.addresses, scenario)
    direct = coordinators(cluster)
    with balancer(cluster.addresses) as address:
        run(shell, address, scenario)
    assert coordinators(cluster) == direct


@pytest.mark.parametrize("lazy", [False, True])
def test_subscriptions_hear_every_node_through_a_load_balancer(shell, cluster, lazy):
    async def scenario(client):
        # The second subscription needs new connections, which the balancer gives to other nodes.
        async with subscribed(shell, client) as first, subscribed(shell, client) as second:
            for node in cluster.nodes:
                node.reported.append(node.node_id.encode())
            for take in (first, second):
                events = [await take() for _ in range(3)]
                assert {(each.node, each.key) for each in events} == {("n0", b"n0"), ("n1", b"n1"), ("n2", b"n2")}

    with balancer(cluster.addresses) as address:
        run(shell, address, scenario, connections_per_node=4, lazy=lazy)


@contextlib.contextmanager
def hidden(cluster):
    """Make the nodes advertise ports that refuse connections, and yield their real addresses."""
    addresses = cluster.addresses
    with contextlib.ExitStack() as stack:
        for node in cluster.nodes:
            closed = stack.enter_context(socket.socket())
            closed.bind(("127.0.0.1", 0))
            node.port = closed.getsockname()[1]
        yield addresses


@pytest.mark.parametrize("through", ["balancer", "port mappings"])
def test_every_node_is_reached_without_its_own_address(shell, cluster, through):
    async def use(client):
        for key in KEYS:
            assert await client.set(key, 1)

    async def scenario(client):
        await use(client)
        assert coordinators(cluster) == direct
        async with subscribed(shell, client) as take:
            for node in cluster.nodes:
                node.reported.append(b"k")
            assert {(await take()).node for _ in range(3)} == {"n0", "n1", "n2"}

    patient = {"timeout": 60, "retries": RetryPolicy(attempt_timeout_s=20)}
    run(shell, cluster.addresses, use, **patient)
    direct = coordinators(cluster)
    with hidden(cluster) as addresses, balancer(addresses) as address:
        run(shell, address if through == "balancer" else addresses, scenario, **patient)


def test_a_balancer_with_one_node_left_still_serves(shell, cluster):
    async def scenario(client):
        for key in KEYS:
            assert await client.set(key, 1)

    with hidden(cluster) as addresses, balancer(addresses[:1]) as address:
        run(shell, address, scenario, timeout=60)
    assert cluster.nodes[0].accepted < 200


def test_a_port_mapping_is_kept_for_its_node(shell):
    async def scenario(client):
        for _ in range(2):
            assert await client.set("k", 1)
            node.stop()
            node.port = port
            node.start()
            node.port = 1
            await anyio.sleep(0.1)

    with FakeCluster(1) as cluster, balancer(cluster.addresses) as address:
        [node] = cluster.nodes
        port, node.port = node.port, 1  # what it advertises from now on
        run(shell, address, scenario, retries=RetryPolicy(attempts_limit=1))


@pytest.fixture
def names(monkeypatch):
    """Name to a function that returns its "host:port" addresses. No real lookup is made."""
    table = {}

    def getaddrinfo(host, *_, **__):
        if host not in table:
            raise socket.gaierror(socket.EAI_NONAME, "Name or service not known")
        pairs = [address.split(":") for address in table[host]()]
        return [(socket.AF_INET, socket.SOCK_STREAM, 0, "", (ip, int(port))) for ip, port in pairs]

    monkeypatch.setattr(socket, "getaddrinfo", getaddrinfo)
    return table


async def store(client):
    assert await client.set("k", 1)


@pytest.mark.slow
@pytest.mark.every_python
@pytest.mark.parametrize("lazy", [False, True])
def test_a_slow_lookup_counts_against_the_timeout_only(shell, cluster, names, lazy):
    names["slow.test"] = lambda: time.sleep(1.2) or cluster.addresses[:1]
    run(shell, "slow.test", store, timeout=30, lazy=lazy, retries=RetryPolicy(attempts_limit=1))


def test_a_subscription_outlasts_a_slow_lookup(shell, names, monkeypatch):
    monkeypatch.setattr(watching, "_ANSWER_S", 0.2)

    async def scenario(client):
        async with subscribed(shell, client), subscribed(shell, client) as take:  # the second needs a new connection
            cluster.nodes[0].reported.append(b"k")
            while isinstance(event := await take(), dynacache.EventsLost):
                pass
            assert event.key == b"k"

    with FakeCluster(1) as cluster:
        names["slow.test"] = lambda: time.sleep(0.5) or cluster.addresses
        run(shell, "slow.test", scenario, timeout=30, connections_per_node=2)


@pytest.mark.parametrize("lazy", [False, True])
def test_a_lookup_that_hangs_ends_at_the_timeout(shell, cluster, names, lazy):
    released = threading.Event()
    names["hangs.test"] = lambda: released.wait() and []
    try:
        with pytest.raises(UnavailableError, match=r"hangs\.test.*timed out"):
            run(shell, "hangs.test", store, timeout=0.1, lazy=lazy)
        if not lazy:
            run(shell, ["hangs.test", *cluster.addresses], store, timeout=30)
    finally:
        released.set()


def test_every_address_of_a_name_is_tried(shell, cluster, names, unused_addresses):
    names["cache.test"] = lambda: unused_addresses + cluster.addresses
    run(shell, "cache.test", store)
    with pytest.raises(UnavailableError, match=r"unknown\.test:7400.*not known"):
        run(shell, "unknown.test", store)


def test_a_lazy_client_starts_while_the_cache_is_down(shell, cluster):
    async def scenario(client):
        with pytest.raises(UnavailableError):
            await client.ping(timeout=0.2)
        for node in cluster.nodes:
            node.start()
        await store(client)

    for node in cluster.nodes:
        node.stop()
    run(shell, cluster.addresses, scenario, lazy=True)


def test_fail_fast_does_not_back_off_and_recovers_at_once(shell, cluster):
    async def scenario(client):
        for node in cluster.nodes:
            node.stop()
        await anyio.sleep(0.1)
        for _ in range(3):
            with pytest.raises(UnavailableError, match="refused"):
                await client.increment("n")
        cluster.nodes[2].start()
        assert await client.get_many(KEYS) == {}

    # One backoff would outlast the test's own time limit.
    retries = RetryPolicy(backoff_first_s=1000, backoff_longest_s=1000)
    run(shell, cluster.addresses, scenario, fail_fast=True, retries=retries, timeout=3000)


def test_a_url_sets_the_secret_namespace_and_options(shell):
    async def scenario(client):
        await client.set("k", 1)
        await client.namespace("").get("k")

    with FakeCluster(2, "p@ss/word") as cluster:
        url = f"dynacache://:p%40ss%2Fword@{','.join(cluster.addresses)}/web"
        run(shell, url + "?timeout=40s&read_level=QUORUM&write_level=one&lazy=yes", scenario, write_level="all")
    sent = {request[0]: request for request in cluster.requests}
    assert (sent[SET][2], sent[SET][5]) == (b"\x00\x03webk", dynacache.Level.ALL)
    assert (sent[GET][2], sent[GET][3]) == (b"k", dynacache.Level.QUORUM)


@pytest.mark.parametrize(
    ("addresses", "options", "named"),
    [
        ("a..b", {}, "addresses"),
        ("x" * 70 + ".test", {}, "addresses"),
        ("a\0b:1", {}, "addresses"),
        (None, {}, "addresses"),
        (("127.0.0.1", 1), {}, "addresses"),
        ("redis://:hunter2@127.0.0.1:1", {}, "addresses"),
        ("dynacache://:hunter2@127.0.0.1:port", {}, "addresses"),
        ("dynacache://127.0.0.1:1?secret=hunter2", {}, "unknown URL option"),
        ("dynacache://:hunter2@127.0.0.1:1?timeout=soon", {}, "timeout"),
        ("dynacache://:hunter2@127.0.0.1:1/Web", {}, "namespace"),
        ("127.0.0.1:1", {"secret": b"hunter2"}, "secret"),
        ("127.0.0.1:1", {"secret": "hunter2\ud800"}, "secret"),
        ("127.0.0.1:1", {"cluster_id": "hunter2"}, "cluster_id"),
        ("127.0.0.1:1", {"connections_per_node": "2"}, "connections_per_node"),
        ("127.0.0.1:1", {"retries": 3}, "retries"),
    ],
)
def test_bad_arguments_are_named_and_show_no_secret(shell, addresses, options, named):
    with pytest.raises(InvalidRequest, match=named) as caught:
        run(shell, addresses, store, **options)
    assert "hunter2" not in repr(caught.value)


def test_bad_keys_raise_invalid_request(shell, cluster):
    async def scenario(client):
        for key in (None, 7, ["k"], "\ud800"):
            for operation in (client.get, client.delete, client.increment, client.scan_page, client.set_many):
                with pytest.raises(InvalidRequest):
                    await (operation(prefix=key) if operation.__name__ == "scan_page" else operation(key))
        with pytest.raises(InvalidRequest, match="cannot be encoded"):
            await client.report("status", object())

    run(shell, cluster.addresses, scenario)
    assert cluster.requests == []


def test_a_node_that_never_answers_the_handshake(shell):
    with socket.create_server(("127.0.0.1", 0)) as listener, pytest.raises(UnavailableError, match="no handshake"):
        run(shell, f"127.0.0.1:{listener.getsockname()[1]}", store, retries=RetryPolicy(attempt_timeout_s=0.2))


def pause_after(monkeypatch, method, next_pause_s):
    """Make the client's clock jump after each call of a link's method, as if its process had been paused there."""
    original, pauses = getattr(Link, method), []

    def pausing(link, *arguments):
        original(link, *arguments)
        pauses.append(next_pause_s(link))

    monkeypatch.setattr(Link, method, pausing)
    monkeypatch.setattr(THIS_MACHINE, "monotonic", lambda: time.monotonic() + sum(pauses))


@pytest.mark.parametrize("pause_s", [19.99, 60])
@pytest.mark.parametrize("method", ["_dial", "connected"])
def test_a_pause_of_the_client_does_not_count_against_the_node(shell, cluster, monkeypatch, method, pause_s):
    receive = Acceptor.receive
    monkeypatch.setattr(Acceptor, "receive", lambda *arguments: time.sleep(0.05) or receive(*arguments))
    pauses = iter([pause_s])
    pause_after(monkeypatch, method, lambda _: next(pauses, 0))
    run(shell, cluster.addresses[0], store, timeout=600, retries=RetryPolicy(attempt_timeout_s=20))


def test_pauses_of_the_client_give_a_silent_address_no_more_time(shell, cluster, monkeypatch, names):
    with socket.create_server(("127.0.0.1", 0), backlog=0) as full, socket.socket() as queued:
        queued.connect(full.getsockname())  # The kernel ignores further connections while the listener's queue is full.
        names["cache.test"] = lambda: [f"127.0.0.1:{full.getsockname()[1]}", cluster.addresses[0]]
        pause_after(monkeypatch, "advance", lambda link: 10 if link.connecting and link._lookup.found else 0)
        run(shell, "cache.test", store, timeout=60, retries=RetryPolicy(attempt_timeout_s=20))


def test_another_protocol_at_the_other_end(shell):
    def serve():
        with listener.accept()[0] as other:
            other.sendall(b"SSH-2.0-OpenSSH_9.2\r\n")
            other.recv(1000)

    with socket.create_server(("127.0.0.1", 0)) as listener:
        thread = threading.Thread(target=serve)
        thread.start()
        with pytest.raises(ProtocolError):
            run(shell, f"127.0.0.1:{listener.getsockname()[1]}", store)
        thread.join()


def test_large_requests_and_replies_cross(shell):
    large = bytes(3_000_000)

    async def scenario(client):
        await client.set("large", large * 3)
        async with client.pipeline() as pipeline:
            for _ in range(3):
                pipeline.get("large")
                pipeline.set("other", large)
        assert [result == large * 3 for result in pipeline.results[::2]] == [True] * 3
        assert all(result.applied for result in pipeline.results[1::2])

    with FakeCluster(1) as cluster:
        run(shell, cluster.addresses, scenario, timeout=60, retries=RetryPolicy(attempt_timeout_s=30))


@pytest.mark.slow
@pytest.mark.every_python
@pytest.mark.usefixtures("without_probes")
def test_a_large_reply_on_a_slow_link_is_not_asked_for_again(shell, cluster, monkeypatch):
    value, take = bytes(4_000_000), Link.take

    def take_slowly(link, data):
        time.sleep(len(data) / 1_000_000)
        take(link, data)

    async def scenario(client):
        await client.set("k", value)
        monkeypatch.setattr(Link, "take", take_slowly)
        assert await client.get("k") == value

    run(shell, cluster.addresses, scenario, timeout=60, retries=RetryPolicy(attempt_timeout_s=3))
    assert [request[0] for request in cluster.requests] == [SET, GET]
