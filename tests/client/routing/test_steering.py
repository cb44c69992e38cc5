"""Where calls go while a node is isolated, slow or silent."""

import pytest

from dynacache.client.calls import call_of
from dynacache.client.routing.health.endpoints import FAILURES_BEFORE_AVOIDING
from dynacache.common.wire.messages import GET, INCREMENT, MISS, SET
from dynacache.common.wire.requests import build, field_of
from dynacache.types import MEMBER_ISOLATED, MEMBER_SLOW, Level
from tests.client.routers import entry, owners_of, router_of, table

THREE = table(entry(1), entry(2), entry(3))
KEY = b"key"
FIRST, SECOND, THIRD = owners_of(KEY, THREE)
DEAD = 2
FIELDS = {GET: {}, SET: {"payload": b"", "operation_id": b"id"}, INCREMENT: {"delta": 1}}


def call(kind, level=0, deadline_s=5.0):
    made = call_of(build(kind, key=KEY, level=level, **FIELDS[kind]), KEY, None)
    made.deadline_s = deadline_s
    return made


def node(router, name):
    return next(each for each in router.nodes if each.node_id == name)


def push(router, source, states):
    router.update(THREE.to_wire(), states, 0.0, source=node(router, source))


def with_slow_first_owner(own_levels=()):
    router = router_of(THREE, {FIRST: MEMBER_SLOW})
    router.steering.learn(own_levels)
    return router


def test_an_isolated_node_is_avoided_until_it_reports_otherwise_itself():
    router = router_of(THREE, {SECOND: DEAD})
    push(router, FIRST, {FIRST: MEMBER_ISOLATED, SECOND: DEAD, THIRD: DEAD})
    assert router.choose_for(call(GET), 0.0).node_id == SECOND
    push(router, SECOND, {})
    assert router.choose_for(call(GET), 0.0).node_id == SECOND
    push(router, FIRST, {})
    assert router.choose_for(call(GET), 0.0).node_id == FIRST


def test_an_isolated_node_serves_a_client_that_reaches_no_other():
    router = router_of(THREE, {FIRST: MEMBER_ISOLATED})
    assert router.reads_elsewhere(call(GET), 0.0)
    for endpoint in router.endpoints.values():
        if endpoint.node_id != FIRST:
            endpoint.failed(0.0, FAILURES_BEFORE_AVOIDING)
    assert router.choose_for(call(GET), 0.1).node_id == FIRST
    assert not router.reads_elsewhere(call(GET), 0.1)


def diverted(router, level=0, now_s=0.0):
    read = call(GET, level)
    read.endpoint = router.choose_for(read, now_s)
    assert read.endpoint.node_id == SECOND
    read.reply = [MISS, 0]
    return read


def test_a_read_is_repeated_at_quorum_if_its_answer_comes_with_the_return_of_the_first_owner():
    router = router_of(THREE, {FIRST: DEAD})
    assert not router.reads_again(diverted(router), 0.0)
    read, strict = diverted(router), diverted(router, Level.STRICT_QUORUM.value)
    router.steering.learn(())
    push(router, SECOND, {})
    assert router.reads_again(read, 0.0)
    assert field_of(read.message, "level") == Level.QUORUM
    assert not router.reads_again(read, 0.0), "only once"
    assert not router.reads_again(strict, 0.0)


@pytest.mark.parametrize("is_silent", [False, True])
def test_a_read_is_repeated_while_another_call_tests_a_first_owner_that_had_refused(is_silent):
    router = router_of(THREE)
    first = node(router, FIRST)
    first.failed(0.0, FAILURES_BEFORE_AVOIDING)
    if is_silent:
        first.unanswered(0.0)
    assert not router.reads_again(diverted(router), 0.0)
    assert router.choose_for(call(GET), 30.0) is first
    assert router.reads_again(diverted(router, now_s=30.0), 30.0) is not is_silent


@pytest.mark.parametrize(
    ("kind", "level", "expected"),
    [
        (GET, 0, (SECOND, Level.QUORUM)),
        (GET, Level.STRICT_QUORUM, (SECOND, Level.STRICT_QUORUM)),
        (GET, Level.ALL, (FIRST, Level.ALL)),
        (SET, 0, (SECOND, 0)),
        (INCREMENT, 0, (FIRST, 0)),
    ],
)
def test_calls_go_around_a_slow_owner_if_that_does_not_weaken_them(kind, level, expected):
    made = call(kind, level)
    assert (with_slow_first_owner().choose_for(made, 0.0).node_id, field_of(made.message, "level")) == expected


def test_a_key_written_at_level_one_is_read_where_it_was_written():
    router = with_slow_first_owner()
    assert [router.choose_for(each, 0.0).node_id for each in (call(SET, Level.ONE), call(GET))] == [FIRST, FIRST]


@pytest.mark.parametrize("own_levels", [None, [b""]])
def test_other_default_levels_are_not_replaced(own_levels):
    assert with_slow_first_owner(own_levels).choose_for(call(GET), 0.0).node_id == FIRST
