"""A cluster answers and stores the same with and without the short cuts for the next write of a key."""

from contextlib import ExitStack
from random import Random
from unittest.mock import patch

import pytest

from dynacache.client.options import Options
from dynacache.client.requests import Requests
from dynacache.datatypes import counter, reading
from dynacache.datatypes.operations import OPERATIONS
from dynacache.storage import engine
from dynacache.versioning import packed
from dynacache.wire.messages import CALL
from tests.fake_cluster import FakeCluster

NUMBERS = {each.name: number for number, each in OPERATIONS.items()}
KEYS = [b"count", b"fields", b"value"]


def draw(random, requests):
    ttl, tags = random.choice([None] * 5 + [0.05]), random.choice([()] * 7 + [("t",)])
    field = b"f%d" % random.randrange(4)
    name, arguments = random.choice([("set", [[field, 0, b"\x01"]]), ("increment", [field, 1]), ("remove", [[field]])])
    choices = {
        6: requests.increment("count", ttl=ttl).message,
        7: [CALL, 0, b"fields", NUMBERS[f"hash.{name}"], arguments, 0, 0, 50 if ttl else 0, [b"t"] if tags else []],
        2: requests.set(random.choice(["value", "value", "count"]), 3, ttl=ttl, tags=tags).message,
        1.5: requests.fetch(random.choice(KEYS), level="all").message,
        0.5: requests.delete(random.choice(KEYS)).message,
        0.4: requests.invalidate_tag("t").message,
    }
    kind, _, *fields = random.choices(list(choices.values()), list(choices))[0]
    return [kind, *fields]


def history(seed):
    cluster, random, requests, seen = FakeCluster(), Random(seed), Requests(Options(), b"c" * 8), []
    partitions = {key: cluster.partition(key) for key in KEYS}
    for step in range(120):
        if step == 50:
            cluster.cut_link("n1", "n2")
        elif step == 70:
            cluster.heal()
        seen.append(cluster.ask(random.choice(["n1"] * 6 + ["n2"]), draw(random, requests), 0.01))
        for node in cluster.nodes.values():
            records = [node.engine.peek(partition, key) for key, partition in partitions.items()]
            seen.append([record and packed.flat(record) for record in records])
    return seen


@pytest.mark.parametrize("seed", range(3))
def test_short_cuts_change_no_reply_and_no_record(seed) -> None:
    with patch.object(engine, "successor", wraps=engine.successor) as used:
        short = history(seed)
    assert used.call_count > 30
    with ExitStack() as stack:
        stack.enter_context(patch.object(engine.Engine, "merge_newer", return_value=False))
        stack.enter_context(patch.object(counter, "_count_on", return_value=None))
        stack.enter_context(patch.object(reading, "plain_counter", return_value=None))
        assert history(seed) == short
