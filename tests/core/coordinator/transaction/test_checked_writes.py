"""A write that carries a TTL has the right effect and reply, although its coordinator has missed an overwrite."""

import pytest

from dynacache.common.versioning.kernel import SLIDING
from dynacache.common.wire.messages import (
    BATCH,
    BATCHED,
    CALL,
    DELETE,
    DONE,
    ERROR,
    MISS,
    PAYLOAD_RAW,
    SET,
    WRITE,
    WRITE_MANY,
)
from dynacache.common.wire.peers import CHECK_TTL, Write
from dynacache.core.coordinator.transaction.missed_writes import content_of
from dynacache.core.coordinator.write.addition_checks import REPORTS_LIMIT_BYTES
from dynacache.core.datatypes.reading import read
from dynacache.core.node.redis_host import NodeHost
from dynacache.errors import WrongType, error_from_code
from dynacache.types import Level
from tests.core.coordinator.transaction.broken_link import (
    NEIGHBOR,
    SOON_S,
    after_a_missed,
    fetch,
    holding,
    joined,
    overwrite,
    program,
    reads,
    ttl_s,
)
from tests.core.coordinator.ttl_requests import KEY, NUMBERS, add, increment, total, touch
from tests.core.node.layouts import configure
from tests.messages import set_message

both_kinds = pytest.mark.parametrize("write", [increment, add])

CARRIERS = {
    "increment": (increment, lambda: [increment(900)]),
    "increments": (increment, lambda: [increment(900), increment(900), increment()]),
    "increment, touch": (increment, lambda: [increment(), touch(900)]),
    "add": (add, lambda: [add(900, b"\x01b")]),
    "add, touch": (add, lambda: [add(member=b"\x01b"), touch(900)]),
    "then_touch": (increment, lambda: [joined(900)]),
    "set": (overwrite, lambda: [overwrite(900)]),
    "set_many": (overwrite, lambda: [[WRITE_MANY, [KEY], [PAYLOAD_RAW, b"6"], 0, 0, 900, b"id"]]),
    "batched increment": (increment, lambda: [[BATCH, [increment(900), [SET, NEIGHBOR, PAYLOAD_RAW, b"6"]]]]),
    "batched set": (overwrite, lambda: [[BATCH, [overwrite(900), [SET, NEIGHBOR, PAYLOAD_RAW, b"6"]]]]),
    "program": (increment, lambda: [program(b"INCR key", b"PEXPIRE key 900")]),
    "program with a set": (overwrite, lambda: [program(b"SET key 6 PX 900")]),
    "program with another key": (increment, lambda: [program(b"INCR key", b"PEXPIRE key 900", b"SET %b 6" % NEIGHBOR)]),
}


@pytest.mark.parametrize("name", CARRIERS)
def test_an_acknowledged_ttl_ends_the_key(name):
    create, requests = CARRIERS[name]
    cluster, first, third = after_a_missed(overwrite(), create())
    reply = cluster.ask_many(first, requests(), 0.6)[-1]
    if name == "add":
        assert reply[:3:2] == [ERROR, WrongType.code]
        return
    assert reply[0] != ERROR
    cluster.run(1)
    assert fetch(cluster, third)[0] == MISS


@both_kinds
def test_a_healthy_cluster_does_not_read(write):
    cluster, (first, _, third) = holding(write(100_000), touch(200_000))
    for requests in ([write(300_000)], [write(400_000), write(400_000)], [write(), touch(500_000)]):
        before = reads(cluster)
        cluster.ask_many(first, requests, SOON_S)
        assert reads(cluster) == before
    assert ttl_s(cluster, third) == 500
    checks = [Write(*message[1:]).must_win == CHECK_TTL for *_, message in cluster.seen if message[0] == WRITE]
    assert any(checks)


LATER = {
    "nothing": (lambda write: [], 100),
    "an addition": (lambda write: [write()], 100),
    "another TTL": (lambda write: [write(500_000)], 500),
    "a touch": (lambda write: [touch(500_000)], 500),
    "persist": (lambda write: [touch(-1)], None),
    "a set": (lambda write: [overwrite()], None),
}


@both_kinds
@pytest.mark.parametrize("name", LATER)
@pytest.mark.parametrize(("gap_s", "skew_ms"), [(0.0005, 0), (0.0005, 200), (0.0025, 200)])
def test_a_repeat_does_not_override_a_later_change(write, name, gap_s, skew_ms):
    """The later requests arrive before the report, or during the repeat's read."""
    later, expected_s = LATER[name]
    missed = overwrite() if write is increment else add(900_000, b"\x01missed")
    cluster, first, third = after_a_missed(missed, write(), skew_ms=skew_ms)
    assert cluster.ask(first, write(100_000), gap_s) is None
    cluster.ask_many(first, later(write), 0.6)
    assert ttl_s(cluster, third) == expected_s


@both_kinds
@pytest.mark.parametrize("gap_s", [0.0005, 0.0025])
def test_a_repeat_spares_a_key_that_was_created_again(write, gap_s):
    cluster, first, third = after_a_missed(overwrite(), write())
    assert cluster.ask(first, write(100_000), gap_s) is None
    cluster.ask_many(first, [[DELETE, KEY], write()], 0.6)
    assert ttl_s(cluster, third) is None


def test_a_failed_repeat_is_uncertain():
    cluster, first, third = after_a_missed(overwrite(), increment())
    rid = cluster.next_rid
    cluster.ask(first, increment(100_000), 0.0025)
    cluster.kill(third)
    cluster.run(3)
    ((kind, _, code, text),) = cluster.replies[rid]
    assert kind == ERROR
    assert "its TTL may not" in text
    assert not error_from_code(code, text).definite


def test_fallback_nodes_cannot_confirm_a_ttl_change():
    cluster, first, third = after_a_missed(overwrite(), increment(), size=5)
    cluster.cut.add(frozenset((first, third)))
    kind, _, code, text = cluster.ask(first, increment(100_000), 3)
    assert kind == ERROR
    assert not error_from_code(code, text).definite


def test_a_ttl_for_new_keys_leaves_a_missed_value_alone():
    cluster, first, third = after_a_missed(overwrite(), increment(100_000))
    assert cluster.ask(first, [*increment(100_000), None, None, True], 0.6)[0] != ERROR
    assert ttl_s(cluster, third) is None


@pytest.mark.parametrize("level", [Level.ONE, Level.STRICT_QUORUM, Level.ALL])
def test_a_carried_touch_keeps_its_read_at_other_levels(level):
    cluster, (first, *_) = holding(increment())
    request = joined(100_000)
    request[3] = level
    before = reads(cluster)
    assert cluster.ask(first, request)[2] == 2
    assert reads(cluster) > before


@pytest.mark.parametrize("count", [1, 3])
def test_a_failed_addition_still_sets_the_ttl(count):
    cluster, (_, second, third) = holding(add())
    for kind, _, _, (failure, touched) in cluster.ask_many(second, [joined(100_000) for _ in range(count)]):
        assert (kind, failure[:2], touched) == (BATCHED, [ERROR, WrongType.code], [DONE, True])
    assert ttl_s(cluster, third) == 100


def test_a_repeat_keeps_a_ttl_sliding():
    cluster, (first, second, third) = holding()
    configure(cluster, "", sliding=True, default_ttl_ms=900_000)
    cluster.ask(first, add())
    cluster.cut.add(frozenset((first, second)))
    cluster.ask(second, [DELETE, KEY], 0.6)
    before = reads(cluster)
    assert cluster.ask(first, add(100_000, b"\x01b"), 0.6)[0] != ERROR
    assert reads(cluster) > before
    assert read(cluster.record(third, KEY), 0).flags & SLIDING
    assert ttl_s(cluster, third) == 100


@pytest.mark.parametrize("settings", [{"sliding": True, "default_ttl_ms": 9_000}, {"default_write_level": "one"}])
def test_redis_commands_stay_apart_where_joining_would_change_them(settings):
    cluster, _ = holding()
    host = NodeHost(lambda: cluster.nodes["n1"], lambda: 0)
    assert host.joins_touches("1")
    configure(cluster, **settings)
    assert not host.joins_touches("1")


@both_kinds
@pytest.mark.parametrize(("ttl_ms", "expected_s"), [(0, None), (500_000, 500)])
def test_a_later_set_that_reaches_the_replicas_first_keeps_its_ttl(write, ttl_ms, expected_s):
    """The set joins the message of an earlier set, which is sent before that of the addition."""
    cluster, (first, _, third) = holding(write())
    earlier = set_message(NEIGHBOR, b"1", level=Level.QUORUM)
    cluster.ask_many(first, [earlier, write(100_000), overwrite(ttl_ms)], 0.6)
    assert ttl_s(cluster, third) == expected_s


def call(name, *arguments):
    return lambda ttl_ms=0: [CALL, KEY, NUMBERS[name], list(arguments), Level.QUORUM, 0, ttl_ms]


def content(cluster, node):
    return content_of(cluster.record(node, KEY), cluster.nodes[node].turn.now_ms)


def is_uncertain(reply):
    kind, _, *error = reply
    return kind == ERROR and not error_from_code(*error).definite


ADDITIONS = {
    "INCR": increment,
    "SADD": add,
    "HSET": call("hash.set", [b"field", PAYLOAD_RAW, b"value"]),
    "HINCRBY": call("hash.increment", b"field", 1),
    "LPUSH": call("list.push_left", [b"\x01job"]),
    "ZINCRBY": call("sorted_set.increment", b"\x01member", 1.0),
}
MISSED = {
    "a number": overwrite,
    "a text": lambda: set_message(KEY, b"text", level=Level.QUORUM),
    "a delete": lambda: [DELETE, KEY],
}


@pytest.mark.parametrize("missed", MISSED)
@pytest.mark.parametrize("name", ADDITIONS)
def test_additions_act_as_if_nothing_had_been_missed(name, missed):
    write = ADDITIONS[name]

    def outcome(cluster, first, third, is_alone):
        requests = [write(100_000)] if is_alone else [write(), write(), touch(100_000)]
        replies = [reply[::2] for reply in cluster.ask_many(first, requests, 0.6)]
        return replies, content(cluster, first), content(cluster, third), ttl_s(cluster, third)

    for is_alone in (True, False):
        healthy, (first, _, third) = holding(write(), write(), MISSED[missed]())
        expected = outcome(healthy, first, third, is_alone)
        for skew_ms in (0, 200):
            assert outcome(*after_a_missed(MISSED[missed](), write(), write(), skew_ms=skew_ms), is_alone) == expected


def test_a_first_increment_that_survives_a_missed_set_counts_once():
    cluster, first, third = after_a_missed(overwrite(), set_message(KEY, b"100", level=Level.QUORUM))
    assert cluster.ask(first, joined(100_000), 0.6)[2] == 6
    assert total(fetch(cluster, third)) == 6


@pytest.mark.parametrize("skew_ms", [0, 200])
@pytest.mark.parametrize(("missed", "start"), [("a number", 5), ("a delete", 0)])
def test_a_stream_of_increments_counts_each_once(missed, start, skew_ms):
    cluster, first, third = after_a_missed(MISSED[missed](), increment(delta=100), skew_ms=skew_ms)
    rids = range(cluster.next_rid, cluster.next_rid + 12)
    for _ in rids:
        cluster.ask(first, joined(100_000), 0.0007)
    cluster.run(1)
    assert sorted(cluster.replies[rid][0][2] for rid in rids) == list(range(start + 1, start + 13))
    assert total(fetch(cluster, third)) == start + 12
    assert ttl_s(cluster, third) == 100


def test_a_lost_increment_is_not_added_to_a_later_set():
    cluster, first, third = after_a_missed([DELETE, KEY], increment())
    incremented, _ = cluster.ask_many(first, [joined(100_000), overwrite()], 0.6)
    assert is_uncertain(incremented)
    assert fetch(cluster, third)[3] == b"5"


@pytest.mark.parametrize("gap_s", [0.0002, 0.0007, 0.0015, 0.0025])
def test_a_concurrent_set_gets_the_ttl_only_with_the_increment(gap_s):
    cluster, first, third = after_a_missed(overwrite(), increment())
    cluster.ask(first, joined(100_000), gap_s)
    cluster.ask(third, set_message(KEY, b"70", level=Level.QUORUM), 1)
    assert (fetch(cluster, third)[3], ttl_s(cluster, third)) in [(b"70", None), (bytes([71]), 100)]


def test_a_missed_value_that_is_too_large_to_report_makes_the_write_uncertain():
    large = set_message(KEY, bytes(REPORTS_LIMIT_BYTES), level=Level.QUORUM)
    cluster, first, third = after_a_missed(large, increment())
    assert is_uncertain(cluster.ask(first, joined(100_000), 0.6))
    assert ttl_s(cluster, third) is None


@both_kinds
def test_a_rewritten_delete_spares_the_addition_behind_it(write):
    healthy, (_, _, third) = holding(write())
    cluster, first, _ = after_a_missed(overwrite(), write(), skew_ms=200)
    cluster.ask_many(first, [[DELETE, KEY], write()], 0.6)
    assert content(cluster, third) == content(healthy, third)
