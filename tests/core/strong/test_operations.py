"""What clients can do in a strong namespace, and what is refused."""

import pytest

from dynacache.client.requests import Requests
from dynacache.common.wire.limits import STRONG_VALUE_LIMIT_BYTES
from dynacache.common.wire.messages import BATCH, CALL, ERROR, FLAG_RETRY, INCREMENT, LOCK, NUMBER, PAXOS, SCAN, SET
from dynacache.common.wire.metadata import META_CONTEXT
from dynacache.core.strong.state import RECENT_LIMIT
from dynacache.errors import (
    InvalidContext,
    InvalidRequest,
    LevelNotAvailable,
    NotEnoughReplicas,
    OutOfMemory,
    Unconfirmed,
    WrongType,
    error_from_code,
)
from dynacache.types import Level, MissReason
from tests.core.strong.nodes import LIFETIME_S, REQUESTS, Nodes, config, strong_cluster
from tests.messages import set_message

KEY = b"\x00\x01sk"


@pytest.mark.parametrize("size", [1, 2, 3, 7])
def test_every_operation_is_seen_through_every_node(size):
    nodes = strong_cluster(size)
    first, last = nodes.on("n1"), nodes.on(f"n{size}")
    assert first.fetch("k").miss_reason == MissReason.NEVER_OR_LONG_AGO
    assert not first.replace("k", 1)
    added = first.add("k", "a")
    assert added
    assert not last.add("k", "b")
    assert last.fetch("k").version == added.version
    assert last.compare_and_set("k", added.version, "c")
    assert not first.compare_and_set("k", added.version, "d")
    assert not first.delete("k", version=added.version)
    assert (first.append("k", "de"), last.length("k"), last.range("k", 1)) == (3, 3, "de")
    with pytest.raises(WrongType):
        first.increment("k")
    assert first.get_and_set("k", 40) == "cde"
    assert last.increment("k", 2, level="strong") == 42
    receipt = first.fetch("k", receipt=True).receipt
    assert (receipt.level, len(receipt.answered)) == (Level.STRONG, min(size, 5) // 2 + 1)
    assert last.get_and_delete("k") == 42
    assert (first.exists("k"), bool(first.delete("k"))) == (False, False)
    assert first.fetch("k").miss_reason == MissReason.DELETED
    assert len(nodes.acceptors("n1")) == min(size, 5)
    assert not any(node.engine.store.held()[0] for node in nodes.nodes.values())


def test_ttls_follow_the_rules_of_other_namespaces():
    nodes = strong_cluster()
    cache = nodes.on("n2")
    cache.set("short", 1, ttl=1)
    cache.set("kept", 1, ttl=1)
    assert cache.persist("kept")
    assert cache.increment("window", ttl=1, ttl_on_create=True) == 1
    assert cache.increment("window", ttl=50, ttl_on_create=True) == 2
    assert cache.increment("window") == 3
    assert 0.8 < cache.ttl("window") <= 1
    nodes.run(1.1)
    assert cache.fetch("short").miss_reason == MissReason.EXPIRED
    assert (cache.touch("short", 5), cache.get("kept"), cache.increment("window")) == (False, 1, 1)
    cache.configure({"maximum_ttl_ms": 2_000})
    cache.increment("window")
    assert 1.8 < cache.ttl("window") <= 2


def test_an_expired_value_stays_expired_for_a_node_with_a_slower_clock():
    nodes = strong_cluster()
    first, second, third = nodes.owners(KEY)
    nodes.on(first).set("k", 1, ttl=0.4)
    nodes.isolate(first)
    nodes.wall_offset_ms[second] = 450
    assert nodes.on(second).get("k") is None
    nodes.heal()
    nodes.isolate(second)
    assert nodes.on(third).get("k") is None


def test_a_repeated_write_takes_one_round_trip_and_a_read_writes_nothing():
    nodes = strong_cluster()
    owner = nodes.on(nodes.owners(KEY)[0])
    owner.set("k", 0)
    nodes.run(0.1)
    for operation in (lambda: owner.increment("k"), lambda: owner.get("k"), lambda: owner.set("k", 5)):
        nodes.seen.clear()
        operation()
        assert sum(message[0] == PAXOS for *_, message in nodes.seen) == 2


def test_an_operation_id_applies_once_through_any_node():
    nodes = strong_cluster()
    first, second, _ = nodes.owners(KEY)
    message = [INCREMENT, KEY, 5, 0, 0, 0, b"once"]
    add = set_message(KEY + b"2", b"\x01", payload_flags=0, flags=1, condition=1, operation_id=b"once")
    assert nodes.ask(first, message.copy())[::2] == [NUMBER, 5]
    version = nodes.ask(first, add.copy()).metadata[META_CONTEXT]
    nodes.kill(first)
    assert nodes.on(second).increment("k") == 6
    nodes.on(second).set("k2", 2)
    assert nodes.ask(second, message.copy())[::2] == [NUMBER, 5]
    assert nodes.ask(second, add.copy())[2:] == [True, {"c": version}]
    assert (nodes.on(second).get("k"), nodes.on(second).get("k2")) == (6, 2)


def test_a_retry_is_not_applied_if_its_first_attempt_may_have_been_forgotten():
    nodes = strong_cluster()
    cache = nodes.on("n1")
    first, late = REQUESTS.set("k", "first"), REQUESTS.set("k", "late")
    nodes.call("n1", first)
    late.message[8] = first.message[8] = FLAG_RETRY
    nodes.call("n1", late)
    for number in range(RECENT_LIMIT + 1):
        cache.set("k", number)
    with pytest.raises(Unconfirmed, match="may have been applied"):
        nodes.call("n1", first)
    late.message[8] = 0
    assert nodes.call("n1", late)  # its first attempt, overtaken by the retry
    assert cache.get("k") == RECENT_LIMIT


def test_scan_and_flush_cover_one_namespace():
    nodes = strong_cluster()
    other = REQUESTS.of_namespace("t")
    nodes.call("n1", other.configure({"mode": "strong"}))
    nodes.call("n1", other.set("k1", 0))
    cache, keys = nodes.on("n3"), [b"k%d" % number for number in range(600)]
    nodes.ask_many("n1", [[SET, KEY[:3] + key, 1, b"v"] for key in keys])
    cache.delete(keys.pop())
    found, cursor = [], b""
    while cursor is not None:
        page = cache.scan_page(cursor, count=100)
        found, cursor = [*found, *page.keys], page.cursor
    assert sorted(found) == sorted(keys)
    assert cache.settings()["entries"] == len(keys)
    assert cache.invalidate_pattern("k?")
    assert (cache.get("k1"), cache.get("k11")) == (None, b"v")
    assert cache.flush()
    assert (cache.settings()["entries"], nodes.call("n2", other.get("k1"))) == (0, 0)


def test_what_is_unsupported_or_malformed_is_refused():
    nodes = strong_cluster(1)
    cache = nodes.on("n1")
    for refused in (
        lambda: cache.set("k", 1, tags=["t"]),
        lambda: cache.set("k", 1, ttl=5, sliding=True),
        lambda: cache.set("k", 1, fill=b"token"),
        lambda: cache.invalidate_tag("t"),
    ):
        with pytest.raises(LevelNotAvailable, match="strong namespace does not support"):
            refused()
    with pytest.raises(InvalidRequest, match=f"allows {STRONG_VALUE_LIMIT_BYTES}"):
        cache.set("k", bytes(STRONG_VALUE_LIMIT_BYTES + 1))
    cache.set("k", bytes(STRONG_VALUE_LIMIT_BYTES))
    with pytest.raises(InvalidRequest, match=f"allows {STRONG_VALUE_LIMIT_BYTES}"):
        cache.append("k", b"x")
    with pytest.raises(InvalidRequest, match="in a strong namespace"):
        cache.report("explain", KEY)
    with pytest.raises(InvalidRequest, match="always persistent"):
        cache.configure({"persistent": False})
    with pytest.raises(InvalidContext):
        cache.compare_and_set("other", cache.fetch("k").version, 1)
    for message in (
        [CALL, KEY, 1, []],
        [BATCH, [[SET, KEY, 0, b"\x01"]]],
        [SET, KEY],
        [SCAN, b"bad", KEY],
        [LOCK],
        [LOCK, b"\x00\x09s", b"me", 1],
        [LOCK, b"name", "me", 1],
        [LOCK, b"name", b"me", -1],
    ):
        reply = nodes.ask("n1", message, 0.0)
        assert (reply[0], error_from_code(reply.code, "").fault) == (ERROR, "caller"), message


def test_the_mode_changes_only_while_the_namespace_is_empty():
    nodes = Nodes(5)
    cache = nodes.on("n1")
    key = next(key for key in (b"%d" % number for number in range(50)) if "n1" not in nodes.owners(KEY[:3] + key))
    cache.set(key, 1)
    with pytest.raises(InvalidRequest, match="holds data"):
        cache.configure({"mode": "strong"})
    cache.delete(key, level="all")
    for settings in ({"sliding": True}, {"eviction": "lru"}, {"replication_factor": 2}, {"key_events": True}):
        with pytest.raises(InvalidRequest, match="does not support"):
            cache.configure({"mode": "strong", **settings})
    with pytest.raises(InvalidRequest, match="default namespace"):
        nodes.call("n1", Requests(REQUESTS.options, b"clientid").configure({"mode": "strong"}))
    cache.configure({"mode": "strong"})
    cache.set(key, 2)
    with pytest.raises(InvalidRequest, match="holds data"):
        nodes.on("n2").configure({"mode": "causal"})
    assert nodes.on("n3").command("namespace_drop", {"name": "s"})["settings"]["mode"] == "causal"
    nodes.isolate("n5")
    with pytest.raises(NotEnoughReplicas, match="missing: n5"):
        cache.configure({"mode": "strong"})
    nodes.heal()
    cache.configure({"mode": "strong"})
    assert cache.get(key) is None
    assert cache.configure({"mode": "last_write_wins"})["settings"]["mode"] == "last_write_wins"


def test_a_full_namespace_evicts_nothing_and_still_deletes_and_locks():
    nodes = strong_cluster(config=config(strong_share=0.001))
    cache, stored = nodes.on("n1"), 0
    cache.increment("count")
    while stored < 100:
        try:
            cache.set(str(stored), bytes(10_000))
        except OutOfMemory:
            break
        stored += 1
    assert 15 < stored < 30
    assert all(cache.exists(str(number)) for number in range(stored))
    assert cache.increment("count") == 2
    assert nodes.ask("n1", [LOCK, b"name", b"me", 1000]).value > 0
    assert all(cache.delete(str(number)) for number in range(3))
    assert cache.set("new", bytes(10_000))


def test_deleted_and_expired_keys_are_reclaimed_only_with_every_acceptor():
    nodes = strong_cluster()
    cache = nodes.on("n1")
    for name in ("deleted", "kept"):
        cache.set(name, 1)
    cache.set("expired", bytes(10_000), ttl=1)
    version = cache.fetch("deleted").version
    nodes.isolate("n3")
    cache.delete("deleted")
    nodes.run(2 * LIFETIME_S)
    assert nodes.registers() == [3, 3, 3]
    assert nodes.report("n1")["used_bytes"] < 5_000
    nodes.heal()
    nodes.run(LIFETIME_S)
    assert nodes.registers() == [1, 1, 1]
    assert (cache.get("deleted"), cache.get("kept")) == (None, 1)
    assert cache.add("deleted", 2).version > version
