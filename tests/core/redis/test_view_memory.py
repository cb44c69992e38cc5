"""Sorted views are charged to their collection, its namespace and the store, and make way for data."""

import pytest

from dynacache.common.wire.messages import COMMAND
from dynacache.config import Config, StorageSettings
from tests.core.redis.local import Local

STORE_BYTES = 4 << 20


def node_with_boards(count, eviction="s3fifo"):
    storage = StorageSettings(limit_bytes=STORE_BYTES, eviction=eviction)
    local = Local(value_limit_bytes=1 << 20, config=Config(storage=storage))
    session = local.open()
    for board in range(count):
        local.ask(session, ["ZADD", f"z{board}", *[number // 2 for number in range(5_000)]])
        assert local.ask(session, f"ZRANK z{board} 7") == b":7\r\n"
    local.turn(1)
    return local, session, local.node.workspace.views


@pytest.mark.slow
@pytest.mark.parametrize("command", ["DEL z0", "SET z0 text", "PEXPIRE z0 1", "FLUSHDB", "evict"])
def test_a_view_takes_room_from_the_store_until_its_collection_is_gone(command):
    local, session, views = node_with_boards(1)
    engine = local.node.engine
    assert engine.budget.limit_bytes < STORE_BYTES - 250_000
    if command == "evict":
        engine.evictor.evict_one()
    else:
        local.ask(session, command)
    for _ in range(20):
        local.turn(1)
    assert (views.size_bytes, views.by_key, engine.budget.limit_bytes) == (0, {}, STORE_BYTES)


@pytest.mark.slow
@pytest.mark.parametrize(("eviction", "kept"), [("s3fifo", 4), ("noeviction", 1)])
def test_views_use_free_memory_and_give_part_of_it_back_to_entries(eviction, kept):
    local, session, views = node_with_boards(5, eviction)
    assert len(views.by_key) == 5
    for number in range(20):
        reply = local.ask(session, ["SET", f"f{number}", bytes(100_000)], "EXISTS z0 z1 z2 z3 z4")
        assert reply == b"+OK\r\n:5\r\n"
        local.turn(1)
    assert len(views.by_key) == kept


def namespace_with_boards(count, members, eviction="s3fifo"):
    """Return a node whose namespace "1" may take about 1 MB, and has sorted sets without views."""
    local, session, views = node_with_boards(0)
    options = {"memory_share": 0.3, "eviction": eviction}
    local.native([COMMAND, 1, "namespace_set", {"name": "1", "options": options}])
    local.ask(session, "SELECT 1")
    for board in range(count):
        local.ask(session, ["ZADD", f"z{board}", *[number // 2 for number in range(2 * members)]])
    return local, session, views


def used_bytes(local, name="1"):
    return local.node.namespace_admin.report(name)["bytes"]


def share_bytes(local):
    return 0.3 * local.node.engine.admission.entries_limit_bytes


def test_a_view_is_reported_with_its_collection_and_namespace():
    local, session, views = namespace_with_boards(1, 1_000)
    key_bytes = int(local.ask(session, "MEMORY USAGE z0")[1:])
    namespace_bytes = used_bytes(local)
    local.ask(session, "ZRANK z0 7")
    view_bytes = used_bytes(local) - namespace_bytes
    assert view_bytes == pytest.approx(140_000, rel=0.1)
    assert used_bytes(local, "") == 0
    expected = b":%d\r\n" % (key_bytes + view_bytes)
    assert local.ask(session, "MEMORY USAGE z0") == expected
    assert local.ask(session, "MULTI", "MEMORY USAGE z0", "EXEC").endswith(expected)
    local.ask(session, "DEL z0")
    assert (used_bytes(local), views.by_prefix) == (0, {})


def test_a_view_takes_its_room_from_the_share_of_its_own_namespace():
    local, session, views = namespace_with_boards(1, 2_500)
    before_bytes = share_bytes(local)
    local.ask(session, "ZRANK z0 7")
    local.turn(1)
    for number in range(150):
        assert local.ask(session, ["SET", f"f{number}", bytes(10_000)], "ZRANK z0 7") == b"+OK\r\n:7\r\n"
    assert views.size_bytes > 300_000
    assert used_bytes(local) == pytest.approx(before_bytes, rel=0.02)


@pytest.mark.parametrize("eviction", ["s3fifo", "noeviction"])
def test_views_beyond_a_share_are_dropped_instead_of_their_collections(eviction):
    local, session, views = namespace_with_boards(4, 2_000, eviction)
    for board in range(4):
        assert local.ask(session, f"ZRANK z{board} 7") == b":7\r\n"
    local.turn(1)
    assert 1 < len(views.by_key) < 4
    assert used_bytes(local) <= share_bytes(local)
    assert local.ask(session, "EXISTS z0 z1 z2 z3") == b":4\r\n"


def test_a_collection_whose_view_exceeds_the_share_stays_sorted_and_writable():
    local, session, views = namespace_with_boards(1, 8_000)
    local.ask(session, "ZRANK z0 7")
    for _ in range(5):
        local.turn(1)
    assert used_bytes(local) > share_bytes(local)
    assert len(views.by_key) == 1
    assert local.ask(session, "ZADD z0 1 new", "ZCARD z0") == b":1\r\n:8001\r\n"
