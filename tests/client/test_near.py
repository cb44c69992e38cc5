"""The near cache against whole nodes: what it keeps, what drops it, and its bound."""

import math
from datetime import timedelta

import pytest

from dynacache.client.bulk.batches import batch_call
from dynacache.client.bulk.multi_key import read_many
from dynacache.client.near import NearCache
from dynacache.client.sessions import requests_of_session
from dynacache.client.steps import perform
from dynacache.common.datatypes.operations import OPERATIONS
from dynacache.common.wire.messages import CALL, COMMAND, EVENTS, HAPPENED, MISS
from dynacache.core.coordinator.push import change_log
from dynacache.errors import InvalidRequest, WrongType
from tests.client.shortcut_client import ShortcutClient
from tests.fake_cluster import FakeCluster

SET_ADD = next(number for number, each in OPERATIONS.items() if each.name == "set.add")


@pytest.fixture
def cluster():
    return FakeCluster()


@pytest.fixture
def near(cluster):
    return ShortcutClient(cluster, NearCache(1.0))


@pytest.fixture
def other(cluster):
    return ShortcutClient(cluster, number=2)


def filled(near, other, keys, **options):
    for key in keys:
        other.set(key, "old", **options)
    near.poll()
    for key in keys:
        near.get(key)


def test_heartbeats_keep_an_entry_and_silence_ends_it(cluster, near, other):
    filled(near, other, ["k"])
    for _ in range(6):
        cluster.run(0.5)
        near.poll()
        assert near.holds("k")
    cluster.run(1.001)
    assert not near.holds("k")


def test_a_heartbeat_does_not_revive_an_entry_that_a_later_read_replaced(cluster, near, other):
    filled(near, other, ["k"])
    cluster.run(1.1)
    call = near.requests.get("k")
    fill = near.store.begin([call])
    call.reply = [MISS, 0, 4, {}]  # too few owners answered to name witnesses
    near.store.end(fill)
    near.poll()
    assert not near.holds("k")


def test_only_the_witnesses_must_be_heard(cluster, near, other):
    filled(near, other, ["k"])
    first, second, third = cluster.owners(b"k")
    held = []
    for heard in ((first, second), (first, third), (second, third)):
        cluster.run(1.1)
        near.poll(*heard)
        held.append(near.holds("k"))
    assert held in ([True, False, False], [False, True, False])  # the first owner, and the one that it asked


def test_a_write_that_the_first_owner_never_sees_drops_the_entry(cluster, near, other):
    filled(near, other, ["k"])
    first, *rest = cluster.owners(b"k")
    for name in rest:
        cluster.cut_link(first, name)
    other.avoided.add(first)
    other.set("k", "new")
    near.poll()
    assert not near.holds("k")
    assert not near.holds("k")  # The isolated node has no quorum to vouch for its answer.


@pytest.mark.parametrize("is_own", [False, True])
@pytest.mark.parametrize(
    ("operation", "arguments", "dropped"),
    [
        ("set", ("a:1", "new"), {"a:1"}),
        ("delete", ("{b}1",), {"{b}1"}),
        ("touch", ("a:2", 5), {"a:2"}),
        ("increment", ("absent",), {"absent"}),
        ("invalidate_tag", ("t",), {"a:2"}),
        ("invalidate_pattern", ("a:?",), {"a:1", "a:2"}),
        ("invalidate_pattern", ("{b}*",), {"{b}1"}),
        ("flush", (), {"a:1", "a:2", "{b}1", "absent"}),
    ],
)
def test_changes_drop_what_they_cover(near, other, is_own, operation, arguments, dropped):
    filled(near, other, ["a:1", "{b}1"])
    filled(near, other, ["a:2"], tags=["t", "u"])
    assert near.get("absent", "default") == near.get("absent", "default") == "default"
    getattr(near if is_own else other, operation)(*arguments)
    if not is_own:
        near.poll()
    assert {key for key in ("a:1", "a:2", "{b}1", "absent") if not near.holds(key)} == dropped


def test_namespaces_are_apart(near, other):
    filled(near, other, ["k"], tags=["t"])
    default = near.requests
    near.requests, other.requests = default.of_namespace("shop"), other.requests.of_namespace("shop")
    other.configure({"replication_factor": 2})
    for change in (lambda: other.delete("k"), lambda: other.invalidate_tag("t"), other.flush):
        filled(near, other, ["k"], tags=["t"])
        near.run(default.get("k"))
        assert near.holds("k")
        change()
        near.poll()
        assert (near.holds("k"), default.near.peek("k")) == (False, "old")


def test_own_batches_and_pipelines_are_seen(near, other):
    filled(near, other, ["{b}1", "k"])
    near.run(
        batch_call(near.requests.options, [near.requests.set("{b}0", 0), near.requests.set("{b}1", "new")], None, None)
    )
    assert near.get("{b}1") == "new"
    assert near.run(near.requests.set("k", "new"), near.requests.get("k")) == "new"


@pytest.mark.parametrize("change", ["own", "set", "tag", "pattern", "flush"])
def test_a_read_that_a_change_overtakes_is_not_kept(near, other, change):
    other.set("k", "old", tags=["t"])
    near.poll()

    def meanwhile():
        if change == "own":
            near.set("k", "new")
            return
        {
            "set": lambda: other.set("k", "new"),
            "tag": lambda: other.invalidate_tag("t"),
            "pattern": lambda: other.invalidate_pattern("k*"),
            "flush": other.flush,
        }[change]()
        near.poll()

    assert near.run(near.requests.get("k"), meanwhile=meanwhile) == "old"
    assert near.get("k") != "old"


def test_an_entry_ends_with_its_ttl_and_a_sliding_ttl_is_renewed(cluster, other):
    near = ShortcutClient(cluster, NearCache(60))
    filled(near, other, ["fixed"], ttl=2)
    filled(near, other, ["sliding"], ttl=2, sliding=True)
    view = near.requests.near
    assert (view.peek("fixed", min_ttl_s=1), view.peek("fixed", min_ttl_s=3)) == ("old", None)
    for _ in range(40):
        cluster.run(0.1)
        assert near.get("sliding") == "old"
    assert near.get("fixed") is None


def test_a_restarted_node_drops_what_it_witnessed(cluster, near, other):
    keys = [f"k{number}" for number in range(20)]
    filled(near, other, keys)
    witness = near.store._witnesses["n1"]
    others = {key for key, entry in near.store.entries.items() if witness not in entry.witnesses}
    assert 0 < len(others) < len(keys)
    cluster.kill("n1")
    cluster.restart("n1")
    cluster.run(0.1)
    near.poll("n1")
    near.poll("n1")
    assert near.store.entries.keys() == others


def test_a_subscriber_that_falls_behind_drops_what_the_node_witnessed(cluster, near, other):
    filled(near, other, ["k"])
    log = cluster.nodes[cluster.owners(b"k")[0]].push.changes
    for number in range(2 * change_log.LOG_LIMIT_COUNT + 1):
        log.key_changed(b"%d" % number)
    assert len(log._log.codes) <= 16 * change_log.LOG_LIMIT_COUNT
    near.poll()
    assert not near.holds("k")
    assert near.holds("k")


def test_get_many_reads_only_the_keys_that_are_not_held(near, other):
    filled(near, other, ["b", "d"])
    for key in "abcd":
        other.set(key, "new")

    def get_many(keys, level=None):
        batches = []

        def run(calls):
            batches.append([call.key for call in calls])
            near.run(*calls)

        steps = read_many(near.requests, keys, (level, None, None), list, lambda: 0.0)
        return list(perform(steps, run).items()), batches

    assert get_many(["d", "b"]) == ([("d", "old"), ("b", "old")], [])
    found = [("a", "new"), ("b", "old"), ("c", "new"), ("d", "old")]
    assert get_many(["a", "b", "absent", "c", "d"]) == (found, [[b"a", b"absent", b"c"]])
    assert get_many(["b"], "quorum") == ([("b", "new")], [[b"b"]])


def test_a_poll_is_answered_by_a_change_or_on_time(cluster, near, other):
    taken = near.feeds["n1"]._taken
    assert cluster.ask("n1", [EVENTS, 1, taken, 30], 0.045)[::2] == [HAPPENED, taken, []]
    rid = cluster.next_rid
    assert cluster.ask("n1", [EVENTS, 1, taken, 5000], 0.1) is None
    other.set("k", 1)
    assert cluster.replies[rid][0].last == taken + 1


def test_a_node_without_near_caches_logs_nothing(cluster, near):
    cluster.run(31)
    assert all(node.engine.store.on_change is None for node in cluster.nodes.values())


@pytest.mark.parametrize(
    ("stored", "mutate"),
    [
        ({"items": [1]}, lambda value: value["items"].append(2)),
        ([[1], 2], lambda value: value[0].clear()),
        ({"a": 1, "b": "text"}, dict.clear),
        ([1, None], list.clear),
        (list(range(16)), list.clear),
    ],
)
def test_a_mutated_result_does_not_change_the_entry(near, other, stored, mutate):
    other.set("k", stored)
    near.poll()
    for read in (near.get, near.get, *[near.requests.near.peek] * 3):
        value = read("k")
        assert value == stored
        mutate(value)


def test_reads_that_ask_for_more_go_to_the_cluster(near, other):
    filled(near, other, ["k"])
    other.set("k", "newer")
    assert (near.get("k"), near.get("k", max_staleness=5)) == ("old", "old")
    assert [near.get("k", level="one"), near.get("k", max_staleness=0), near.get("k", max_staleness=0.5)] == [
        "newer"
    ] * 3
    assert (near.length("k"), near.range("k", 1, 3)) == (5, "ew")
    assert near.run(requests_of_session(near.requests).get("k")) == "newer"
    assert near.fetch("k").value == "newer"


def test_a_strong_namespace_is_not_kept(cluster, near):
    near.requests = near.requests.of_namespace("strong")
    cluster.ask("n1", [COMMAND, "namespace_set", {"name": "strong", "options": {"mode": "strong"}}], 2.0)
    near.set("k", 1)
    near.poll()
    assert (near.get("k"), near.fetch("k", receipt=True).receipt.level.name) == (1, "STRONG")
    assert not near.holds("k")


def test_a_collection_is_not_kept(cluster, near):
    cluster.ask("n1", [CALL, b"k", SET_ADD, [[b"\xa1a"]]])
    near.poll()
    assert near.fetch("k").type == "set"
    with pytest.raises(WrongType):
        near.get("k")


@pytest.mark.parametrize("limit", [{"max_entries": 10}, {"max_bytes": 8_200}])
def test_size_is_bounded_and_used_entries_stay(cluster, other, limit):
    near = ShortcutClient(cluster, NearCache(60, **limit))
    filled(near, other, ["used"])
    for number in range(30):
        near.get(f"k{number}")
        assert near.holds("used")
    statistics = near.store.statistics()
    assert (statistics.entries, statistics.evictions, statistics.hits, statistics.misses) == (10, 21, 30, 31)
    assert len(near.store._by_code) == 10


def test_a_value_too_large_is_not_kept(cluster, other):
    near = ShortcutClient(cluster, NearCache(60, max_bytes=80_000))
    other.set("k", bytes(10_000))
    near.poll()
    near.get("k")
    assert near.store.statistics().size_bytes == 0


def test_settings_are_checked():
    assert NearCache(timedelta(seconds=2)).max_staleness == 2.0
    for bad in (0, -1, math.nan, math.inf, "soon", None, True):
        with pytest.raises(InvalidRequest, match="max_staleness"):
            NearCache(bad)
    with pytest.raises(InvalidRequest, match="max_entries"):
        NearCache(max_entries=0)
