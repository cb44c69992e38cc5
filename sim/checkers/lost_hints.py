"""Which versions were in hints whose loss a node logged.

A node logs ``hint.lost`` shortly after it removes a hint to offer it to the owners, and ``hints.left`` when it exits
with hints. Neither names a key, so the keys come from the changes of that node's hints at that time.

A hint's lifetime alone excuses nothing. A hint that ends with it has reached an owner, so a store must have lost the
key too. A hint that ends for its age must be as old as a stale replica.
"""

from collections.abc import Mapping

from dynacache.common.versioning.actors import Dot
from dynacache.core.repair.anti_entropy.sync_times import STALE_SHARE

from ..recording.evidence import Evidence
from ..recording.history import HINT, StoreCause, StoreEvent
from ..recording.ledger import dots_of
from ..scenario.node_config import config

_LATENESS_S = 1.0
_GAINS = frozenset({StoreCause.PUT, StoreCause.MERGE})
_STANDSTILLS = frozenset({"pause", "slow"})


def lost_hints(evidence: Evidence) -> Mapping[bytes, frozenset[Dot]]:
    """Return, by key, the dots of every hint whose loss was logged."""
    logged = [
        note for note in evidence.notes if note[2] == "hint.lost" or (note[2] == "hints.left" and note[3]["counted"])
    ]
    if not logged:
        return {}
    ended = _ended(evidence)
    found: dict[bytes, set[Dot]] = {}
    for at_s, node_id, name, fields in logged:
        events = ended.get(node_id, [])
        if name == "hint.lost":
            lost = _offered(events, at_s, HINT + fields["target"], _offer_s(evidence, node_id))
            lost = [event for event in lost if _is_excused(evidence, event, fields["reason"])]
        else:
            lost = _left(events, at_s)
        for event in lost:
            found.setdefault(event.key, set()).update(dots_of(event.before))
    return {key: frozenset(dots) for key, dots in found.items()}


def too_old_hints(evidence: Evidence) -> list[StoreEvent]:
    """Return the removals of the hints that were lost for their age. A disk can delay the log line a little."""
    logged = [note for note in evidence.notes if note[2] == "hint.lost" and note[3]["reason"] == "age"]
    ended = _ended(evidence) if logged else {}
    partitions = evidence.other_partitions | evidence.partitions
    return [
        event
        for at_s, node_id, _, fields in logged
        for event in _offered(ended.get(node_id, []), at_s, HINT + fields["target"], _LATENESS_S)
        if partitions.get(event.key) == fields["partition"] and _is_excused(evidence, event, "age")
    ]


def _ended(evidence: Evidence) -> dict[str, list[StoreEvent]]:
    """Return the ends of each node's hints."""
    ended: dict[str, list[StoreEvent]] = {}
    for event in evidence.store_events:
        if event.place and event.after is None:
            ended.setdefault(event.node_id, []).append(event)
    return ended


def _is_excused(evidence: Evidence, removal: StoreEvent, reason: str) -> bool:
    """Return whether the reason that a node gave for removing a hint allows the loss of its write."""
    events = (event for event in evidence.store_events if event.key == removal.key)
    if reason == "minority":
        return any(not event.place and event.cause not in _GAINS for event in events)
    if reason == "age":
        stale_s = STALE_SHARE * config(evidence.options).storage.gc_grace_max_ms / 1000
        return removal.at_s - next(events).at_s >= stale_s - _LATENESS_S or _has_clock_fault(evidence)
    return True


def _has_clock_fault(evidence: Evidence) -> bool:
    return any(fault.kind.startswith("clock") for fault in evidence.faults)


def _offered(events: list[StoreEvent], at_s: float, place: str, offer_s: float) -> list[StoreEvent]:
    """Return the hints that were removed within the time that an offer takes before the note."""
    return [
        event
        for event in events
        if event.cause is StoreCause.REMOVE and event.place == place and at_s - offer_s <= event.at_s <= at_s
    ]


def _left(events: list[StoreEvent], at_s: float) -> list[StoreEvent]:
    """Return the hints that ended with the process that said so."""
    lost = [event for event in events if event.cause is StoreCause.LOST and event.at_s >= at_s]
    return [event for event in lost if event.incarnation == lost[0].incarnation]


def _offer_s(evidence: Evidence, node_id: str) -> float:
    """Return how long a node may wait before it logs that an offer failed, including its pauses."""
    standstills = [
        float(fault.arguments["duration_s"])
        for fault in evidence.faults
        if fault.kind in _STANDSTILLS and fault.arguments["node"] == node_id
    ]
    return evidence.options.write_timeout_ms / 1000 + max(standstills, default=0.0) + _LATENESS_S
