"""GET_HITS gives what a GET gives at once, or nothing."""

from random import Random

import pytest

from dynacache.client.options import Options
from dynacache.client.requests import Requests
from dynacache.common.namespaces.names import qualify
from dynacache.common.wire.messages import (
    COMMAND,
    ERROR,
    GET,
    GET_HITS,
    HIT_LIMIT_BYTES,
    HITS,
    HITS_LIMIT_KEYS,
    SET,
    VALUE,
)
from tests.fake_cluster import FakeCluster

SETTINGS = {"own": {"replication_factor": 2}, "careful": {"default_read_level": "quorum"}, "agreed": {"mode": "strong"}}
NAMESPACES = ["", "", "web", *SETTINGS]
NAMES = [b"a", b"b", b"c", b"{tag}d"]
KEYS = list(dict.fromkeys(qualify(namespace, name) for namespace in NAMESPACES for name in NAMES))


def change(random, requests):
    requests, key = requests.of_namespace(random.choice(NAMESPACES)), random.choice(NAMES)
    value, ttl = random.choice([b"raw", "text", [1]]), random.choice([None, None, 0.03, 9])
    calls = [
        *[requests.set(key, value, ttl=ttl, tags=random.choice([(), ["t"]]))] * 8,
        requests.set(key, value, ttl=9, sliding=True),
        requests.delete(key),
        requests.increment(key),
        requests.invalidate_tag("t"),
    ]
    kind, _, *fields = random.choice(calls).message
    return [kind, *fields]


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(4))
def test_every_hit_is_the_immediate_reply_to_a_get(seed):
    cluster, random, requests, served = FakeCluster(4), Random(seed), Requests(Options(), b"c" * 8), set()
    for name, options in SETTINGS.items():
        assert cluster.ask("n1", [COMMAND, "namespace_set", {"name": name, "options": options}], 2)[0] != ERROR
    for step in range(150):
        if step == 90:
            cluster.kill("n2")
            cluster.restart("n2")
        cluster.ask("n1", change(random, requests), 0.01)
        level, running = random.choice([0, 0, 1, 2]), [change(random, requests)] * random.randrange(2)
        messages = [*map(list, running), [GET_HITS, KEYS, level], *([GET, key, level] for key in KEYS)]
        hits, *gets = cluster.ask_many(random.choice(["n1", "n2"]), messages, 0)[len(running) :]
        assert hits[0] == HITS
        for key, flags, payload, get in zip(KEYS, hits[2], hits[3], gets, strict=True):
            if payload is not None:
                assert (get[0], get[2], get[3]) == (VALUE, flags, payload)
                served.add((key[2 : 2 + key[1]].decode() if not key[0] else "", level))
    assert {("", 0), ("web", 1), ("own", 0)} <= served
    assert not {each for each in served if each[0] == "agreed" or each[1] == 2 or each == ("careful", 0)}


def test_a_reply_is_bounded_and_counts_only_its_hits():
    cluster = FakeCluster()
    for key, size in ((b"small", 1), (b"large", 4 * HIT_LIMIT_BYTES)):
        cluster.ask("n1", [SET, key, 1, bytes(size)])
    assert cluster.ask("n1", [GET_HITS, [b"large", b"absent", b"small"]]).payloads == [None, None, b"\0"]
    counters = cluster.nodes["n1"].turn.counters
    assert (counters.reads, counters.hits, counters.misses) == (1, 1, 0)


@pytest.mark.parametrize("keys", [None, b"k", [], [b""], ["k"], [b"k"] * (HITS_LIMIT_KEYS + 1)])
def test_malformed_keys_are_refused(keys):
    assert "expected a list of 1 to" in FakeCluster(1).ask("n1", [GET_HITS, keys]).text


def test_irregular_keys_are_left_to_a_get():
    keys = [b"\0", b"\0\5a", b"\0\4own\2k", bytes(2_000)]
    assert FakeCluster().ask("n1", [GET_HITS, keys]).payloads == [None] * len(keys)
