"""A few gets or sets take no steps and no calls, and end as they do on the general path."""

import contextlib
from random import Random

import pytest

from dynacache import Client, RetryPolicy
from dynacache.client.calls import Call
from dynacache.client.io import hooks
from dynacache.client.io.blocking import fan_out
from dynacache.client.io.blocking.pool import BlockingPool
from dynacache.common.placement.partitions import key_hash
from dynacache.common.wire.messages import GET, SET, TIME, TOPOLOGY
from dynacache.common.wire.requests import field_of
from dynacache.contrib.django import DynacacheCache
from dynacache.errors import DynacacheError, InvalidRequest, OutOfMemory, Overloaded
from dynacache.types import MEMBER_ISOLATED
from tests.client.io.fake_node import ANSWER, HANG_UP, SERVE_AND_HANG_UP, SILENCE, FakeCluster

PATIENT = RetryPolicy(circuit_breaker=False, attempt_timeout_s=20, backoff_first_s=0.001)
VALUES = {f"key-{number}": number for number in range(7)}

pytestmark = pytest.mark.usefixtures("without_probes")


@pytest.fixture
def cluster():
    with FakeCluster(3) as three:
        yield three


@pytest.fixture
def client(cluster):
    with Client(cluster.addresses, timeout=60, retries=PATIENT) as connected:
        connected.set_many(VALUES)
        assert all(node.requests for node in cluster.nodes)
        for node in cluster.nodes:
            node.requests.clear()
        yield connected


def test_a_small_batch_builds_no_call_and_one_frame_for_each_node(client, cluster, monkeypatch):
    monkeypatch.setattr("dynacache.client.io.blocking.pool.STALL_MS", 60_000)
    monkeypatch.setattr(Call, "__init__", None)
    frames = [node.frames for node in cluster.nodes]
    client.set_many(VALUES, ttl=60, tags=iter(["t"]))
    assert client.get_many(iter(VALUES)) == VALUES
    assert [node.frames - 2 for node in cluster.nodes] == frames
    assert [field_of(each, "tags") for each in cluster.requests if each[0] == SET] == [[b"t"]] * len(VALUES)


def test_a_set_of_a_batch_goes_to_the_same_node_as_a_single_set(client, cluster):
    client.set_many(VALUES)
    batched = [[request[2] for request in node.requests] for node in cluster.nodes]
    for key, value in VALUES.items():
        client.set(key, value)
    assert [[request[2] for request in node.requests] for node in cluster.nodes] == [2 * keys for keys in batched]


def history(**options):
    random = Random(1)
    seen = []
    faults = [ANSWER] * 4 + [HANG_UP, SERVE_AND_HANG_UP, [Overloaded.code, "busy"], [OutOfMemory.code, "full"]]
    with FakeCluster(1) as cluster, Client(cluster.addresses, timeout=60, retries=PATIENT) as client:
        for number in range(150):
            keys = random.choices(["a", b"a", "b", "c", "d", "{t}e", "\0f"], k=random.randrange(1, 6))
            script = [random.choice(faults), *[ANSWER] * random.randrange(3)]
            cluster.behaviour = lambda *_, script=script: script.pop() if script else ANSWER
            cluster.push = random.choice([None, None, None, [TIME, 0, None]])
            try:
                if random.random() < 0.5:
                    seen.append(list(client.get_many(keys, **options).items()))
                else:
                    client.set_many({key: [number, key] for key in keys}, **options)
            except DynacacheError as error:
                seen.append((type(error), getattr(error, "__notes__", None)))
    return seen, [(request[0], request[2], field_of(request, "flags")) for request in cluster.requests]


def test_faults_and_repeated_keys_end_as_on_the_general_path(monkeypatch):
    plain = history()
    with_calls = history(level=None)
    monkeypatch.setattr(BlockingPool, "ask_all", lambda *_, **__: None)
    assert plain == with_calls == history(level=None)


@pytest.mark.parametrize("size", [140_000, 900_000])
def test_values_may_exceed_a_read_and_the_socket(client, size):
    values = {key: bytes([number]) * size for key, number in VALUES.items()}
    client.set_many(values)
    assert client.get_many(values) == values


@pytest.mark.parametrize("death", [HANG_UP, SERVE_AND_HANG_UP])
@pytest.mark.parametrize("victim", ["n0", "n1", "n2"])
@pytest.mark.parametrize("is_write", [False, True])
def test_only_the_requests_of_a_dying_node_are_repeated(client, cluster, victim, death, is_write):
    cluster.behaviour = lambda node, _: death if node.node_id == victim else ANSWER
    if is_write:
        client.set_many(dict.fromkeys(VALUES, b"new"))
        assert {payload for _, payload, _ in cluster.data.values()} == {b"new"}
    else:
        assert client.get_many(VALUES) == VALUES
    served = [request[2].decode() for node in cluster.nodes if node.node_id != victim for request in node.requests]
    assert sorted(served) == list(VALUES)


def test_a_silent_node_is_suspected(client, cluster):
    suspects = []

    def suspect(endpoint, _):
        suspects.append(endpoint.node_id)
        if endpoint.node_id == "n1":
            cluster.node("n1").stop()

    client.pool.router.on_suspect = suspect
    cluster.behaviour = lambda node, _: SILENCE if node.node_id == "n1" else ANSWER
    assert client.get_many(VALUES) == VALUES
    assert "n1" in suspects


def test_the_answers_of_an_isolated_node_are_discarded(client, cluster):
    first = client.pool.router.preferred_owner(b"key-0")
    cluster.push = [TOPOLOGY, 0, cluster.table().to_wire(), {first.node_id: MEMBER_ISOLATED}]
    assert client.get_many(["key-0"]) == {"key-0": 0}
    assert sum(bool(node.requests) for node in cluster.nodes) == 2


def test_an_interrupt_leaves_no_reply_for_the_next_batch(client, monkeypatch):
    def interrupt(*_):
        raise KeyboardInterrupt

    with monkeypatch.context() as patch:
        patch.setattr(fan_out.FanOut, "collect", interrupt)
        with pytest.raises(KeyboardInterrupt):
            client.get_many(VALUES)
    assert not any(slots.links for slots in client.pool._slots.values())
    assert client.get_many(reversed(VALUES)) == VALUES


BAD_CALLS = [
    *[("get_many", keys, {}) for keys in ("ab", None, ["a", 1], ["a", ""], ["a", ["b"]], ["a", "b" * 2000])],
    *[("set_many", values, {}) for values in (["a"], None, {"a": 1, 2: 2}, {"a": 1, "b": object()})],
    *[("set_many", VALUES, options) for options in ({"ttl": -1}, {"tags": "t"}, {"tags": None}, {"tags": [1]})],
]


@pytest.mark.parametrize(("name", "argument", "options"), BAD_CALLS)
def test_bad_input_raises_the_same_error_and_sends_nothing(client, cluster, name, argument, options):
    with pytest.raises(InvalidRequest) as plain:
        getattr(client, name)(argument, **options)
    with pytest.raises(InvalidRequest) as general:
        getattr(client, name)(argument, level=None, **options)
    assert str(plain.value) == str(general.value)
    assert not cluster.requests


def test_tracing_sees_each_batch(client, monkeypatch):
    seen = []

    def observer(calls):
        seen.append([call.message[0] for call in calls])
        return contextlib.nullcontext()

    monkeypatch.setattr(hooks, "observer", observer)
    client.set_many(VALUES)
    assert client.get_many(VALUES) == VALUES
    assert seen == [[SET] * len(VALUES), [GET] * len(VALUES)]


def test_a_session_remembers_its_batch(client):
    session = client.session()
    empty = session.token
    session.set_many(VALUES)
    assert session.token != empty
    assert session.get_many(VALUES) == VALUES


def test_a_hot_key_is_spread_until_a_batch_writes_it(client):
    client.shortcuts.set_hot("other", [key_hash(b"key-3")])
    assert client.get_many(VALUES) == VALUES
    assert list(client.shortcuts.spreader._answers) == [b"key-3"]
    client.set_many(VALUES)
    assert not client.shortcuts.spreader._answers


def test_django_builds_no_call_and_still_returns_the_keys_that_failed(cluster, monkeypatch):
    monkeypatch.setattr("dynacache.client.io.blocking.pool.STALL_MS", 60_000)
    cache = DynacacheCache(cluster.addresses, {"OPTIONS": {"timeout": 60, "retries": PATIENT}})
    with cache.client:
        cache.get("first")  # a lazy client learns the topology here
        cache.set_many(VALUES)
        with monkeypatch.context() as patch:
            patch.setattr(Call, "__init__", None)
            assert cache.set_many(VALUES) == []
            assert cache.get_many(VALUES) == VALUES
        cluster.behaviour = lambda _, request: [OutOfMemory.code, "full"] if request[2].endswith(b"-3") else ANSWER
        assert cache.set_many(VALUES) == ["key-3"]
        with pytest.raises(OutOfMemory):
            cache.set_many({"key-3": 3})
