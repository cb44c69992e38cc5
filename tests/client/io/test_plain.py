"""Plain gets and sets build no call, and behave as if they did."""

import contextlib
from random import Random

import anyio
import attrs
import pytest

from dynacache import AsyncNamespace, Client, Namespace
from dynacache.client.calls import Call
from dynacache.client.io import hooks
from dynacache.client.io.pool import Pool
from dynacache.client.options import Options
from dynacache.client.plain import plain_call, plain_set
from dynacache.client.protocol import request_timeout_ms
from dynacache.client.requests import Requests
from dynacache.client.retries import RetryPolicy, attempt_deadline_s, first_timeout_ms
from dynacache.client.serializers import codec_of
from dynacache.common.encoding.values import encode_key
from dynacache.common.placement.partitions import key_hash, partition_of_key
from dynacache.common.wire.messages import DONE, GET, PONG, SET, TIME, VALUE
from dynacache.common.wire.requests import field_of
from dynacache.errors import DynacacheError, Overloaded, ProtocolError, TimedOut, UncertainError
from tests.client.io import fake_node
from tests.client.io.fake_node import ANSWER, HANG_UP, SERVE_AND_HANG_UP, SILENCE, FakeCluster
from tests.client.io.shells import ASYNCHRONOUS, SHELLS, Awaitably, run
from tests.client.routers import router_of

PATIENT = RetryPolicy(circuit_breaker=False, attempt_timeout_s=20, backoff_first_s=0.001)

pytestmark = pytest.mark.usefixtures("without_probes")


@pytest.fixture
def cluster():
    with FakeCluster(1) as one:
        yield one


def test_a_plain_set_equals_a_built_one():
    choose = Random(1).choice
    for _ in range(200):
        options = Options(write_level=choose([None, "all", "strong"]))
        fields = choose(["", "web", "zip", "bank"]), {"zip": "zstandard"}, codec_of(choose([None, "json"])), {"bank"}
        one, other = (Requests(options, b"c" * 8, *fields) for _ in range(2))
        key, value = choose(["a", b"b", "{t}c", "\0d"]), choose([b"raw", "text" * 500, None, [1]])
        ttl, tags = choose([None, 5, "1m"]), choose([(), [], ["t"]])
        message, built = plain_set(one, key, value, ttl, tags), other.set(key, value, ttl=ttl, tags=tags)
        if one.namespace == "bank" or not built.repeatable:
            assert message is None
        else:
            assert attrs.asdict(attrs.evolve(plain_call(message), decode=built.decode)) == attrs.asdict(built)


@pytest.mark.parametrize("policy", [RetryPolicy(), RetryPolicy(attempts_limit=1), PATIENT])
def test_the_first_timeout_is_that_of_any_attempt(policy):
    requests = Requests(Options(), b"c" * 8)
    for timeout_s in (None, 0.0001, 0.5, 3, 600):
        for call in (requests.get("k"), requests.set("k", 1), requests.increment("k")):
            call.deadline_s = timeout_s or 5
            expected = request_timeout_ms(attempt_deadline_s(call, policy, 0.0), call.repeatable)
            assert first_timeout_ms(policy, 5, timeout_s, call.repeatable) == expected


@pytest.mark.parametrize("prefix", [b"", b"\0\3web"])
def test_the_preferred_owner_is_the_first_of_the_keys_partition(prefix):
    router = router_of()
    for key in [encode_key(form % n, prefix) for form in ("k%d", "{tag}%d", "a{%d}", "\0%d") for n in range(20)]:
        assert router.preferred_owner(key) is router.owners_of(partition_of_key(key, router._shift))[0]


@pytest.mark.parametrize("shell", SHELLS)
def test_ordinary_requests_build_no_call(shell, cluster, monkeypatch):
    built, initialize = [], Call.__init__

    async def scenario(client):
        web = client.namespace("web")
        monkeypatch.setattr(Call, "__init__", lambda *given: (built.append(given), initialize(*given))[1])
        for _ in range(50):  # a request that meets the client's timer does get a call
            built.clear()
            assert await web.set("k", [1], ttl=60, tags=["t"])
            assert [await web.get("k"), await client.get("k", "absent")] == [[1], "absent"]
            if not built:
                break
        assert not built

    run(shell, cluster.addresses, scenario, timeout=60, retries=PATIENT)


def history(shell, **options):
    random, seen = Random(1), []

    async def scenario(client):
        for _ in range(60):
            key, value = random.choice("abc"), bytes(random.choice([1, 1, 1, 900_000]))
            faults = [random.choice([ANSWER] * 6 + [HANG_UP, SERVE_AND_HANG_UP, [Overloaded.code, "busy"]])]
            cluster.behaviour = lambda *_, faults=faults: faults.pop() if faults else ANSWER
            cluster.push = random.choice([None, None, None, [TIME, 0, None]])
            name, *arguments = random.choice([("get", key), ("set", key, value), ("increment", "n"), ("delete", key)])
            try:
                seen.append(await getattr(client, name)(*arguments, **options))
            except DynacacheError as error:
                seen.append(type(error))

    with FakeCluster(1) as cluster:
        run(shell, cluster.addresses, scenario, timeout=60, retries=PATIENT)
    return seen, [(request[0], request[2], field_of(request, "flags")) for request in cluster.requests]


@pytest.mark.parametrize("shell", SHELLS)
def test_a_request_alone_ends_as_one_in_a_batch(shell, monkeypatch):
    short = history(shell)
    monkeypatch.setattr(Pool, "prepare_alone", lambda *_: 0)
    monkeypatch.setattr("dynacache.client.io.link.Link.send_frame", lambda *_: False)
    assert history(shell, level=None) == short


@pytest.mark.parametrize("shell", SHELLS)
def test_a_large_value_gets_more_time(shell, cluster):
    async def scenario(client):
        await client.set("k", b"small")
        await client.set("k", bytes(2**20))

    run(shell, cluster.addresses, scenario, timeout=600, retries=PATIENT)
    assert [round(field_of(request, "timeout_ms") / 1000) for request in cluster.requests] == [20, 40]


@pytest.mark.parametrize("shell", SHELLS)
def test_a_malformed_reply_is_an_error_of_the_client(shell, cluster, monkeypatch):
    async def scenario(client):
        for kind in (VALUE, DONE, PONG):
            monkeypatch.setattr(fake_node, "answer", lambda _, request, kind=kind: [kind, request[1]])
            with pytest.raises(ProtocolError):
                await client.get("k")
            with pytest.raises(UncertainError):
                await client.set("k", 1)

    run(shell, cluster.addresses, scenario, timeout=60, retries=PATIENT)


@pytest.mark.parametrize("shell", SHELLS)
def test_an_unanswered_request_times_out(shell, cluster):
    async def scenario(client):
        await client.get("k", timeout=60)
        cluster.behaviour = lambda *_: SILENCE
        with pytest.raises(TimedOut):
            await client.get("k")

    run(shell, cluster.addresses, scenario, timeout=0.05, lazy=True, retries=attrs.evolve(PATIENT, attempts_limit=1))


@pytest.mark.parametrize("shell", ASYNCHRONOUS)
def test_others_pass_a_lone_request_and_closing_ends_it(shell, cluster):
    cluster.behaviour = lambda _, request: SILENCE if request[2] == b"silent" else ANSWER

    async def write(client):
        with pytest.raises(UncertainError):
            await client.set("silent", 1)

    async def scenario(client):
        for others in range(2):
            async with anyio.create_task_group() as tasks:
                tasks.start_soon(write, client)
                await anyio.wait_all_tasks_blocked()
                for _ in range(others):
                    assert await client.get("k", 7) == 7
                await client.aclose()
            await client.open()

    run(shell, cluster.addresses, scenario, timeout=60, retries=PATIENT)


def test_a_hot_key_is_spread_until_the_client_writes_it(cluster):
    with Client(cluster.addresses, timeout=60, retries=PATIENT) as client:
        client.shortcuts.set_hot("n0", [key_hash(b"hot")])
        client.get("hot")
        client.get("cold")
        assert list(client.shortcuts.spreader._answers) == [b"hot"]
        client.set("hot", 1)
        assert not client.shortcuts.spreader._answers


@pytest.mark.parametrize("shell", ["threads", "asyncio"])
def test_an_observer_sees_plain_requests(shell, cluster, monkeypatch):
    calls = []

    async def scenario(client):
        monkeypatch.setattr(hooks, "observer", lambda sent: contextlib.nullcontext(calls.extend(sent)))
        await client.set("k", 1)
        assert await client.get("k") == 1

    run(shell, cluster.addresses, scenario, timeout=60)
    assert [call.message[0] for call in calls] == [SET, GET]


@pytest.mark.parametrize("shell", ["threads", "asyncio"])
def test_a_namespace_that_overrides_run_sees_plain_requests(shell, cluster):
    kinds = []

    class Counting(Namespace if shell == "threads" else AsyncNamespace):
        def run(self, calls):
            kinds.extend(call.message[0] for call in calls)
            return super().run(calls)

    async def scenario(client):
        web = Awaitably(Counting(client._client, "web")) if shell == "threads" else Counting(client, "web")
        await web.set("k", 1)
        assert await web.get("k") == 1

    run(shell, cluster.addresses, scenario, timeout=60)
    assert kinds == [SET, GET]
