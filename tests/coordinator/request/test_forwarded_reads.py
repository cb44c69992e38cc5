"""An owner answers small forwarded reads as its dispatcher would."""

from collections import Counter
from random import Random
from unittest.mock import patch

import pytest

from dynacache.client.options import Options
from dynacache.client.requests import Requests
from dynacache.coordinator.dispatch.fast_path import SMALL_RECORD_BYTES, FastPath
from dynacache.coordinator.request.locality import is_elsewhere
from dynacache.datatypes.operations import OPERATIONS
from dynacache.events import HTTP_ROUTING, NATIVE_ROUTING
from dynacache.namespaces.names import qualify
from dynacache.wire.messages import CALL, COMMAND, ERROR, GET, MISS, RESULT, VALUE
from tests.fake_cluster import CLIENT, FakeCluster
from tests.node.read_cases import draw_read, state_of, without_id

NUMBERS = {each.name: number for number, each in OPERATIONS.items()}
NAMESPACES = {"single": {"replication_factor": 1}, "careful": {"default_read_level": "quorum"}}
KEYS = [b"k%d" % number for number in range(6)] + [qualify(name, key) for name in NAMESPACES for key in (b"a", b"b")]


def five_nodes():
    cluster = FakeCluster(5)
    for name, options in NAMESPACES.items():
        assert cluster.ask("n1", [COMMAND, "namespace_set", {"name": name, "options": options}])[0] != ERROR
    return cluster


def draw_request(random, requests):
    choice = random.random()
    if choice < 0.6:
        return draw_read(random, KEYS)
    if choice < 0.8:
        call = [NUMBERS["set.add"], [[b"m%d" % random.randrange(3)]]] if choice < 0.65 else [NUMBERS["set.size"], []]
        return [CALL, qualify("single", b"set%d" % random.randrange(3)), *call, 0, 0]
    value = random.randbytes(random.choice([1, 5, SMALL_RECORD_BYTES]))
    stored = requests.set("k", value, ttl=random.choice([None, 0.05, 60]))
    request = without_id(random.choice([stored, stored, requests.delete("k"), requests.increment("k")]))
    request[1] = random.choice(KEYS)
    return request


def state_without_order(node):
    """The dispatcher queues a second read of a collection, so other reads are sampled for eviction in its place.

    An addition that is queued behind such a read takes a transaction.
    """
    return state_of(node) | {"eviction": None, "direct_additions": None}


def history(seed):
    cluster, random, requests, seen = five_nodes(), Random(seed), Requests(Options(), b"c" * 8), []
    for _ in range(120):
        batch = [draw_request(random, requests) for _ in range(random.choice([1, 1, 6]))]
        replies = cluster.ask_many(random.choice(["n1", "n2"]), batch, 0.02)
        seen.append((replies, [state_without_order(node) for node in cluster.nodes.values()]))
    return seen


@pytest.mark.parametrize("seed", range(2))
def test_replies_and_counters_are_those_of_the_dispatcher(seed):
    answered = Counter()
    answer_forwarded = FastPath.answer_forwarded

    def count_answers(*arguments):
        replies = answer_forwarded(*arguments)
        answered.update(reply[0] for reply in replies)
        return replies

    with patch.object(FastPath, "answer_forwarded", count_answers):
        short = history(seed)
    with patch.object(FastPath, "answer_forwarded", return_value=[]):
        general = history(seed)
    for step, general_step in zip(short, general, strict=True):
        assert step == general_step
    assert answered.keys() == {VALUE, MISS, RESULT}


@pytest.mark.parametrize("policy", [NATIVE_ROUTING, HTTP_ROUTING], ids=["native", "http"])
def test_a_key_is_elsewhere_exactly_if_its_get_is_forwarded(policy):
    cluster = five_nodes()
    node = cluster.nodes["n1"]
    node.router.connected(CLIENT, policy)
    outcomes = set()
    for key in KEYS:
        before = node.counters.forwarded
        cluster.ask("n1", [GET, key])
        was_forwarded = node.counters.forwarded > before
        assert is_elsewhere(node.cluster, node.namespaces, [GET, 1, key], policy) == was_forwarded
        outcomes.add(was_forwarded)
    assert outcomes == {True, False}
    for fields in ([], [1], [1, b""], [1, b"\0"], [1, b"\0\x09x"], [1, "text"], [1, [1]], [1, None]):
        assert not is_elsewhere(node.cluster, node.namespaces, [GET, *fields])
