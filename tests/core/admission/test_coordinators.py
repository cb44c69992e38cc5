"""Each coordinator has a credit of its own, which allows for its distance."""

from collections import Counter, deque
from itertools import count
from types import SimpleNamespace

import pytest

from dynacache.common.wire.messages import BATCH, INCREMENT, SET, WRITE_MANY
from dynacache.common.wire.requests import KEY_AT, build
from dynacache.core.admission.coordinators import ANY_NODE, Coordinators, NoCoordinators
from dynacache.core.admission.paces import CREDIT_LIMIT, FULL_CREDITS, LEAST_CREDIT, TURN_COST, Pace
from dynacache.core.admission.pacing import Pacing
from dynacache.core.admission.request_costs import COSTS
from dynacache.types import Level
from tests.fake_cluster import FakeCluster

RIDS = count()


class NamedByKey(NoCoordinators):
    travel_s = 0.0

    def of(self, message):
        return message[KEY_AT]

    def travel_times_s(self):
        return {"far": self.travel_s}


def client(number):
    return SimpleNamespace(number=number, dialect="Redis")


def sets(*coordinators):
    return [[SET, next(RIDS), coordinator, 0, b""] for coordinator in coordinators]


def with_a_crowd_at(coordinator):
    pacing = Pacing(NamedByKey())
    for number in range(1_000, 2_000):
        pacing.start_some(client(number), sets(coordinator), has_turn=False)
        pacing.turn += 1
    assert pacing.waiting
    return pacing


def test_writes_pass_those_that_wait_for_another_coordinator():
    pacing = with_a_crowd_at("slow")
    assert pacing.start_all(client(1), sets("quick"))
    assert not pacing.start_all(client(2), sets("quick", "slow"))
    assert not pacing.has_turns()


def test_the_writes_of_one_connection_start_in_order():
    pacing = with_a_crowd_at("slow")
    assert pacing.start_some(client(1), sets("quick", "slow", "quick"), has_turn=False) == 1


def test_coordinators_share_one_turn_and_a_newcomer_waits_for_it_too():
    pacing = Pacing(NamedByKey())
    for number in range(400):
        pacing.queue(client(number), sets(number // 200))
    assert not pacing.start_all(client(999), sets("other"))
    started = Counter()
    for number in pacing.turns():
        started[number // 200] += pacing.start_some(client(number), sets(number // 200), has_turn=True)
    assert started == {0: TURN_COST / 2, 1: TURN_COST / 2}


@pytest.mark.parametrize("nodes", [2, 8, 80])
@pytest.mark.parametrize(("answered", "total"), [(0, LEAST_CREDIT + TURN_COST), (9_999, FULL_CREDITS * CREDIT_LIMIT)])
def test_more_coordinators_add_at_most_one_write_each_to_the_total(nodes, answered, total):
    pace = Pace()
    for node in [*range(nodes)] * (CREDIT_LIMIT + 1):
        credit = pace.credits[node]
        credit.answered_cost = answered
        if credit.room() > 0:
            credit.take(1)
    assert total <= pace.turn_cost < total + nodes


def test_a_repeated_request_id_leaks_no_credit():
    pacing = Pacing(NamedByKey())
    for pacing.turn in range(2 * CREDIT_LIMIT):
        writes = sets("quick") * 2
        assert pacing.start_all(client(1), writes)
        pacing.answered(1, writes)


@pytest.mark.parametrize(("travel_s", "is_throttled"), [(0.45, False), (0.0, True)])
def test_answers_after_300_ms_throttle_a_busy_coordinator_but_not_a_distant_one(travel_s, is_throttled):
    pacing = Pacing(NamedByKey())
    pacing.coordinators.travel_s = travel_s
    under_way = deque({} for _ in range(30))
    for number in range(1_000):
        pacing.queue(client(number), sets("far"))
    for pacing.turn in range(300):
        for number, writes in under_way.popleft().items():
            pacing.answered(number, writes)
            pacing.queue(client(number), writes)
        if pacing.turn % 5 == 0:
            pacing.adjust_credit(pacing.turn / 100)
        under_way.append({})
        for number in pacing.turns():
            under_way[-1][number] = writes = sets("far")
            pacing.start_some(client(number), writes, has_turn=True)
    assert bool(pacing.waiting) == is_throttled


def test_a_write_waits_for_the_first_owner_or_at_level_all_for_any_node():
    cluster = FakeCluster(4)
    coordinators = Coordinators.seen_by(cluster.nodes["n1"])
    for key in (b"%d" % number for number in range(20)):
        writes = [
            build(INCREMENT, key=key, delta=1),
            build(WRITE_MANY, keys=[key]),
            build(BATCH, requests=[[SET, key, 0, b""]]),
        ]
        assert set(map(coordinators.of, writes)) == {cluster.owners(key)[0]}
    assert coordinators.of(build(SET, key=b"key", payload=b"", level=Level.ALL)) == ANY_NODE
    coordinators.default_write_level = Level.ALL
    assert coordinators.of(build(SET, key=b"key", payload=b"")) == ANY_NODE


def test_the_keys_of_a_lost_owner_keep_their_credit_and_allow_for_the_distance_of_the_others():
    cluster = FakeCluster(3)
    node = cluster.nodes["n1"]
    key = next(key for key in (b"%d" % number for number in range(20)) if cluster.owners(key)[0] == "n2")
    for name in ("n1", "n3"):
        cluster.cut_link(name, "n2")
    cluster.run(5)
    assert not node.links.usable("n2")
    node.links.link("n3").distance.round_trip_s = 0.1
    coordinators = Coordinators.seen_by(node)
    assert coordinators.of(build(INCREMENT, key=key, delta=1)) == "n2"
    assert coordinators.travel_times_s()["n2"] == pytest.approx(0.3)


def test_a_malformed_request_has_no_coordinator():
    coordinators = Coordinators.seen_by(FakeCluster(3).nodes["n1"])
    for key in (None, 7, "text", b"", b"\0", b"\0\7a", b"\0\2a\5key", [], [[0, 1, 2]], [[1]], {}, {0: {0: 0}}):
        assert {coordinators.of([kind, 1, key]) for kind in COSTS} == {ANY_NODE}


@pytest.mark.parametrize(("copies", "near_s"), [(3, 0.003), (2, 0.9)])
def test_one_distant_node_adds_no_travel_time_to_quorums_that_can_do_without_it(copies, near_s):
    node = FakeCluster(3, copies=copies).nodes["n1"]
    node.links.link("n2").distance.round_trip_s = 0.001
    node.links.link("n3").distance.round_trip_s = 0.3
    expected = {"n1": near_s, "n2": near_s, "n3": 0.9, ANY_NODE: 0.9}
    assert Coordinators.seen_by(node).travel_times_s() == pytest.approx(expected)
