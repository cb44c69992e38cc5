"""Which requests start, which wait, and which are refused as busy."""

from types import SimpleNamespace

import pytest

from dynacache.common.wire.messages import DELETE, DONE, FLAG_METADATA, GET, INCREMENT, SET, STAMP
from dynacache.common.wire.requests import REQUESTS
from dynacache.core.admission.paces import CREDIT_LIMIT, LEAST_CREDIT, QUEUE_S, TURN_COST
from dynacache.core.admission.pacing import CHECK_INTERVAL_S, STUCK_S, Pacing
from dynacache.core.admission.request_costs import COSTS, cost_of
from dynacache.core.admission.shedding import Waited, shed
from dynacache.types import Level

NOW_MS = 100_000


def client(number, dialect=None):
    return SimpleNamespace(number=number, dialect=dialect)


def sets(count, timeout_ms=1_000):
    return [[SET, rid, b"%d" % rid, 0, b"", 0, timeout_ms] for rid in range(count)]


def without_credit():
    pacing = Pacing()
    for number, count in enumerate((TURN_COST, LEAST_CREDIT)):
        assert pacing.start_all(client(number), sets(count))
        pacing.turn += 1
    assert pacing.start_some(client(99), sets(50), has_turn=False) == 0
    assert not pacing.has_turns()
    return pacing


def test_every_write_has_a_cost_or_is_a_named_exception():
    unpaced = {row.name for row in REQUESTS.values() if row.writes and row.kind not in COSTS}
    assert unpaced == {"invalidate", "lock", "publish", "command"}


@pytest.mark.parametrize("kind", COSTS)
def test_a_request_without_an_id_costs_nothing(kind):
    assert cost_of([kind]) == cost_of([kind, [], b"key"]) == 0


def test_a_turn_takes_many_more_updates_if_they_can_be_combined():
    assert Pacing().start_all(client(1), [[INCREMENT, rid, b"key", 1] for rid in range(800)])
    assert not Pacing().start_all(client(1), [[INCREMENT, rid, b"%d" % rid, 1] for rid in range(80)])


def test_waiting_connections_share_each_turn():
    pacing = Pacing()
    started = dict.fromkeys(range(8), 0)
    for number in started:
        pacing.queue(client(number), sets(1_000))
    for turn in range(1, 9):
        for number in pacing.turns():
            count = pacing.start_some(client(number), sets(1_000), has_turn=True)
            started[number] += count
            pacing.answered(number, [[DONE, rid] for rid in range(count)])
            pacing.queue(client(number), sets(1_000))
        assert sum(started.values()) == turn * TURN_COST
        pacing.turn += 1
    assert set(started.values()) == {TURN_COST}


def test_other_kinds_of_traffic_do_not_wait_for_a_bulk_load():
    pacing = without_credit()
    assert pacing.start_all(client(50), sets(4))
    assert pacing.start_all(client(51), [[GET, rid, b"key", Level.QUORUM] for rid in range(50)])
    assert pacing.start_all(client(52, dialect="Redis"), sets(50))
    assert not pacing.start_all(client(53), sets(50))


@pytest.mark.parametrize("release", [lambda pacing: pacing.answered(0, [[DONE, 0]]), lambda pacing: pacing.closed(0)])
def test_credit_returns_with_an_answer_or_a_closed_connection(release):
    pacing = without_credit()
    release(pacing)
    assert list(pacing.turns()) == [99]


@pytest.mark.parametrize("is_stalled", [True, False])
def test_writes_that_wait_for_a_stalled_peer_or_for_long_stop_counting(is_stalled):
    pacing = without_credit()
    pacing.coordinators.has_stalled_peer = lambda: is_stalled
    pacing.adjust_credit(0)
    pacing.adjust_credit(CHECK_INTERVAL_S)
    assert pacing.has_turns() == is_stalled
    pacing.adjust_credit(STUCK_S)
    assert not pacing.unanswered


@pytest.mark.parametrize("answers_per_s", [200, 2_000, 8_000])
def test_the_credit_follows_the_rate_of_answers(answers_per_s):
    pacing = Pacing()
    backlog, started = sets(20_000), []
    pacing.queue(client(1), backlog)
    for step in range(200):
        pacing.turn += 1
        if started:
            pacing.answered(1, started[: answers_per_s // 100])
            del started[: answers_per_s // 100]
        pacing.adjust_credit(step / 100)
        for _ in pacing.turns():
            count = pacing.start_some(client(1), backlog, has_turn=True)
            started += backlog[:count]
            del backlog[:count]
            pacing.queue(client(1), backlog)
    assert len(started) == pytest.approx(min(LEAST_CREDIT + QUEUE_S * answers_per_s, CREDIT_LIMIT), abs=60)


def refused_ids(backlog, queued_ms=0, is_native=True):
    return [message[1] for message in shed(backlog, Waited(None, queued_ms, NOW_MS, is_native))]


def test_only_old_writes_are_refused_and_the_rest_keeps_its_order():
    old, new = [STAMP, 0, NOW_MS - 501], [STAMP, 0, NOW_MS - 499]
    first, second, third = sets(3)
    backlog = [old, first, [GET, 7, b"key"], second, new, third]
    assert refused_ids(backlog) == [0, 1]
    assert backlog == [old, [GET, 7, b"key"], new, third]


def test_a_delete_outlasts_other_writes_unless_it_would_overtake_one():
    deletes = [[DELETE, 2, b"other", 0, 1_000], [DELETE, 3, b"key", 0, 1_000]]
    assert refused_ids([[STAMP, 0, NOW_MS - 550], [INCREMENT, 1, b"key", 1, 0, 4_000], *deletes]) == [1, 3]


@pytest.mark.parametrize(("level", "is_plain"), [(0, True), (Level.ONE, True), (Level.QUORUM, False)])
def test_a_plain_http_get_is_neither_paced_nor_refused(level, is_plain):
    gets = [[GET, rid, b"key", level, 1_000, FLAG_METADATA] for rid in range(500)]
    assert Pacing().start_all(client(1, dialect="HTTP"), gets) == is_plain
    assert (refused_ids(gets, 2_100, is_native=False) == []) == is_plain


def test_http_writes_wait_longer_and_redis_writes_only_wait():
    assert refused_ids(sets(1), 1_900, is_native=False) == []
    assert refused_ids(sets(1), 2_100, is_native=False) == [0]
    assert refused_ids(sets(1, timeout_ms=0), 60_000, is_native=False) == []
