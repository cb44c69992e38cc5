"""A get or set that asks only for metadata gets the same reply on the fast path and on the general one."""

from random import Random

import pytest

from dynacache.client.options import Options
from dynacache.client.requests import Requests
from dynacache.common.wire.messages import FLAG_METADATA, VALUE
from tests.fake_cluster import FakeCluster


def history(seed, is_general):
    cluster, random, requests, seen = FakeCluster(3 + seed % 2), Random(seed), Requests(Options(), b"c" * 8), []
    for _ in range(150):
        key, level, ttl = random.choice("abc"), random.choice([None, "one", "quorum"]), random.choice([None, 0.05, 9])
        options = {"ttl": ttl, "sliding": bool(ttl) and random.random() < 0.2, "tags": random.choice([(), (), ("t",)])}
        read, write = requests.fetch(key, level=level), requests.set(key, 1, level=level, **options)
        write.put("flags", FLAG_METADATA)
        if is_general:
            read.put("context", None)
            write.put("fill", None)
        others = [requests.delete(key), requests.increment(key), requests.invalidate_tag("t")]
        kind, _, *fields = random.choice([read] * 6 + [write] * 4 + others).message
        seen.append(cluster.ask(random.choice(["n1", "n1", "n2"]), [kind, *fields], 0.01))
    return seen


@pytest.mark.parametrize("seed", range(2))
def test_the_replies_are_the_same(seed):
    short = history(seed, False)
    assert sum(reply[0] == VALUE for reply in short if reply) > 20
    assert short == history(seed, True)
