"""Plain additions travel in flights, and end as the general path would end them."""

from random import Random
from unittest.mock import patch

import pytest

from dynacache.common import fast_paths
from dynacache.common.namespaces.names import qualify
from dynacache.common.wire.messages import CALL, COMMAND, DELETE, ERROR, GET, INCREMENT, SET, STAMP, TOUCH, WRITE
from dynacache.core.coordinator.transaction.missed_writes import content_of
from dynacache.core.node.direct.additions import TOGETHER_LIMIT
from dynacache.errors import NotReady
from tests.core.coordinator.transaction.broken_link import after_a_missed, holding
from tests.core.coordinator.ttl_requests import KEY, NUMBERS
from tests.core.node.direct.rig import DirectCluster, add, field, key_of, replace
from tests.fake_cluster import CLIENT

NAMESPACES = [
    {},
    {"default_ttl_ms": 700},
    {"maximum_ttl_ms": 700},
    {"default_ttl_ms": 700, "sliding": True},
    {"replication_factor": 2},
    {"replication_factor": 1},
    {"colocated": True},
]
ODD = [None, -1, "x", 1.5, 2**63 - 1, [], b"x"]


def drawn_request(random, keys):
    at = random.randrange(len(keys))
    key = keys[at]
    member = b"\1%d" % random.randrange(4)
    ttl_ms = random.choice([0, 0, 0, 150, 60_000, 60_000, -1])
    touches = ttl_ms > 0 and random.random() < 0.5
    options = [random.choice([0, 0, 0, 0, 2, 3]), 0, ttl_ms, None, None]
    additions = [
        [INCREMENT, key, random.randint(-3, 300), *options, random.random() < 0.2, 0, touches],
        [*field(key, member), *options, 0, touches],
        [CALL, key, NUMBERS["set.add"], [[member, b"\1more"]], *options],
        [CALL, key, NUMBERS["sorted_set.increment"], [member, 2.0], *options],
        [CALL, key, NUMBERS["hash.increment"], [member, 2], *options],
        [CALL, key, NUMBERS[random.choice(["list.push_left", "list.push_right"])], [[member]], *options],
    ]
    others = [[DELETE, key], [SET, key, 1, b"7"], [TOUCH, key, 900], [GET, key, 3], random.choice(additions)]
    additions.append(random.choice([add(key, b"8", ttl_ms), replace(key)]))
    request = additions[at % len(additions)] if random.random() < 0.9 else random.choice(others)
    if request in additions and random.random() < 0.06:
        request[random.randrange(2, len(request))] = random.choice(ODD)
    return request


def unexpired(cluster, keys):
    """A read frees an expired record only at the owner that it asks, and the two paths may ask different ones."""
    now_ms = cluster.instant("n1").wall_ms
    versions = cluster.versions(keys).items()
    return {place: each for place, each in versions if not all(0 < expire_ms <= now_ms for _, _, expire_ms, _ in each)}


def history(options, protocol):
    random = Random(f"{options}{protocol}")
    cluster = DirectCluster(3, repair=False, delay_s=1e-6)  # the number of round trips must not move an expiry
    cluster.connect("n1", protocol)
    if options:
        assert cluster.ask("n1", [COMMAND, "namespace_set", {"name": "app", "options": options}], 5)[0] != ERROR
    keys = [qualify("app" if options else "", b"k%d" % number) for number in range(8)]
    stored_keys = [cluster.nodes["n1"].namespaces.placed(key) for key in keys]
    seen = []
    for _ in range(70):
        requests = [drawn_request(random, keys) for _ in range(random.choice([1, 1, 4]))]
        seen.append((requests, cluster.ask_many("n1", requests, 0.03), unexpired(cluster, stored_keys)))
    assert not any(node.direct_writes.flights.by_id for node in cluster.nodes.values())
    return seen, sum(node.counters.direct_additions for node in cluster.nodes.values())


@pytest.mark.slow
@pytest.mark.parametrize("protocol", ["native", "redis"])
@pytest.mark.parametrize("options", NAMESPACES, ids=str)
def test_replies_and_records_are_those_of_the_general_path(options, protocol):
    seen, direct_count = history(options, protocol)
    with patch.object(fast_paths, "enabled", False):
        expected, general_count = history(options, protocol)
    for step, expected_step in zip(seen, expected, strict=True):
        assert step == expected_step
    assert general_count == 0
    assert direct_count == 0 if "sliding" in options else direct_count > 5


def test_the_connections_of_a_turn_share_one_flight():
    cluster, (first, *_) = holding()
    keys = [key for key in (b"k%d" % number for number in range(30)) if cluster.owners(key)[0] == first]
    cluster.ask_many(first, [[INCREMENT, key, 1] for key in keys])
    node = cluster.nodes[first]
    received = [(CLIENT + at, [[INCREMENT, 1, key, 1]]) for at, key in enumerate(keys)]
    effects = node.handle(cluster.instant(first), received)
    assert node.counters.direct_additions == 2 * len(keys)
    assert sum(message[0] == WRITE for messages in effects.sends.values() for message in messages) == 2


@pytest.mark.parametrize("missed", [[DELETE, KEY], [SET, KEY, 1, b"text"]])
@pytest.mark.parametrize("count", [1, 2, TOGETHER_LIMIT + 1])
def test_a_turns_writes_to_a_key_are_corrected_even_if_others_come_between(missed, count):
    healthy, (first, _, third) = holding(field(KEY), list(missed))
    broken, _, _ = after_a_missed(list(missed), field(KEY))
    outcomes = []
    for cluster in healthy, broken:
        requests = [each for at in range(count) for each in (field(KEY, b"\1%d" % at), [GET, b"other"])]
        replies = [reply[2:] for reply in cluster.ask_many(first, requests, 0.7)[::2]]
        outcomes.append((replies, content_of(cluster.record(third, KEY), cluster.nodes[third].turn.now_ms)))
    assert outcomes[0] == outcomes[1]
    assert broken.nodes[first].counters.direct_additions == 1 + count * (count <= TOGETHER_LIMIT)


@pytest.mark.parametrize("age_ms", [0, 3_000])
def test_a_late_addition_is_not_applied(age_ms):
    cluster = DirectCluster(3)
    key = key_of(cluster)
    cluster.ask("n1", [INCREMENT, key, 1])
    stamp = [STAMP, int(cluster.now_s * 1000) - age_ms, False]
    _, reply = cluster.ask_many("n1", [stamp, [INCREMENT, key, 1, 0, 500]])
    assert reply[2] == (NotReady.code if age_ms else 2)
    assert cluster.nodes["n1"].counters.direct_additions == 1 + (not age_ms)
