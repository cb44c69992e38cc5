"""A push to a task queue is refused unless the task also fits in the hash where Celery's worker keeps it."""

import pytest

from tests.core.redis.local import Local

LIMIT_BYTES = 4 << 20
TASK = bytes(LIMIT_BYTES // 21)
REFUSAL = b"-ERR the database's lists and hashes would take"


def database(**settings):
    local = Local(value_limit_bytes=LIMIT_BYTES)
    node = local.node
    node.catalogue.merge(*node.namespaces.change("1", settings, None, node.turn.timestamp()))
    session = local.open()
    local.ask(session, "SELECT 1")
    return lambda *commands: local.ask(session, *commands)


def fill(ask, command, count=16):
    for number in range(count):
        assert b"ERR" not in ask([*command.format(number).split(), b"%d%b" % (number, TASK)])


def test_every_accepted_task_can_be_taken_and_returned():
    ask = database(colocated=True)
    accepted = 0
    for number in range(30):
        queue = f"queue{number % 2}"
        reply = ask(["LPUSH", queue, TASK])
        if not reply.startswith(REFUSAL):
            accepted += 1
            ask(["RPOP", queue])
            assert ask("MULTI", ["HSET", "unacked", number, TASK], "EXEC").endswith(b":1\r\n")
    assert accepted == 16
    for number in range(accepted):
        assert b"ERR" not in ask("MULTI", ["HDEL", "unacked", number], ["RPUSH", "queue0", TASK], "EXEC")
    assert ask("LLEN queue0") == b":16\r\n"


@pytest.mark.parametrize("freeing", ["DEL unacked", "FLUSHDB", "HDEL unacked 0 1 2"])
def test_a_small_push_to_a_short_queue_is_refused_until_there_is_room(freeing):
    ask = database(colocated=True)
    ask("RPUSH queue first")
    fill(ask, "HSET unacked {}", 17)
    assert ask("LPUSH queue a", "RPUSH queue b").count(REFUSAL) == 2
    ask(freeing)
    assert ask("LPUSH queue a").startswith(b":")


def test_a_hash_with_one_large_task_counts():
    ask = database(colocated=True)
    ask(["HSET", "unacked", "only", bytes(LIMIT_BYTES // 2)])
    assert ask(["LPUSH", "queue", bytes(LIMIT_BYTES // 2)]).startswith(REFUSAL)


@pytest.mark.parametrize("command", ["SADD set", "ZADD scores {}", "APPEND result", "SET result{}"])
def test_other_types_do_not_count(command):
    ask = database(colocated=True)
    fill(ask, command, 18)
    assert ask(["LPUSH", "queue", TASK], ["LPUSH", "queue", TASK]) == b":1\r\n:2\r\n"


@pytest.mark.parametrize("settings", [{"colocated": True, "eviction": "lru"}, {"eviction": "noeviction"}])
def test_other_namespaces_keep_the_limit_of_one_collection(settings):
    ask = database(**settings)
    fill(ask, "HSET hash {}")
    fill(ask, "LPUSH list", 20)
