"""`get_many` asks each node for its hits, and reads the rest one by one."""

import pytest
import trio

import dynacache
from dynacache.common.wire.messages import GET, GET_HITS
from dynacache.errors import InvalidRequest
from tests.client.io.fake_node import ANSWER, HANG_UP, SILENCE, FakeCluster

VALUES = {f"k{number}": [number] if number % 2 else b"%d" % number for number in range(600)}
KEYS = ["absent", *reversed(VALUES), "k1", b"k2", "{tag}absent"]
EXPECTED = [*reversed(VALUES.items()), (b"k2", b"2")]
PATIENT = dynacache.RetryPolicy(attempt_timeout_s=30)


@pytest.fixture
def cluster():
    with FakeCluster(2) as cluster, dynacache.Client(cluster.addresses, timeout=60) as client:
        client.set_many(VALUES)
        for node in cluster.nodes:
            node.requests.clear()
        yield cluster


def sent(cluster, kind):
    return [request[2] for request in cluster.requests if request[0] == kind]


def test_only_the_keys_without_a_hit_get_a_request_of_their_own(cluster):
    async def read():
        async with dynacache.connect(cluster.addresses, timeout=60, retries=PATIENT) as client:
            return await client.get_many(KEYS)

    with dynacache.Client(cluster.addresses, timeout=60, retries=PATIENT) as client:
        assert list(client.get_many(KEYS).items()) == EXPECTED
        assert sorted(sent(cluster, GET)) == [b"\0\0{tag}absent", b"absent"]
        assert client.get_many(VALUES) == VALUES
    assert list(trio.run(read).items()) == EXPECTED


@pytest.mark.parametrize("fault", [[InvalidRequest.code, "refused"], HANG_UP, SILENCE])
def test_a_failed_request_for_hits_costs_no_key(cluster, fault):
    cluster.behaviour = lambda _, message: fault if message[0] == GET_HITS else ANSWER
    with dynacache.Client(
        cluster.addresses, timeout=60, retries=dynacache.RetryPolicy(attempt_timeout_s=0.5)
    ) as client:
        assert list(client.get_many(KEYS).items()) == EXPECTED
    assert sent(cluster, GET_HITS)


def test_reads_that_need_more_than_one_replica_never_ask_for_hits(cluster):
    with dynacache.Client(cluster.addresses, timeout=60) as client:
        assert client.get_many(VALUES, level="quorum") == VALUES
        assert client.get_many(VALUES, max_staleness=1) == VALUES
        assert client.session().get_many(VALUES) == VALUES
    assert not sent(cluster, GET_HITS)
