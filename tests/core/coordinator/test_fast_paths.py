"""A cluster answers and stores the same with and without its fast paths."""

from contextlib import ExitStack
from random import Random
from unittest.mock import patch

import pytest

from dynacache.client.options import Options
from dynacache.client.requests import Requests
from dynacache.common import fast_paths
from dynacache.common.datatypes.operations import OPERATIONS
from dynacache.common.namespaces.names import qualify
from dynacache.common.versioning.layout import decode
from dynacache.common.wire.messages import (
    CALL,
    COMMAND,
    DONE,
    ERROR,
    GET,
    INCREMENT,
    MISS,
    REPORTED,
    RESULT,
    SET,
    USER_KEY_LIMIT_BYTES,
)
from dynacache.core.coordinator.dispatch.fast_path import FastPath
from dynacache.core.coordinator.dispatch.forwarded_updates import ForwardedUpdates
from dynacache.core.coordinator.request.forward import Forwarder
from dynacache.core.coordinator.write.quorum import Quorum
from dynacache.core.coordinator.write.replica import Replica
from dynacache.core.datatypes import counter, reading
from dynacache.core.events import RoutingPolicy
from dynacache.core.storage import engine, overwrites
from dynacache.core.versioning.records import packed
from dynacache.errors import OutOfMemory
from tests.core.node.direct.rig import without_direct_writes
from tests.core.storage.builders import NoOverwrites
from tests.fake_cluster import CLIENT, FakeCluster
from tests.messages import set_message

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
        1: [CALL, 0, b"fields", NUMBERS["hash.get_all"], [], random.choice([1, 2])],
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
    for node in cluster.nodes.values():
        node.engine.store.index.settle()
        seen.append(list(node.engine.store.index.trees.roots))
    return seen


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(3))
def test_fast_paths_change_no_reply_and_no_record(seed) -> None:
    with patch.object(overwrites, "successor", wraps=overwrites.successor) as used:
        short = history(seed)
    assert used.call_count > 30
    with ExitStack() as stack:
        stack.enter_context(patch.object(engine, "Overwrites", NoOverwrites))
        stack.enter_context(patch.object(counter, "count_on", return_value=None))
        stack.enter_context(patch.object(reading, "plain_counter", return_value=None))
        assert history(seed) == short


@pytest.mark.slow
def test_fast_paths_inside_functions_change_no_reply_and_no_record() -> None:
    short = [history(seed) for seed in range(3, 6)]
    with patch.object(fast_paths, "enabled", False):
        assert [history(seed) for seed in range(3, 6)] == short


def draw_batch(random):
    """Return a batch of similar gets or sets, a few of which have an unusual field."""
    level, ttl_ms = random.choice([0, 0, 1, 2, 3]), random.choice([0, 0, 30, -1])
    get = [GET, b"", level, 0, 0][: random.choice([2, 5])]
    set_ = set_message(b"", b"", level=level, ttl_ms=ttl_ms, operation_id=None)[: random.choice([4, 5, 11, 11])]
    keys = [b"k%d" % number for number in range(12)] + [qualify("web", b"k"), qualify("", b"{tag}k")]
    odd = [0, 1, 2, 4, 64, None, "text", b"", b"x" * 40, b"x" * (USER_KEY_LIMIT_BYTES + 1), bytes(140_000), [b"t"]]
    usual, other = random.sample([get, set_], 2)
    for _ in range(random.randint(2, 12)):
        message = list(usual if random.random() < 0.9 else other)
        message[1] = random.choice(keys)
        if message[0] == SET:
            message[3] = random.randbytes(2)
            message[10:] = [random.randbytes(1)] * len(message[10:])
        if random.random() < 0.2:
            at = random.randint(1, len(message))
            message[at : at + 1] = [random.choice(odd)]
        yield message
        if random.random() < 0.01:
            options = random.choice(
                [{"default_ttl_ms": 40}, {"default_read_level": "quorum"}, {"default_write_level": "one"}]
            )
            yield [COMMAND, "namespace_set", {"name": "", "options": options}]


def history_of_batches(seed):
    cluster, random, seen = without_direct_writes(FakeCluster(3 + seed % 2)), Random(seed), []
    for _ in range(80):
        messages = list(draw_batch(random))
        seen.append(cluster.ask_many("n1", messages, 0.2))
        seen.append(cluster.ask_many("n1", [[GET, b"k%d" % number, 4] for number in range(12)], 0.02))
    return [[reply and _without_times(reply) for reply in replies] for replies in seen]


def _without_times(reply):
    """The general path starts a set a round trip later if the one before it waits for its key's first owner."""
    if reply[0] == RESULT and reply[2]:
        return [*reply[:2], [(dot, each.kind, each.flags, each.payload) for dot, each in decode(reply[2]).dots.items()]]
    return reply[:2] if reply[0] in (MISS, REPORTED) else reply


@pytest.mark.slow
def test_the_fast_path_answers_as_the_general_one() -> None:
    short = [history_of_batches(seed) for seed in range(4)]
    with patch.object(FastPath, "get", return_value=False), patch.object(FastPath, "set", return_value=False):
        assert [history_of_batches(seed) for seed in range(4)] == short


def history_of_ttls(options):
    cluster, random = FakeCluster(), Random(1)
    cluster.ask("n1", [COMMAND, "namespace_set", {"name": "", "options": options}])
    keys = [b"k%d" % number for number in range(60)]
    ttls = [0, -1, 5_000, 5_000, 60_000] * 3 + [-2, 2**62, None, False, 5_000.0]
    sets = [set_message(key, b"v", ttl_ms=random.choice(ttls), operation_id=key) for key in keys]
    with_bad_tags = set_message(b"tagged", b"v", operation_id=b"id", tags=b"")
    replies = cluster.ask_many("n1", [*sets, with_bad_tags], 0.2)
    return replies, [cluster.nodes["n2"].engine.peek(cluster.partition(key), key) for key in keys]


@pytest.mark.parametrize("options", [{"default_ttl_ms": 0}, {"default_ttl_ms": 7_000, "maximum_ttl_ms": 9_000}])
def test_each_set_of_a_run_has_its_own_ttl(options) -> None:
    replies, records = history_of_ttls(options)
    assert len({packed.HEADER.unpack_from(record)[6] for record in records if record}) == 3
    with patch.object(FastPath, "set", return_value=False):
        assert history_of_ttls(options) == (replies, records)


def history_of_forwards(seed):
    """Return the replies to pipelines of additions, and how many requests were forwarded without being parsed."""
    cluster, random, seen = FakeCluster(3 + seed % 2), Random(seed), []
    keys = [b"k%d" % number for number in range(20)] + [b"", qualify("web", b"k"), b"x" * (USER_KEY_LIMIT_BYTES + 1)]
    with patch.object(Forwarder, "send_after", autospec=True, side_effect=Forwarder.send_after) as follow:
        for _ in range(16):
            level, messages = random.choice([0, 0, 1, 3]), []
            for key in random.choices(keys, k=20):
                increment = [INCREMENT, key, random.choice([1, 2, 3, "x"]), level]
                addition = [CALL, key, NUMBERS["set.add"], [[random.choice([b"a", b"b", 5])]], level]
                messages += random.choices([increment, addition, [GET, key, 4]], [16, 3, 1] if seed else [3, 16, 1])
            seen.append(cluster.ask_many("n1", messages, 0.2))
    seen.append([node.turn.counters.writes for node in cluster.nodes.values()])
    return seen, follow.call_count


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(3))
def test_updates_that_follow_a_forwarded_one_get_the_same_replies(seed) -> None:
    replies, followers = history_of_forwards(seed)
    with patch.object(ForwardedUpdates, "follow", return_value=False):
        assert history_of_forwards(seed) == (replies, 0)
    assert followers > 0


def history_of_faults(cluster, seed):
    """Return the replies and hints after batches of sets that meet silent, lost and refusing replicas."""
    random, seen = Random(seed), []
    keys = [key for key in (b"k%d" % number for number in range(90)) if cluster.owners(key)[0] == "n1"]
    others = sorted(set(cluster.nodes) - {"n1"})
    merge = Replica._merge
    for _ in range(8):
        cluster.run(8.0)  # until the hints are delivered
        refusing = random.sample(others, random.randrange(3))

        def refuse_some(self, payload, *given, refusing=refusing):
            merge(self, payload, *given)
            is_refusing = self.cluster.node_id in refusing
            return [[at, OutOfMemory.code] for at, key in enumerate(payload[::2]) if is_refusing and key in keys[::3]]

        cluster.paused, first = set(random.sample(others, random.randrange(3))), cluster.next_rid
        with patch.object(Replica, "_merge", refuse_some):
            cluster.ask_many(
                "n1", [set_message(key, b"value", timeout_ms=300, operation_id=None) for key in keys], 0.002
            )
            if random.random() < 0.3:
                cluster.cut_link("n1", random.choice(others))
            cluster.run(0.6)
        seen.append([cluster.replies[rid] for rid in range(first, cluster.next_rid)])
        seen.append([node.hints.counts() for node in cluster.nodes.values()])
        cluster.paused = set()
        cluster.heal()
    return seen


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(3))
def test_direct_sets_have_the_same_outcome_as_ordinary_ones(seed, monkeypatch) -> None:
    monkeypatch.setattr(Quorum, "_allows_delays", lambda *_: False)  # no replica delays its answer to a flight
    direct, ordinary = FakeCluster(3 + seed), without_direct_writes(FakeCluster(3 + seed))
    seen = history_of_faults(direct, seed)
    assert {len(replies) for batch in seen[::2] for replies in batch} == {1}
    assert {replies[0][0] for batch in seen[::2] for replies in batch} == {DONE, ERROR}
    assert history_of_faults(ordinary, seed) == seen
    assert direct.nodes["n1"].counters.direct_sets >= 4 * len(seen[0])
    assert ordinary.nodes["n1"].counters.direct_sets == 0


def test_no_operation_id_is_kept_for_a_connection_that_repeats_no_write() -> None:
    cluster = FakeCluster()
    node = cluster.nodes["n1"]
    for retries_writes, count in ((False, 0), (True, 1)):
        node.router.connected(CLIENT, RoutingPolicy(retries_writes=retries_writes))
        assert cluster.ask("n1", set_message(b"key", b"value", operation_id=b"id"))[0] == DONE
        assert len(node.operations) == count
