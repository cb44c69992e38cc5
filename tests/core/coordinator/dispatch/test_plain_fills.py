"""A loader's miss and fill have the same effect on the fast paths as on the general ones."""

from collections import Counter
from random import Random
from unittest.mock import patch

import pytest

from dynacache.common.namespaces.names import qualify
from dynacache.common.versioning.marks import make_mark
from dynacache.common.wire.leases import SHARE
from dynacache.common.wire.marker_names import TAG
from dynacache.common.wire.messages import (
    COMMAND,
    DELETE,
    DONE,
    ERROR,
    FLAG_MAY_MISS,
    FLAG_METADATA,
    FLAG_NEAR,
    GET,
    INCREMENT,
    INVALIDATE,
    LEASE,
    MISS,
)
from dynacache.common.wire.metadata import META_FILL_TOKEN
from dynacache.core.coordinator.dispatch.plain_fills import PlainFills
from dynacache.core.coordinator.read.local import LocalReader
from tests.fake_cluster import FakeCluster
from tests.messages import set_message

ODD = [None, -1, 1, 2, b"", b"x" * 17, "text", [], [1, 2, 3], make_mark(0)]


def read(key, lease, flags=FLAG_MAY_MISS):
    return [GET, key, 0, 0, FLAG_METADATA | flags, None, make_mark(0), None, lease]


def fill(key, lease, token, ttl_ms=0, tags=None):
    return set_message(key, b"loaded", level=1, ttl_ms=ttl_ms, tags=tags, fill=token, lease=lease)


def history(seed):
    cluster, random, seen = FakeCluster(3 + seed % 2), Random(seed), []
    options = {"default_ttl_ms": 300, "sliding": True}
    assert cluster.ask("n1", [COMMAND, "namespace_set", {"name": "app", "options": options}])[0] != ERROR

    def ask(request, key):
        name = cluster.owners(key)[0] if random.random() < 0.8 else random.choice(sorted(cluster.nodes))
        reply = cluster.ask(name, request, 0.01)
        nodes = cluster.nodes.values()
        records = [node.engine.peek(cluster.partition(key), key) for node in nodes]
        held = [{each for each in node.updater.leases.held.values() if each.until_s > cluster.now_s} for node in nodes]
        seen.append((request, reply, records, held))
        return reply

    for step in range(150):
        key = qualify(random.choice(["", "", "app"]), b"k%d" % (step // 10 + random.randrange(2)))
        lease = [random.choice([b"a", b"b"]), 200, random.choice([0, 1])]
        metadata = ask(read(key, lease, random.choice([0, FLAG_MAY_MISS | FLAG_NEAR] + [FLAG_MAY_MISS] * 4)), key)[-1]
        others = [[DELETE, key], set_message(key, b"set", ttl_ms=40), [INCREMENT, key, 1], [INVALIDATE, TAG, b"", b"t"]]
        if random.random() < 0.35:
            ask(random.choice([*others, [LEASE, key, lease, 1, 0, SHARE]]), key)
        if step > 100 and random.random() < 0.2:
            cluster.nodes[cluster.owners(key)[0]].engine.evictor.evict(None, 0, 10)
        request = fill(
            key, lease, metadata.get(META_FILL_TOKEN), random.choice([0, 15, 60]), random.choice([None, [b"t"]])
        )
        if random.random() < 0.2:
            request[random.randrange(2, len(request))] = random.choice(ODD)
        if META_FILL_TOKEN in metadata:
            ask(request, key)
    return seen


@pytest.mark.parametrize("seed", range(4))
def test_replies_records_and_leases_are_those_of_the_general_paths(seed):
    admitted, admit = Counter(), PlainFills.admit

    def counted(*arguments):
        plain = admit(*arguments)
        admitted[plain and ("first" if plain.context is None else "later")] += 1
        return plain

    with patch.object(PlainFills, "admit", counted):
        fast = history(seed)
    with patch.object(PlainFills, "admit", return_value=None), patch.object(LocalReader, "get", return_value=None):
        general = history(seed)
    for step, expected in zip(fast, general, strict=True):
        assert step == expected
    assert min(admitted["first"], admitted["later"], admitted[None]) > 5


@pytest.mark.parametrize("invalidation", [[DELETE, b"k", 1], [INVALIDATE, TAG, b"", b"t", 1, 0, False]])
def test_a_fill_loses_to_an_invalidation_that_its_coordinator_learns_of_later(invalidation):
    cluster, lease = FakeCluster(), [b"a", 3_000, 0]
    first, second, third = cluster.owners(b"k")
    token = cluster.ask(first, read(b"k", lease), 0.01)[-1][META_FILL_TOKEN]
    cluster.cut_link(second, first)
    cluster.cut_link(second, third)
    assert cluster.ask(second, invalidation)[0] == DONE
    with patch("dynacache.core.coordinator.transaction.updater.Single.run", side_effect=AssertionError):
        assert cluster.ask(first, fill(b"k", lease, token, tags=[b"t"]), 0.01).applied is True
    cluster.heal()
    cluster.run(5.0)
    assert [cluster.ask(name, [GET, b"k"])[0] for name in cluster.nodes] == [MISS] * 3
