from typing import Any

import attrs
import pytest

from dynacache.common.versioning.actors import ActorIssuer
from dynacache.common.versioning.kernel import SIBLING_LIMIT
from dynacache.core.versioning.collections.record import flat
from dynacache.core.versioning.collections.write import Edit
from sim.checkers.i11_repair_bytes import (
    BYTES_A_DIFFERENCE,
    BYTES_A_ROUND,
    BYTES_A_STALE_PARTITION,
    BYTES_AT_REST,
    FIXED_BYTES,
    check,
)
from sim.options import Options
from sim.recording.evidence import Evidence, NodeSnapshot, Traffic
from sim.recording.history import StoreCause, StoreEvent
from tests.core.versioning.builders import collect, put

OPTIONS = Options(value_bytes_maximum=10)
ALLOWED = FIXED_BYTES + 3 * (BYTES_A_DIFFERENCE + SIBLING_LIMIT * 10) + 2 * BYTES_A_ROUND


def evidence(*traffic: Traffic) -> Evidence:
    return Evidence(OPTIONS, traffic=traffic)


def test_repair_is_proportional_and_silent_when_idle() -> None:
    safety = Traffic("safety", 0.0, 9.0, {"WRITE": 90, "READ": 20}, {"peer": 90_000}, 10_000_000)
    repair = Traffic("drain", 9.0, 10.0, {"WRITE": 5, "RECORDS": 3}, {}, ALLOWED, 3, 2)
    rest = Traffic("rest", 10.0, 20.0, {"DATAGRAM": 40, "COMPARE": 2, "WRITE": 0}, {}, 2 * BYTES_AT_REST, 0, 2)
    assert check(evidence(safety, repair, rest)) == []


def test_a_phase_that_cost_too_much_is_found() -> None:
    costly = Traffic("drain", 9.0, 10.0, {}, {}, ALLOWED + 1, 3, 2)
    assert ["in phase drain" in violation.text for violation in check(evidence(costly))] == [True]
    restless = Traffic("rest", 9.0, 10.0, {}, {}, 2 * BYTES_AT_REST + 1, 0, 2)
    assert ["in phase rest" in violation.text for violation in check(evidence(restless))] == [True]


def test_each_node_that_completes_in_a_phase_has_a_first_comparison() -> None:
    notes = tuple(
        (at_s, name, "memory.complete", {"seconds": 1}) for at_s, name in ((8.0, "a"), (9.5, "b"), (9.5, "c"))
    )
    for excess_bytes in (0, 1):
        drain = Traffic("drain", 9.0, 10.0, {}, {}, ALLOWED + FIXED_BYTES + excess_bytes, 3, 2)
        assert len(check(attrs.evolve(evidence(drain), notes=notes))) == excess_bytes


def test_a_forgotten_entry_may_cost_one_difference() -> None:
    rest = Traffic("rest", 9.0, 10.0, {}, {}, 2 * BYTES_AT_REST + BYTES_A_DIFFERENCE, 0, 2, forgotten=1)
    assert check(evidence(rest)) == []
    assert len(check(evidence(attrs.evolve(rest, repair_bytes=rest.repair_bytes + 1)))) == 1


def test_records_sent_while_idle_are_found() -> None:
    for name in ("WRITE", "RECORDS", "PULL"):
        restless = Traffic("rest", 10.0, 20.0, {name: 1, "DATAGRAM": 9})
        assert ["at rest" in violation.text for violation in check(evidence(restless))] == [True]


def test_hints_for_a_store_without_room_are_offered_again_and_again() -> None:
    restless = evidence(Traffic("rest", 10.0, 20.0, {"WRITE": 5}))
    waiting = NodeSnapshot("a", 1, 0, {}, hints=(("b", b"key", b"record"),))
    for key, found in ((b"key", 0), (b"another", 1)):
        full = NodeSnapshot("b", 2, 0, {}, refused=frozenset({key}))
        assert len(check(attrs.evolve(restless, snapshots={"a": waiting, "b": full}))) == found


def test_what_a_full_store_refused_is_offered_by_every_exchange() -> None:
    restless = evidence(Traffic("rest", 10.0, 20.0, {"RECORDS": 5}))
    for refused, found in ((frozenset({b"key"}), 0), (frozenset[bytes](), 1)):
        snapshots = {"b": NodeSnapshot("b", 2, 0, {}, refused=refused)}
        assert len(check(attrs.evolve(restless, snapshots=snapshots))) == found


def test_an_exchange_under_way_when_the_phase_began_is_paid_in_it() -> None:
    quiet = Traffic("rest", 10.0, 20.0, repair_bytes=2 * BYTES_AT_REST, exchanges=1)
    assert len(check(evidence(quiet))) == 1
    assert check(attrs.evolve(evidence(quiet), snapshots={"a": NodeSnapshot("a", 1, 0, {})})) == []


@pytest.mark.parametrize(
    ("members", "stale", "met_at_s", "peer", "is_excused"),
    [
        (3_000, "ab", 9.5, "b", True),
        (3, "ab", 9.5, "b", False),  # a small one is a value like any other
        (3_000, "a", 9.5, "b", False),  # a complete owner brings what differs
        (3_000, "ab", 8.5, "b", False),  # in another phase
        (3_000, "abc", 9.5, "c", False),  # no owner of it
    ],
)
def test_stale_replicas_may_send_each_other_a_large_collection_whole(
    members: int, stale: str, met_at_s: float, peer: str, is_excused: bool
) -> None:
    record, _ = collect(None, ActorIssuer(1), 1, [Edit(b"%d" % number, b"", ()) for number in range(members)])
    snapshots = {name: NodeSnapshot(name, 1, 0, {b"set": record}) for name in "ab"}
    notes: list[tuple[float, str, str, dict[str, Any]]] = [
        (7.0, name, "copy.stale", {"partitions": 1}) for name in stale
    ]
    notes.append((met_at_s, "a", "copy.caught_up", {"peer": peer, "partitions": 1}))
    allowed = ALLOWED + 2 * BYTES_A_ROUND  # of two nodes that may have had one under way
    allowed += BYTES_A_STALE_PARTITION if met_at_s > 9.0 else 0
    for cost, found in ((allowed + 2 * len(record), not is_excused), (allowed + 2 * len(record) + 1, True)):
        seen = evidence(Traffic("drain", 9.0, 10.0, {}, {}, cost, 3, 2))
        seen = attrs.evolve(seen, notes=tuple(notes), snapshots=snapshots, owners={b"set": ("a", "b")})
        assert bool(check(seen)) == found


@pytest.mark.parametrize(
    ("members", "had", "at_s", "cause", "is_excused"),
    [
        (3_000, False, 9.5, StoreCause.MERGE, True),
        (3, False, 9.5, StoreCause.MERGE, False),  # a small one is a value like any other
        (3_000, True, 9.5, StoreCause.MERGE, False),  # who has some of it is told the difference
        (3_000, False, 8.5, StoreCause.MERGE, False),  # in another phase
        (3_000, False, 9.5, StoreCause.PUT, False),  # nobody brought it
    ],
)
def test_an_owner_without_a_large_collection_is_brought_all_of_it_once(
    members: int, had: bool, at_s: float, cause: StoreCause, is_excused: bool
) -> None:
    record, _ = collect(None, ActorIssuer(1), 1, [Edit(b"%d" % number, b"", ()) for number in range(members)])
    events = [StoreEvent(n, at_s, "a", 1, b"set", record if had else None, record, cause, 1) for n in (1, 2)]
    for cost, found in ((ALLOWED + len(flat(record)), not is_excused), (ALLOWED + len(flat(record)) + 1, True)):
        seen = evidence(Traffic("drain", 9.0, 10.0, {}, {}, cost, 3, 2))
        assert bool(check(attrs.evolve(seen, store_events=tuple(events)))) == found


@pytest.mark.parametrize(
    ("members", "differences", "journeys"),
    [
        (300, 3, 6),  # there and back between each two of three owners
        (300, 9, 6),  # the same one again and again is waste, however often it was found to differ
        (300, 1, 2),
        (300, 0, 0),  # what is sent though nothing differs
        (3_000, 3, 0),  # a large one is brought together by its differences
    ],
)
def test_a_collection_that_is_not_large_goes_whole_wherever_it_differs(
    members: int, differences: int, journeys: int
) -> None:
    record, _ = collect(None, ActorIssuer(1), 1, [Edit(b"%d" % number, b"", ()) for number in range(members)])
    snapshots = {name: NodeSnapshot(name, 1, 0, {b"set": record}) for name in "abc"}
    allowed = FIXED_BYTES + differences * (BYTES_A_DIFFERENCE + SIBLING_LIMIT * 10) + 3 * BYTES_A_ROUND
    for too_many_bytes in (0, 1):
        cost = allowed + journeys * len(record) + too_many_bytes
        seen = evidence(Traffic("drain", 9.0, 10.0, {}, {}, cost, differences))
        seen = attrs.evolve(seen, snapshots=snapshots, owners={b"set": ("a", "b", "c")})
        assert len(check(seen)) == too_many_bytes


def test_a_plain_value_is_never_larger_than_those_of_the_workload() -> None:
    record = put(None, ActorIssuer(1), payload=bytes(10_000))
    snapshots = {name: NodeSnapshot(name, 1, 0, {b"key": record}) for name in "ab"}
    seen = evidence(Traffic("drain", 9.0, 10.0, {}, {}, ALLOWED + 2 * BYTES_A_ROUND + 1, 3, 2))
    assert len(check(attrs.evolve(seen, snapshots=snapshots, owners={b"key": ("a", "b")}))) == 1
