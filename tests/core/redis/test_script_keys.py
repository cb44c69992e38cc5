"""Scripts that compute or list their keys, in a colocated database of three nodes."""

import pytest

from dynacache.common.namespaces.names import COLOCATED, prefix, qualify
from dynacache.common.placement.partitions import partition_of_key
from dynacache.common.wire.messages import COMMAND, DONE, ERROR, INCREMENT, RESULT, TRANSACT
from dynacache.core.coordinator.transaction import key_listing
from dynacache.core.redis.pins import Pins
from dynacache.core.redis.programs import LANGUAGE
from dynacache.core.runtime.cluster_view import ClusterView
from dynacache.core.storage import sorted_keys
from dynacache.types import Level
from tests.core.coordinator.transaction.pending import answer, is_free, send
from tests.core.coordinator.transaction.programs import put
from tests.fake_cluster import CLIENT, FakeCluster
from tests.messages import set_message

NODES = ["n1", "n2", "n3"]
HEAD = prefix("1", COLOCATED)


@pytest.fixture
def cluster():
    cluster = FakeCluster()
    cluster.ask("n1", [COMMAND, "namespace_set", {"name": "1", "options": {"colocated": True}}], 3.0)
    assert all(node.namespaces.named("1").colocated for node in cluster.nodes.values())
    return cluster


def partition(cluster):
    return partition_of_key(HEAD + b"key", cluster.nodes["n1"].cluster.partition_shift)


def owners(cluster):
    return cluster.nodes["n1"].cluster.routes.placement.owners(partition(cluster))


def forget(cluster, key):
    cluster.nodes[owners(cluster)[0]].engine.store.remove(partition(cluster), HEAD + key)


def begin(cluster, script, *arguments, node="n1", key=b"next", database="1"):
    words = [b"EVAL", script.encode(), b"1", key, *arguments]
    return send(cluster, node, [TRANSACT, [qualify(database, key)], LANGUAGE, [database, 2, [words], None], ""])


def result(cluster, rid):
    reply = answer(cluster, rid)
    assert reply[0] == RESULT, reply
    (encoded,), _written = reply.result
    return encoded.split(b"\r\n")[-2].lstrip(b":")


def evaluate(cluster, script, *arguments, **options):
    return result(cluster, begin(cluster, script, *arguments, **options))


@pytest.mark.slow
@pytest.mark.parametrize(
    "choice",
    ["n", "math.random(1e9)", "table.concat(redis.call('time'))", "redis.call('spop', 'pool')"],
)
def test_every_script_finishes_once_however_it_chooses_a_key(cluster, choice):
    evaluate(cluster, "local all = {} for i = 1, 500 do all[i] = i end redis.call('sadd', 'pool', unpack(all))")
    script = f"local n = redis.call('incr', 'next') redis.call('hset', 'job:' .. {choice}, n, 1) return n"
    rids = [begin(cluster, script, node=NODES[at % 3], key=b"own%d" % at) for at in range(30)]
    assert sorted(int(result(cluster, rid)) for rid in rids) == list(range(1, 31))
    assert is_free(cluster)


@pytest.mark.parametrize(
    "script",
    [
        "redis.call('hset', 'job:' .. redis.call('incr', 'next'), 'a', 1)",
        "redis.call('get', 'job:' .. redis.call('get', 'pointer'))",
        "redis.call('get', 'job:' .. redis.call('pttl', 'lease'))",
        "redis.call('get', 'job:' .. table.concat(redis.call('time')) .. math.random(1e9))",
        "redis.call('get', 'job:' .. table.concat(redis.call('srandmember', 'pool', -30)))",
        "redis.call('expire', 'pointer', 1000)",
        "for _, key in ipairs(redis.call('keys', 'view:*')) do redis.call('getdel', key) end",
        "for _, key in ipairs(redis.call('scan', 0)[2]) do redis.call('type', key) end",
        "local key = 'pointer' for i = 1, 40 do key = redis.call('get', key) or key .. i end",
    ],
)
def test_a_script_finishes_while_others_keep_writing_through_another_owner(cluster, script):
    evaluate(cluster, "redis.call('setex', 'lease', 99, 1) redis.call('set', 'pointer', 0)")
    evaluate(cluster, "redis.call('sadd', 'pool', 1, 2)")
    rid = begin(cluster, script + " return redis.call('incr', 'runs')", key=b"own")
    node = owners(cluster)[-1]
    others = []
    while rid not in cluster.replies and len(others) < 300:
        number = b"%d" % len(others)
        others.append(send(cluster, node, [INCREMENT, qualify("1", b"next"), 1, Level.ONE]))
        others.append(send(cluster, node, put(qualify("1", b"view:" + number), b"1")))
        others.append(send(cluster, node, set_message(qualify("1", b"pointer"), number, ttl_ms=99_000)))
        cluster.run(0.0005)
    assert rid in cluster.replies
    assert result(cluster, rid) == b"1"
    assert ERROR not in {answer(cluster, each)[0] for each in others}


def test_a_forwarded_set_pins_its_key(cluster):
    key = qualify("1", b"key")
    name = owners(cluster)[-1]
    pins = Pins(100.0)
    cluster.nodes[name].router.connected(CLIENT, pins.policy())
    assert cluster.ask(name, put(key, b"1"))[0] == DONE
    assert pins.has(key)


def test_a_script_follows_a_long_chain_that_its_coordinator_lacks(cluster):
    evaluate(cluster, "for i = 1, 30 do redis.call('set', i, i + 1) end")
    for number in range(1, 31):
        forget(cluster, b"%d" % number)
    script = "local key = 1 while redis.call('get', key) do key = redis.call('get', key) end return key"
    assert evaluate(cluster, script) == b"31"


def test_the_scripts_of_a_transaction_find_their_keys_in_one_run(cluster):
    """Bull's ``addBulk`` is such a transaction."""
    words = [b"EVAL", b"return redis.call('hset', 'job:' .. redis.call('incr', KEYS[1]), 'a', 1)", b"1", b"next"]
    program = ["1", 2, [words] * 40, []]
    interpreter = cluster.nodes[owners(cluster)[0]].scripts.interpreter()
    runs = []
    run = interpreter.run
    interpreter.run = lambda *arguments, **options: runs.append(None) or run(*arguments, **options)
    reply = answer(cluster, send(cluster, "n1", [TRANSACT, [qualify("1", b"next")], LANGUAGE, program, ""]))
    assert reply.result[0] == [b":1\r\n"] * 40
    assert len(runs) == 1 + 2 * 40, "the first attempt ends when it meets the absent counter"


def test_a_lagging_coordinator_lists_what_it_has_missed(cluster, monkeypatch):
    first = owners(cluster)[0]
    evaluate(cluster, "redis.call('mset', 'v:kept', 1, 'v:missed', 1, 'v:deleted', 1)")
    key = HEAD + b"v:deleted"
    store = cluster.nodes[first].local.store
    old = store.peek(partition(cluster), key)
    evaluate(cluster, "redis.call('del', 'v:deleted')")
    forget(cluster, b"v:missed")
    forget(cluster, b"v:deleted")
    store.insert(partition(cluster), key, old)
    monkeypatch.setattr(ClusterView, "lists_alone", lambda self, route: self.node_id != first)
    assert evaluate(cluster, "return table.concat(redis.call('keys', 'v:*'), ' ')", node=first) == b"v:kept v:missed"


def test_a_script_lists_keys_while_its_first_owner_is_down_and_restarts(cluster, monkeypatch):
    monkeypatch.setattr(key_listing, "PAGE_LIMIT_COUNT", 280)
    first, second, _ = owners(cluster)
    evaluate(cluster, "for i = 1, 300 do redis.call('set', 'v:' .. i, 1) end")
    script = """local cursor, count = '0', 0
        repeat local page = redis.call('scan', cursor) cursor = page[1] count = count + #page[2] until cursor == '0'
        return count"""
    cluster.kill(first)
    assert evaluate(cluster, script, node=second) == b"300"
    monkeypatch.setattr(ClusterView, "lists_alone", lambda self, route: self.node_id != first)
    cluster.restart(first)
    for _ in range(4):
        assert evaluate(cluster, script, node=first) == b"300"


def test_a_listing_has_the_scripts_own_changes_and_no_expired_key(cluster):
    evaluate(cluster, "redis.call('mset', 'v:1', 1, 'v:2', 1, 'w', 1) redis.call('set', 'v:3', 1, 'px', 1)")
    changes = "redis.call('del', 'v:1') redis.call('sadd', 'v:4', 1) redis.call('set', 'x', 1)"
    assert evaluate(cluster, changes + "return table.concat(redis.call('keys', 'v:*'), ' ')") == b"v:2 v:4"
    assert evaluate(cluster, "return table.concat(redis.call('scan', 0, 'type', 'set')[2], ' ')") == b"v:4"


def test_a_scan_continues_in_a_later_script(cluster, monkeypatch):
    monkeypatch.setattr(sorted_keys, "SMALL_COUNT", 100)
    evaluate(cluster, "for i = 1, 600 do redis.call('set', 'v:' .. i, 1) end")
    script = "local page = redis.call('scan', ARGV[1]) return tonumber(page[1]) .. ' ' .. table.concat(page[2], ' ')"
    cursor = b"0"
    found = []
    for node in NODES:
        cursor, *keys = evaluate(cluster, script, cursor, node=node).split()
        found += keys
    assert (cursor, found) == (b"0", sorted(b"v:%d" % number for number in range(1, 601)))
    assert "too much" in answer(cluster, begin(cluster, "while true do redis.call('keys', '*x') end")).text


def test_listing_another_database_explains_the_fix(cluster):
    assert b"--colocated" in evaluate(cluster, "return redis.call('keys', '*')", database="")
