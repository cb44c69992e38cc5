"""CLIENT TRACKING on one node core, whose change log the tests poll."""

import pytest

from dynacache.common.interests import EventsLost
from dynacache.common.wire.marker_names import PATTERN, TAG
from dynacache.common.wire.messages import ERROR, EVENTS, INVALIDATE, SUBSCRIBED, TRACK
from dynacache.core.coordinator.local.named_changes import UNKNOWN
from dynacache.core.coordinator.push.named_log import NamedLog
from dynacache.core.redis.replies import Push, encode
from dynacache.core.redis.tracking.feed import Feed, NamedChanges, Replicas, Report
from dynacache.core.redis.tracking.table import ENTRY_BYTES
from dynacache.core.security.grants import Grant, TokenRole
from tests.core.redis.local import Local

OK = b"+OK\r\n"


def invalidation(*keys, bcast=False):
    if len(keys) > 1 and not bcast:
        return b"".join(map(invalidation, keys))
    return encode(Push([b"invalidate", list(keys) or None]), 3)


class Tracker(Local):
    def __init__(self):
        super().__init__()
        self.feed = Feed(self.shared.tracking)
        self.taken = 0
        self.is_congested = False
        self.writer = self.open()
        self.native([TRACK, 1, 7, True])
        self.poll()
        self.feed.check(self.now_s, Replicas({"node": True}))

    def poll(self):
        _, _, self.taken, _, fields = self.native([EVENTS, 1, 7, self.taken, 0])
        self.feed.take(*NamedChanges().items("node", fields, self.now_s))

    def tracked(self, options="", *commands):
        session = self.open()
        assert self.ask(session, "HELLO 3", f"CLIENT TRACKING ON {options}").endswith(OK)
        assert b"-ERR" not in self.ask(session, *commands)
        return session

    def pushed(self, session, *writes):
        self.ask(self.writer, *writes)
        self.poll()
        return session.take_output()

    def may_push(self, client):
        return not self.is_congested


@pytest.fixture
def node():
    return Tracker()


@pytest.mark.parametrize(
    ("options", "commands", "keys"),
    [
        ("", ["GET a"], [b"a"]),
        ("", ["MGET a {c}", "HGETALL b"], [b"a", b"b", b"{c}"]),
        ("", [["EVAL", "return redis.call('GET', KEYS[1])", 1, "b"]], [b"b"]),
        ("", ["SELECT 1", "MULTI", "GET a", "SELECT 0", "GET b", "EXEC"], [b"b"]),
        ("OPTIN", ["GET a", "CLIENT CACHING YES", "GET b", "GET {c}"], [b"b"]),
        ("OPTIN", ["CLIENT CACHING YES", "MULTI", "PTTL a", "GET b", "EXEC", "GET {c}"], [b"a", b"b"]),
        ("OPTOUT", ["CLIENT CACHING NO", "GET a", "GET b"], [b"b"]),
        ("BCAST", [], [b"a", b"b", b"{c}"]),
        ("BCAST PREFIX a", ["CLIENT TRACKING ON BCAST PREFIX {"], [b"a", b"{c}"]),
    ],
)
def test_each_mode_invalidates_its_keys(node, options, commands, keys):
    session = node.tracked(options, *commands)
    assert node.pushed(session, "SET a 1", "SET b 1", "SET {c} 1") == invalidation(*keys, bcast="BCAST" in options)
    assert bool(node.pushed(session, "DEL a b")) == ("BCAST" in options)


def test_only_a_connection_that_tracks_no_reads_uses_the_direct_read(node):
    offered = []
    for options, key in [("", "a"), ("OPTIN", "b")]:
        session = node.tracked(options)
        session.direct.read = offered.append
        node.ask(session, f"GET {key}")
    assert [request[2] for request in offered] == [b"b"]


@pytest.mark.parametrize("options", ["", "BCAST"])
@pytest.mark.parametrize("item", [Report("other", 0.0, [(b"a", 0)]), EventsLost("other", 1)])
def test_a_read_that_races_with_a_change_is_invalidated_behind_its_reply(node, options, item):
    session = node.tracked(options)
    node.send(session, "GET a")
    node.feed.take(item)
    assert node.settle(session).endswith(b"_\r\n" + invalidation(b"a"))


def test_an_invalidation_passes_the_replies_that_a_long_transaction_keeps_back(node):
    session = node.tracked("", "GET a")
    node.shared.request_limit_bytes *= 8
    node.send(session, "MULTI", *[f"SET k{at} 1" for at in range(300)], "EXEC")
    assert session.take_output().count(b"QUEUED") < 100
    node.feed.take(Report("other", 0.0, [(b"a", 0)]))
    assert session.take_output() == invalidation(b"a")
    node.now_s = session.due_s
    session.advance(node.now_s)
    assert session.take_output() == b"+QUEUED\r\n"
    assert node.settle(session).endswith(b"QUEUED\r\n*300\r\n" + OK * 300)


def test_a_connection_reads_its_own_writes(node):
    assert node.ask(node.tracked("", "GET a"), "SET a 1") == invalidation(b"a") + OK


WRITES = [
    *(["SET a 1 NX"], ["SETEX a 100 2"], ["EXPIRE a 200"], ["APPEND a 1"], ["INCR a"], ["INCR a", "GET a", "INCR a"]),
    *(["EXPIRE a 300"], ["PERSIST a"], ["DEL a"], ["DEL a"], ["HSET a f 1"], ["EXPIRE a 100"], ["EXPIRE a 200"]),
    *(["HINCRBY a f 1", "HGETALL a"], ["HDEL a f"], ["RPUSH a 1 2"], ["BLPOP a 1"], ["MSET a 3 b 4"], ["RENAME b a"]),
    *(["RPUSH c 1 2"], ["RPOPLPUSH c d"], ["DEL c d"], ["SADD c 1 2"], ["SMOVE c d 1"]),
    ["MULTI", "INCR a", "EXPIRE a 100", "GET a", "EXEC"],
    [["EVAL", "return redis.call('INCR', KEYS[1])", 1, "a"]],
]
READS_UNDECLARED = ["EVAL", "return redis.call('GET', '{t}b')", 1, "{t}a"]


@pytest.mark.parametrize("options", ["NOLOOP", "NOLOOP BCAST"])
def test_noloop_hides_a_connections_own_writes(node, options):
    session = node.tracked(options, "GET a")
    node.shared.request_limit_bytes *= 8
    for commands in [*WRITES, ["MULTI", *["INCR a"] * 1_025, "EXEC"], ["SET a 3"]]:
        output = node.ask(session, *commands) + node.pushed(session)
        assert b"invalidate" not in output, commands
        assert b"-" not in output, commands
    assert node.pushed(session, "SET a 3") == invalidation(b"a")


@pytest.mark.parametrize("write", ["SET a 1", "SET a 1 NX", "INCR a", "HSET a f 1"])
def test_noloop_shows_the_same_write_by_another_in_the_same_turn(node, write):
    session = node.tracked("NOLOOP BCAST")
    node.send(node.writer, write)
    assert invalidation(b"a") in node.ask(session, write) + node.pushed(session)


@pytest.mark.parametrize(("ticks", "pushed"), [(1, b""), (2, invalidation(b"a"))])
def test_a_report_waits_briefly_for_the_reply_that_it_has_overtaken(node, ticks, pushed):
    session = node.tracked("NOLOOP BCAST")
    node.send(session, "INCR a")
    reply = node.native(session.requests.pop())
    node.poll()
    for _ in range(ticks):
        node.shared.tracking.tick()
    session.answer([reply])
    assert session.take_output() == pushed + b":1\r\n"


def test_noloop_shows_an_own_write_after_a_read_from_a_lagging_replica(node):
    session = node.tracked("NOLOOP", "SET a 1")
    node.send(session, "GET a")
    stale_reply = Local().native(session.requests.pop())
    node.poll()
    session.answer([stale_reply])
    assert session.take_output().endswith(b"_\r\n" + invalidation(b"a"))


def test_a_script_tracks_and_invalidates_undeclared_keys(node):
    session = node.tracked("", READS_UNDECLARED)
    assert node.ask(session, READS_UNDECLARED) == b"_\r\n"
    assert node.pushed(session, "SET {t}b 1") == invalidation(b"{t}b")
    node.ask(session, "GET {t}b")
    assert node.ask(session, ["EVAL", "redis.call('DEL', '{t}b')", 1, "{t}a"]) == invalidation(b"{t}b") + b"_\r\n"


@pytest.mark.parametrize("ticks", [0, 2])
def test_a_script_that_races_with_a_change_of_an_undeclared_key_is_invalidated(node, ticks):
    session = node.tracked()
    node.send(session, READS_UNDECLARED)
    reply = node.native(session.requests.pop())
    node.pushed(session, "SET {t}b 1")
    for _ in range(ticks):
        node.shared.tracking.tick()
    session.answer([reply])
    assert session.take_output().endswith(b"_\r\n" + invalidation(b"{t}a", b"{t}b"))


def test_expiry_invalidates(node):
    node.pushed(node.writer, "SET a 1 PX 500")
    session = node.tracked("", "GET a")
    for _ in range(25):
        node.turn(0.1)
    assert node.pushed(session) == invalidation(b"a")


@pytest.mark.parametrize("scope", [TAG, PATTERN, None])
def test_an_invalidation_empties_the_caches_of_its_database(node, scope):
    session = node.tracked("", "GET b", "SELECT 1", "GET a")
    other = node.tracked("", "GET a")
    if scope:
        node.native([INVALIDATE, 1, scope, b"1", b"a*"])
    else:
        node.ask(node.writer, "SELECT 1", "FLUSHDB")
    assert node.pushed(session) == (invalidation(b"a") if scope else invalidation())
    assert other.take_output() == b""


def test_redirect_reaches_a_resp2_subscriber_until_it_closes(node):
    target = node.open()
    node.ask(target, "SUBSCRIBE __redis__:invalidate")
    session = node.tracked(f"REDIRECT {target.client.id}", "MGET a b")
    assert node.ask(session, "CLIENT GETREDIR") == b":%d\r\n" % target.client.id
    assert node.pushed(target, "SET a 1") == encode([b"message", b"__redis__:invalidate", [b"a"]], 2)
    node.close(target)
    assert b"tracking-redir-broken" in node.pushed(session, "SET b 1")
    assert b"broken_redirect" in node.ask(session, "CLIENT TRACKINGINFO")


@pytest.mark.parametrize(
    "options", ["PREFIX a", "BCAST OPTIN", "OPTIN OPTOUT", "BCAST PREFIX a PREFIX ab", "REDIRECT 999", "REDIRECT", "X"]
)
def test_invalid_options_leave_tracking_off(node, options):
    assert node.ask(node.writer, f"CLIENT TRACKING ON {options}").startswith(b"-ERR")
    assert node.ask(node.writer, "CLIENT GETREDIR") == b":-1\r\n"


def test_a_full_table_invalidates_its_oldest_key_and_is_freed(node):
    table = node.shared.tracking
    table.limit_bytes = 3 * (ENTRY_BYTES + 1)
    first, second, third = (node.tracked("", read) for read in ("MGET a b", "GET c", "GET d"))
    assert first.take_output() == invalidation(b"a")
    node.close(first)
    node.ask(second, "RESET")
    node.ask(third, "CLIENT TRACKING OFF")
    assert (table.size_bytes, table.connections) == (0, {})


def test_a_slow_client_loses_its_whole_cache_later(node):
    session = node.tracked("", "GET a")
    node.is_congested = True
    assert node.pushed(session, "SET a 1") == b""
    node.is_congested = False
    node.feed.check(node.now_s, Replicas({"node": True}))
    assert session.take_output() == invalidation()


@pytest.mark.parametrize(
    ("silent", "count"), [({}, 0), ({"x": False}, 1), ({"x": True}, 3), ({"x": 0, "y": 0}, 3), ({"x": 0, "x2": 0}, 1)]
)
def test_caches_are_emptied_while_silent_members_could_hide_a_change(node, silent, count):
    session = node.tracked("BCAST")
    owners = [("node", "x", "y"), ("node", "x2", "y"), ("x",)]
    for step in range(3):
        node.feed.check(node.now_s + 0.3 * step, Replicas({"node": True, **silent}, owners))
    assert session.take_output() == invalidation() * count


def test_a_strong_namespace_is_never_cached(node):
    node.is_strong = lambda namespace: True
    assert node.ask(node.tracked(), "GET a") == b"_\r\n" + invalidation(b"a")


def test_a_limited_token_gets_only_hashes_which_invalidate_everything(node):
    node.native([TRACK, 1, 8, Grant("limited", TokenRole.READ, b"", prefixes=(b"a",))])
    taken = node.native([EVENTS, 1, 8, 0, 0])[2]
    node.ask(node.writer, "SET a 1")
    (report,) = NamedChanges().items("node", node.native([EVENTS, 1, 8, taken, 0])[4], 0.0)
    assert report.changes == [(None, UNKNOWN)]


def test_a_follower_that_is_too_far_behind_gets_a_loss_report():
    log = NamedLog()
    assert log.since(0).lost
    for _ in range(2_000):
        log.add(b"k" * 1_000, 0)
    assert log.since(1).lost == 2_000
    assert log.since(log.last - 1).fields == [[b"k" * 1_000], [0]]


def test_lost_reports_invalidate_the_tracked_keys_by_name_unless_they_are_too_many(node, monkeypatch):
    monkeypatch.setattr("dynacache.core.redis.tracking.table._NAMES_LIMIT_BYTES", 2)
    few, many = node.tracked("", "MGET a b"), node.tracked("", "MGET a b c")
    node.feed.take(EventsLost("other", None))
    assert few.take_output() == invalidation(b"a", b"b")
    assert many.take_output() == invalidation()


@pytest.mark.parametrize(("name", "value"), [("is_drained", True), ("clock_safe", False)])
def test_a_node_that_refuses_clients_still_reports_its_changes(node, name, value):
    session = node.tracked("", "GET a")
    node.ask(node.writer, "SET a 1")
    setattr(node.node.turn.state, name, value)
    assert node.native([TRACK, 1, 8])[0] == ERROR
    assert node.native([TRACK, 1, 9, True])[0] == SUBSCRIBED
    node.poll()
    assert session.take_output() == invalidation(b"a")
