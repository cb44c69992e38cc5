"""A node raises no exception, in any state and for any request."""

from random import Random

import attrs
import pytest

from dynacache.common.namespaces.names import qualify
from dynacache.common.wire import messages as m
from dynacache.common.wire.marker_names import TAG
from dynacache.config import Config
from dynacache.core.metadata import catalogue
from dynacache.errors import NotReady
from tests.core.node.catalogue.few_markers import LIMIT, RETIRE_S, small
from tests.core.node.services.factors import set_factor, written
from tests.fake_cluster import CLIENT, FakeCluster

KEYS = [b"key", qualify("plain", b"key"), qualify("strong", b"key"), qualify("double", b"key")]
ODD = [
    *(None, True, -1, 0, 1, 2, 3, 5, 64, 255, 2**63, 2**64 - 1, 1.5, float("nan"), "", "\0", "é"),
    *(b"", b"\0", b"\0\0", b"\0\xff", b"\0\1\xffkey", b"[", bytes(16), bytes(1_100), *KEYS),
    *([], [[]], [b""], [None, 1], {}, {"name": "x"}),
]


def requests(key):
    return [
        [m.GET, key, 2, 100, 1, None, None, None, [b"holder", 50, 0]],
        [m.GET, key, 1, 100, 0, None, None, [0, 1]],
        [m.GET_HITS, [key], 1, 100],
        [m.WRITE_MANY, [key, b"other"], [0, b"\1", 1, b""], 2, 100, 900, b"id", [b"tag"]],
        [m.LEASE, key, [b"holder", 50, 0], 1, 100, 0],
        [m.SET, key, 64, b"\1", 2, 100, 900, 0, 0, None, b"id", [b"tag"], None, None],
        [m.DELETE, key, 3, 100, 0, 0, None, b"id", None],
        [m.TOUCH, key, 2_000, 2, 100, None, b"id", 0],
        [m.INCREMENT, key, 1, 2, 100, 900, b"id", None, False, 0],
        [m.LOCK, key, b"owner", 100, 100, False],
        [m.CALL, key, 1, [[b"\1a"]], 2, 100, 900, None, None],
        [m.BATCH, [[m.SET, key, 0, b"\1"], [m.TOUCH, key + b"2", 900]], 2, 100, None],
        [m.RESTORE, key, b"", 2, 100, 0, None],
        [m.INVALIDATE, 112, key[2:-3], b"k*", 2, 100, False],
        [m.REPORT, "explain", key],
        [m.REPORT, "namespaces", "plain"],
        [m.COMMAND, "namespace_set", {"name": "plain", "options": {"eviction": "lru"}}],
        [m.SCAN, b"", key[:-3], b"*", 10, 100, 0],
        [m.SUBSCRIBE, key[:-3], 15, 1],
        [m.LISTEN, 2, key[:-3], [b"news"], [b"n*"], False],
        [m.TRACK, 3],
        [m.SCRIPT, "load", b"return 1"],
        [m.PUBLISH, key, 0, b"\1", bytes(16)],
        [m.EVENTS, 2, 0, 10],
        [m.UNSUBSCRIBE, 2],
    ]


def alert_config():
    plain = Config()
    return attrs.evolve(plain, observability=attrs.evolve(plain.observability, hot_key_reads_per_s=1))


def restart_alone(cluster, name):
    cluster.kill(name)
    cluster.cut |= {frozenset((name, other)) for other in cluster.nodes}
    cluster.restart(name)


def test_a_hot_key_on_a_node_that_does_not_know_the_namespace_settings():
    cluster = FakeCluster(3, alert_config())
    restart_alone(cluster, "n1")
    replies = cluster.ask_many("n1", [[m.GET, KEYS[1]] for _ in range(100)], wait_s=1.0)
    assert {(reply[0], reply.code) for reply in replies} == {(m.ERROR, NotReady.code)}


def test_misplaced_entries_wait_until_the_namespace_settings_are_known():
    cluster = FakeCluster(3)
    written(cluster, "n1", "double", 5)
    cluster.nodes["n2"].key_migration._next_check_s = cluster.now_s + 0.4
    set_factor(cluster, "n1", "double", 2)
    node = cluster.nodes["n2"]
    cluster.cut_link("n2", "n1")
    cluster.cut_link("n2", "n3")
    # As after a restart from a log that ends before the settings were confirmed.
    node.catalogue_sync.set_namespaces_known(False)
    node.namespaces._by_prefix.clear()
    cluster.run(2.0)
    assert node.key_migration.moved == 0
    cluster.heal()
    cluster.run(8.0)
    assert node.key_migration.moved > 0


def test_markers_stay_when_the_catalogue_has_no_room_to_fold_them(monkeypatch):
    monkeypatch.setattr("dynacache.core.node.catalogue.marker_retirement.WATERMARKS_LIMIT", 0)
    cluster = small()
    cluster.ask_many("n1", [[m.INVALIDATE, TAG, b"", b"%d" % number] for number in range(LIMIT + 2)], 1.0)
    monkeypatch.setattr(catalogue, "ENTRIES_LIMIT", 1)
    cluster.run(RETIRE_S)
    assert [len(node.catalogue.entries) for node in cluster.nodes.values()] == [LIMIT + 2] * 3


@pytest.mark.slow
@pytest.mark.parametrize("state", ["healthy", "restarted", "peers paused"])
def test_requests_with_one_invalid_field_raise_nothing(state):
    random, cluster = Random(state), FakeCluster(4, alert_config())
    set_factor(cluster, "n1", "double", 2)
    cluster.ask("n1", [m.COMMAND, "namespace_set", {"name": "strong", "options": {"mode": "strong"}}], 1.0)
    if state == "restarted":
        restart_alone(cluster, "n1")
    elif state == "peers paused":
        cluster.paused |= {"n2", "n3"}
    for _ in range(60):
        batch = [random.choice(requests(random.choice(KEYS))) for _ in range(30)]
        for message in batch:
            if random.random() < 0.8:
                message[random.randrange(1, len(message))] = random.choice(ODD)
        cluster.ask_many("n1", batch, 0.02)
    cluster.paused.clear()
    cluster.heal()
    cluster.run(3.0)
    assert CLIENT in cluster.nodes["n1"].members.clients
    assert cluster.ask("n1", [m.SET, b"last", 0, b"\1"], 1.0)[0] == m.DONE
