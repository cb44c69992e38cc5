"""``DEL`` removes the wrongly escaped keys that its listener has listed."""

from dynacache.common.wire.messages import PAYLOAD_RAW, SET
from dynacache.core.redis import misescaped
from tests.core.redis.local import Local


def listed(*keys):
    local = Local()
    for key in keys:
        local.native([SET, 1, key, PAYLOAD_RAW, b"value"])
    session = local.open()
    assert local.ask(session, "KEYS *").startswith(b"*%d\r\n" % len(keys))
    return local, session


def test_both_keys_of_a_name_are_deleted_in_pipeline_order():
    local, session = listed(b"{a}")
    replies = local.ask(session, "SET {a} old", "DEL {a} {a}", "SET {a} new", "GET {a}", "DBSIZE")
    assert replies == b"+OK\r\n:2\r\n+OK\r\n$3\r\nnew\r\n:1\r\n"
    assert not local.shared.misescaped


def test_other_databases_and_transactions_leave_it_alone():
    local, session = listed(b"{a}")
    assert local.ask(session, "MULTI", "DEL {a}", "EXEC").endswith(b"*1\r\n:0\r\n")
    assert local.ask(session, "SELECT 1", "DEL {a}", "SELECT 0", "DBSIZE") == b"+OK\r\n:0\r\n+OK\r\n:1\r\n"


def test_keys_beyond_the_limit_need_another_listing(monkeypatch):
    monkeypatch.setattr(misescaped, "REMEMBERED_LIMIT", 2)
    local, session = listed(b"{a}", b"{b}", b"\0\0c")
    assert local.ask(session, "DEL {a} {b} c") == b":2\r\n"
    assert local.ask(session, "KEYS *", "DEL {a} {b} c", "DBSIZE").endswith(b":1\r\n:0\r\n")
