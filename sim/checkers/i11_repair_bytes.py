"""I11: repair costs bytes in proportion to the differences it repairs, and nothing at rest.

What: in each phase in which no process ends, repair sends at most ``BYTES_A_DIFFERENCE`` and a value for each
difference, ``BYTES_AN_EXCHANGE`` for each exchange, and ``FIXED_BYTES`` for walks. In the phase ``rest``, when nobody
asks anything and nothing is wrong, an exchange costs ``BYTES_AT_REST`` and no record crosses the network.

An entry that only one owner has forgotten is a difference too. It is never repaired, and costs one look per walk
interval.

A collection may be larger than any value. Where two owners differ in one, it goes there whole and comes back merged,
once for each two owners and for each difference found. Of a large one (``is_large``) that is so only between stale
copies that meet; others bring it together by its differences, which cost repair nothing.

Invariant kept by: ``repair.anti_entropy.core`` and its parts, ``repair.hints.replay``.

Why the figures: some 260 bytes a difference were measured for a walk down the trees, beside the
values; 79 bytes are sent for an exchange of equal copies.
"""

from collections.abc import Mapping
from math import comb
from typing import Any

from dynacache.versioning.collected import flat, is_collected
from dynacache.versioning.kernel import SIBLING_LIMIT
from dynacache.versioning.sketches import is_large

from ..recording.evidence import Evidence, Traffic, Violation
from ..recording.history import StoreCause
from .case import Case
from .exemptions import exempt

__all__ = [
    "BYTES_AN_EXCHANGE",
    "BYTES_AT_REST",
    "BYTES_A_DIFFERENCE",
    "BYTES_A_STALE_PARTITION",
    "FIXED_BYTES",
    "RECORD_MESSAGES",
    "check",
]

BYTES_A_DIFFERENCE = 600
"""Bytes of repair for one difference, values left out."""

BYTES_AN_EXCHANGE = 400
BYTES_AT_REST = 150

BYTES_A_STALE_PARTITION = 3 * 12
"""No marks say where a stale copy differs, so each of its partitions is asked for by number and root: to find, to make
sure, and after the repair (seed 1247)."""

FIXED_BYTES = 40_000
"""Bytes of repair in a phase without any difference: walks through copies that were never compared."""

RECORD_MESSAGES = frozenset({"WRITE", "READ", "RECORDS", "PULL"})
"""Messages that carry records or ask for them; none of them is sent at rest. (A late answer may be.)"""

_NEARLY_FULL_SHARE = 0.75
_SHORT_WALK_INTERVAL_S = 60.0

_WITHOUT_ENDS = frozenset({"drain", "settle", "rest", "read"})
"""Phases in which no process ends, and with it its account."""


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
    allowed += (BYTES_AT_REST if traffic.phase == "rest" else BYTES_AN_EXCHANGE) * exchanges
    has_ghosts = any(each.evicted or any(each.remembered.values()) for each in evidence.snapshots.values())
    if traffic.phase != "rest" or has_ghosts:
        allowed += FIXED_BYTES  # what was evicted or declined differs until it is settled, and is looked at until then
    allowed += _sent_whole_bytes(evidence, traffic, value_bytes) + _brought_bytes(evidence, traffic)
    allowed += BYTES_A_STALE_PARTITION * sum(about["partitions"] for _, about in _caught_up(evidence, traffic))
    if traffic.phase not in _WITHOUT_ENDS or traffic.repair_bytes <= allowed:
        return []
    events = [each for each in evidence.store_events if traffic.begin_s <= each.at_s <= traffic.end_s]
    reaped_bytes = BYTES_A_DIFFERENCE * sum(each.cause is StoreCause.REAP for each in events)
    if exempt("I11", "owners reap a tombstone at different moments", traffic.repair_bytes <= allowed + reaped_bytes):
        return []
    forgotten_bytes = BYTES_A_DIFFERENCE * traffic.forgotten
    if exempt("I11", "entries behind a watermark", traffic.repair_bytes <= allowed + forgotten_bytes):
        return []
    case = Case.of(evidence)
    lapsed = sum(case.is_under_lapsed_invalidation(key, dot) for key, dots in case.living.items() for dot in dots)
    is_explained = traffic.repair_bytes <= allowed + BYTES_A_DIFFERENCE * lapsed
    if exempt("I11", "an unacknowledged invalidation expired", is_explained):
        return []
    text = (
        f"repair took {traffic.repair_bytes} bytes in phase {traffic.phase} for {traffic.differences} differences, "
        f"at most {allowed} are allowed"
    )
    return [Violation("I11", None, text, ())]


def _sent_whole_bytes(evidence: Evidence, traffic: Traffic, value_bytes: int) -> int:
    """Return what collections may cost that are larger than a difference may cost anyway (seeds 704 and 1886): there
    and back between each two owners that may send them whole, the dearest first, as often as differences were found."""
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
    """Return what the large collections take that owners were brought in a phase who had nothing of them."""
    brought: dict[tuple[str, bytes], int] = {}
    for event in evidence.store_events:
        if event.before is not None or event.after is None or event.place or event.cause is not StoreCause.MERGE:
            continue
        if traffic.begin_s <= event.at_s <= traffic.end_s and is_large(event.after):
            brought[event.node_id, event.key] = len(flat(event.after))
    return sum(sorted(brought.values(), reverse=True)[: traffic.differences])


def _stale_copies(evidence: Evidence, traffic: Traffic) -> tuple[set[str], list[set[str]]]:
    """Return the nodes that have had stale copies, and each two of which one caught up with the other in a phase."""
    stale = {node_id for at_s, node_id, event, _ in evidence.notes if event == "copy.stale" and at_s <= traffic.end_s}
    return stale, [{node_id, about["peer"]} for node_id, about in _caught_up(evidence, traffic)]


def _caught_up(evidence: Evidence, traffic: Traffic) -> list[tuple[str, Mapping[str, Any]]]:
    """Return who had stale copies brought up to date in a phase, and what it noted of that."""
    return [
        (node_id, about)
        for at_s, node_id, event, about in evidence.notes
        if event == "copy.caught_up" and traffic.begin_s <= at_s <= traffic.end_s
    ]


def _rest(evidence: Evidence, traffic: Traffic) -> list[Violation]:
    if traffic.phase != "rest":
        return []
    judged = RECORD_MESSAGES - _offers_without_room(evidence)
    sent = {name: count for name, count in sorted(traffic.messages.items()) if name in judged and count}
    if exempt("I11", "values behind a watermark verified again", "READ" in sent and traffic.forgotten):
        del sent["READ"]
    return [Violation("I11", None, f"at rest the nodes sent {sent}", ())] if sent else []


def _has_some_room(evidence: Evidence) -> bool:
    """Return whether a nearly full store may have had room for a moment, when settled differences are looked at again:
    once in a walk interval, which here may be a few seconds."""
    options = evidence.options
    nearly_bytes = options.storage_limit_bytes * _NEARLY_FULL_SHARE
    nearly = any(each.used_bytes + each.promised_bytes > nearly_bytes for each in evidence.snapshots.values())
    return nearly and options.walk_interval_s < _SHORT_WALK_INTERVAL_S


def _offers_without_room(evidence: Evidence) -> set[str]:
    """Return the messages that offer again and again what a full store has no room for: hints, and what differs."""
    full = {node_id: snapshot.refused for node_id, snapshot in evidence.snapshots.items() if snapshot.refused}
    hinted = {(target, key) for snapshot in evidence.snapshots.values() for target, key, _ in snapshot.hints}
    offers = {"RECORDS"} if full or _has_some_room(evidence) else set()
    return offers | ({"WRITE"} if any(key in full.get(target, ()) for target, key in hinted) else set())
