"""Forwarded requests that only read go to the next owner when the first one fails."""

import pytest

from dynacache.common.datatypes.operations import OPERATIONS
from dynacache.common.namespaces.names import qualify
from dynacache.common.wire.messages import BATCH, CALL, ERROR, GET, INCREMENT, TRANSACT
from dynacache.core.redis.programs import LANGUAGE, is_read_only_program
from dynacache.types import Level
from tests.fake_cluster import FakeCluster
from tests.messages import set_message

KEY = qualify("", b"{k}a")
READ = [GET, KEY]
WRITE = [INCREMENT, KEY, 1]


def call(name, *arguments):
    number = next(number for number, each in OPERATIONS.items() if each.name == name)
    return [CALL, qualify("", b"{k}collection"), number, list(arguments)]


SIZE = call("set.size")


def program(*commands):
    return [TRANSACT, [KEY], LANGUAGE, ["", 2, [each.encode().split() for each in commands], []]]


def replies_after(fault, requests, pause_s=1.7, resumed_s=0):
    cluster = FakeCluster(4)
    cluster.run(3)  # for gossip to know every member
    owners = cluster.owners(KEY)
    (outsider,) = set(cluster.nodes) - set(owners)
    cluster.ask(outsider, set_message(KEY, b"7", level=Level.ALL))
    if fault:
        cluster.paused.add(owners[0])
    first_rid = cluster.next_rid
    cluster.ask_many(outsider, [list(each) for each in requests], 0.01)
    if fault == "kill":
        cluster.kill(owners[0])
    cluster.run(pause_s if fault == "pause" else 0.2)
    if resumed_s:
        cluster.paused.clear()
        cluster.run(resumed_s)
    return [reply for rid in range(first_rid, cluster.next_rid) for reply in cluster.replies.get(rid, [])]


@pytest.mark.parametrize(
    "requests",
    [
        [program("MGET {k}a {k}b")],
        [program("EVAL_RO return(redis.call('get',KEYS[1])) 1 {k}a")],
        [READ, program("GET {k}a", "TTL {k}a"), READ],
        [SIZE, SIZE, SIZE],
        [[BATCH, [READ, SIZE]]],
    ],
)
def test_reads_are_answered_as_without_the_fault(requests):
    expected = replies_after(None, requests)
    assert ERROR not in [reply[0] for reply in expected]
    assert replies_after("pause", requests) == expected
    assert replies_after("kill", requests) == expected


@pytest.mark.parametrize("fault", ["pause", "kill"])
@pytest.mark.parametrize("requests", [[READ, WRITE], [WRITE, READ, READ]])
def test_a_read_that_was_forwarded_with_a_write_is_not_repeated(fault, requests):
    assert [reply[0] for reply in replies_after(fault, requests, pause_s=2.8)] == [ERROR] * len(requests)


@pytest.mark.parametrize(
    "commands", [[[b"EVAL", b"", b"0"]], [[b"PUBLISH", b"c", b"m"]], [[b"GETDEL", b"k"]], [[b"?"]], [[]], [[()]], None]
)
def test_other_programs_count_as_writes(commands):
    assert not is_read_only_program(LANGUAGE, ["", 2, commands, None])


@pytest.mark.parametrize("fault", ["pause", "kill"])
@pytest.mark.parametrize("commands", [["GET {k}a", "INCR {k}a"], ["EVAL return(redis.call('incr',KEYS[1])) 1 {k}a"]])
def test_a_program_that_writes_fails_before_its_client_would_send_it_again(fault, commands):
    assert [reply[0] for reply in replies_after(fault, [program(*commands)], pause_s=2.8)] == [ERROR]


def test_a_claim_of_a_field_fails_before_its_client_would_send_it_again():
    claim = call("hash.set_if_absent", b"field", 0, b"\x01")
    ((kind, *_, text),) = replies_after("pause", [claim], pause_s=2.8)
    assert (kind, text) == (ERROR, "the key's coordinator did not answer in time")


def test_a_pop_waits_until_its_coordinator_is_dead():
    pop = call("list.pop_left")
    assert replies_after("pause", [pop], pause_s=2.8) == []
    assert [reply[0] for reply in replies_after("pause", [pop], pause_s=10)] == [ERROR]


def test_a_pop_that_a_frozen_coordinator_refuses_as_late_is_not_sent_again():
    ((kind, *_, text),) = replies_after("pause", [call("list.pop_left")], pause_s=4, resumed_s=1)
    assert (kind, text) == (ERROR, "the request arrived too late and was not run")
