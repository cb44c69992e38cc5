"""I11: repair costs bytes in proportion to the differences that it repairs, and sends no records at rest.

In each phase after the faults, repair may send a value and ``BYTES_A_DIFFERENCE`` for each difference,
``BYTES_A_ROUND`` for each anti-entropy round, and ``FIXED_BYTES`` for tree walks. Measured costs are about 260
bytes for a difference and 79 for a round between equal replicas.

A small collection that differs is sent whole, there and back. A large one is only sent whole between stale replicas,
or to an owner that has none of it.
"""

from collections.abc import Iterator, Mapping
from math import comb
from typing import Any

from dynacache.common.versioning.kernel import SIBLING_LIMIT
from dynacache.core.versioning.collections.record import flat, is_collected
from dynacache.core.versioning.records.page_diff import is_large

from ..recording.evidence import Evidence, Traffic, Violation
from ..recording.history import StoreCause
from .case import Case
from .exemptions import Exemption, exempt

BYTES_A_DIFFERENCE = 600
"""Bytes of repair for one difference, values left out."""

BYTES_A_ROUND = 400
BYTES_AT_REST = 150

BYTES_A_STALE_PARTITION = 3 * 12
"""A stale partition's root is compared three times: to find a difference, to confirm it, and after the repair."""

FIXED_BYTES = 40_000
"""Bytes of repair in a phase without any difference: walks through replicas that were never compared.

Each node whose state transfer ends in the phase has such replicas."""

RECORD_MESSAGES = frozenset({"WRITE", "READ", "RECORDS", "PULL"})
"""Messages that carry records or ask for them; none of them is sent at rest. (A late answer may be.)"""

_NEARLY_FULL_SHARE = 0.75
_SHORT_WALK_INTERVAL_S = 60.0

_AFTER_FAULTS = frozenset({"drain", "settle", "rest", "read"})


def check(evidence: Evidence) -> list[Violation]:
    """Return a violation for each phase that cost too much, and for traffic at rest."""
    return [
        violation
        for traffic in evidence.traffic
        for violation in (*_proportion(evidence, traffic), *_rest(evidence, traffic))
    ]


def _proportion(evidence: Evidence, traffic: Traffic) -> list[Violation]:
    value_bytes = SIBLING_LIMIT * evidence.options.value_bytes_maximum
    allowed = (BYTES_A_DIFFERENCE + value_bytes) * traffic.differences
    exchanges = traffic.exchanges + len(evidence.snapshots)  # each node may have had one under way when it began
    allowed += (BYTES_AT_REST if traffic.phase == "rest" else BYTES_A_ROUND) * exchanges
    allowed += _sent_whole_bytes(evidence, traffic, value_bytes) + _brought_bytes(evidence, traffic)
    allowed += FIXED_BYTES * max(1, len(_completed(evidence, traffic))) if traffic.phase != "rest" else 0
    if traffic.phase not in _AFTER_FAULTS or traffic.repair_bytes <= allowed:
        return []
    for reason, extra_bytes in _extras(evidence, traffic):
        allowed += extra_bytes
        if exempt("I11", reason, extra_bytes) and traffic.repair_bytes <= allowed:
            return []
    text = (
        f"repair took {traffic.repair_bytes} bytes in phase {traffic.phase} for {traffic.differences} differences, "
        f"at most {allowed} are allowed"
    )
    return [Violation("I11", None, text, ())]


def _completed(evidence: Evidence, traffic: Traffic) -> set[str]:
    """Return the nodes whose state transfer ended in a phase."""
    return {
        node_id
        for at_s, node_id, event, _ in evidence.notes
        if event == "memory.complete" and traffic.begin_s <= at_s <= traffic.end_s
    }


def _extras(evidence: Evidence, traffic: Traffic) -> Iterator[tuple[Exemption, int]]:
    """Yield the cost of looking at differences that repair does not count, because it cannot remove them."""
    stale = sum(about["partitions"] for _, about in _caught_up(evidence, traffic))
    peers = max(map(len, evidence.owners.values()), default=2) - 1  # it catches up with all of them at once
    yield Exemption.STALE_REPLICA, BYTES_A_STALE_PARTITION * stale * max(peers, 1)
    events = [each for each in evidence.store_events if traffic.begin_s <= each.at_s <= traffic.end_s]
    yield Exemption.TOMBSTONE_REMOVED, BYTES_A_DIFFERENCE * sum(each.cause is StoreCause.REAP for each in events)
    has_walked = traffic.phase == "rest" and any(each.forgotten for each in evidence.traffic if each.phase == "settle")
    yield Exemption.WATERMARK, BYTES_A_DIFFERENCE * traffic.forgotten + FIXED_BYTES * has_walked
    has_ghosts = any(each.evicted or any(each.remembered.values()) for each in evidence.snapshots.values())
    yield Exemption.FULL_STORE, FIXED_BYTES if has_ghosts and traffic.phase == "rest" else 0
    case = Case.of(evidence)
    lapsed = sum(case.is_under_lapsed_invalidation(key, dot) for key, dots in case.surviving.items() for dot in dots)
    yield Exemption.LONG_ABSENCE, BYTES_A_DIFFERENCE * lapsed


def _sent_whole_bytes(evidence: Evidence, traffic: Traffic, value_bytes: int) -> int:
    """Return the cost of sending collections whole between pairs of owners, for the largest that may have differed."""
    stale, have_met = _stale_copies(evidence, traffic)
    costs: list[int] = []
    for key, owners in evidence.owners.items():
        held = [snapshot.records.get(key, b"") for snapshot in evidence.snapshots.values()]
        largest = max(held, key=len, default=b"")
        cost = 2 * len(largest)
        if cost <= BYTES_A_DIFFERENCE + value_bytes or not is_collected(largest):
            continue
        among = set(owners)
        if is_large(largest):
            among &= stale
            if not any(pair <= among for pair in have_met):
                continue
        costs += [cost] * comb(len(among), 2)
    return sum(sorted(costs, reverse=True)[: traffic.differences])


def _brought_bytes(evidence: Evidence, traffic: Traffic) -> int:
    """Return the size of the large collections that were sent in a phase to owners that had none of them."""
    brought: dict[tuple[str, bytes], int] = {}
    for event in evidence.store_events:
        if event.before is not None or event.after is None or event.place or event.cause is not StoreCause.MERGE:
            continue
        if traffic.begin_s <= event.at_s <= traffic.end_s and is_large(event.after):
            brought[event.node_id, event.key] = len(flat(event.after))
    return sum(sorted(brought.values(), reverse=True)[: traffic.differences])


def _stale_copies(evidence: Evidence, traffic: Traffic) -> tuple[set[str], list[set[str]]]:
    """Return the nodes that have had stale replicas, and the pairs that caught up with each other in a phase."""
    stale = {node_id for at_s, node_id, event, _ in evidence.notes if event == "copy.stale" and at_s <= traffic.end_s}
    return stale, [{node_id, about["peer"]} for node_id, about in _caught_up(evidence, traffic)]


def _caught_up(evidence: Evidence, traffic: Traffic) -> list[tuple[str, Mapping[str, Any]]]:
    """Return the nodes whose stale replicas caught up in a phase, with the fields that they logged."""
    return [
        (node_id, about)
        for at_s, node_id, event, about in evidence.notes
        if event == "copy.caught_up" and traffic.begin_s <= at_s <= traffic.end_s
    ]


def _rest(evidence: Evidence, traffic: Traffic) -> list[Violation]:
    if traffic.phase != "rest":
        return []
    sent = {
        name: count
        for name, count in sorted(traffic.messages.items())
        if name in RECORD_MESSAGES
        and count
        and not exempt("I11", Exemption.FULL_STORE, name in _offers_without_room(evidence))
        and not exempt("I11", Exemption.WATERMARK, name == "READ" and traffic.forgotten)
    }
    return [Violation("I11", None, f"at rest the nodes sent {sent}", ())] if sent else []


def _has_some_room(evidence: Evidence) -> bool:
    """Return whether a nearly full store may have retried its settled differences, as it does once per walk."""
    options = evidence.options
    nearly_bytes = options.storage_limit_bytes * _NEARLY_FULL_SHARE
    nearly = any(each.used_bytes + each.promised_bytes > nearly_bytes for each in evidence.snapshots.values())
    return nearly and options.walk_interval_s < _SHORT_WALK_INTERVAL_S


def _offers_without_room(evidence: Evidence) -> set[str]:
    """Return the messages that offer again and again what a full store has no room for: hints, and what differs.

    A READ checks a hint before each offer.
    """
    full = {node_id: snapshot.refused for node_id, snapshot in evidence.snapshots.items() if snapshot.refused}
    hinted = {(target, key) for snapshot in evidence.snapshots.values() for target, key, _ in snapshot.hints}
    offers = {"RECORDS"} if full or _has_some_room(evidence) else set()
    return offers | ({"READ", "WRITE"} if any(key in full.get(target, ()) for target, key in hinted) else set())
