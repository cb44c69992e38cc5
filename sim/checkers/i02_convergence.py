"""I2: after the faults end, the cluster comes to rest and all owners of a key hold the same versions.

``sim.world.rest`` defines rest: no transfer, hint or ring change is left, and the Merkle trees agree. The snapshots are
taken before the final reads, so read repair does not help. Eviction excuses the owner that evicted the key, and the
others only if the evicted version is newer than theirs.
"""

from dynacache.common.versioning.hybrid_clock import without_counter
from dynacache.core.storage.records import is_tombstone
from dynacache.core.versioning.records import packed

from ..recording.evidence import Evidence, NodeSnapshot, Violation
from ..recording.history import StoreCause, StoreEvent
from ..recording.ledger import dots_of
from . import i02_lag, i02_settings
from .case import Case
from .exemptions import Exemption, exempt


def check(evidence: Evidence) -> list[Violation]:
    """Return a violation for each key whose owners differ, and one if the hints did not drain."""
    if evidence.stopped_early:
        return []
    case = Case.of(evidence)
    found = []
    if not evidence.converged:
        found.append(Violation("I2", None, f"the cluster did not come to rest: {evidence.unfinished}"))
    evicted, reaped = _gone(evidence, StoreCause.EVICT), _gone(evidence, StoreCause.REAP)
    for key, owners in sorted(evidence.owners.items()):
        held = {
            each: _held(evidence.snapshots[each], key, case.end_ms) for each in owners if each in evidence.snapshots
        }
        if len({_prefix(record) for record in held.values()}) < 2:
            continue
        ghosts = {node_id: evicted[node_id, key] for node_id in held if (node_id, key) in evicted}
        is_deleted = all(record is None or is_tombstone(record) for record in held.values())
        compared = {
            node_id: _prefix(record)
            for node_id, record in held.items()
            if not exempt("I2", Exemption.EVICTION, node_id in ghosts or _took_over(case, node_id, key, held))
            and not exempt("I2", Exemption.FULL_STORE, key in evidence.snapshots[node_id].refused)
            and not exempt("I2", Exemption.WATERMARK, _below_watermark(case, node_id, key, held))
            and not exempt("I2", Exemption.LONG_ABSENCE, _invalidated(case, node_id, key, held))
            and not exempt(
                "I2", Exemption.TOMBSTONE_REMOVED, is_deleted and _has_reaped(case, node_id, key, held, reaped)
            )
        }
        is_hidden = max(ghosts.values(), default=0) > _newest(held)
        if len(set(compared.values())) > 1 and not exempt("I2", Exemption.EVICTION, is_hidden):
            shown = ", ".join(
                f"{node_id} {prefix.hex() if prefix else 'nothing'}" for node_id, prefix in compared.items()
            )
            found.append(Violation("I2", key, f"the owners hold different versions: {shown}"))
    return [*found, *i02_lag.check(case), *i02_settings.check(evidence)]


def _gone(evidence: Evidence, cause: StoreCause) -> dict[tuple[str, bytes], int]:
    """Return, by node and key, the timestamp of a record whose last change in a running process had this cause."""
    until = evidence.snapshots_sequence
    last = {
        (event.node_id, event.key): event
        for event in evidence.store_events
        if not event.place and (until is None or event.sequence <= until)
    }
    return {
        (node_id, key): packed.time_of(event.before)
        for (node_id, key), event in last.items()
        if event.cause is cause
        and event.before is not None
        and node_id in evidence.snapshots
        and evidence.snapshots[node_id].incarnation == event.incarnation
    }


def _newest(held: dict[str, bytes | None]) -> int:
    return max((packed.time_of(record) for record in held.values() if record is not None), default=0)


def _has_reaped(
    case: Case, node_id: str, key: bytes, held: dict[str, bytes | None], reaped: dict[tuple[str, bytes], int]
) -> bool:
    """Return whether an owner has reaped a tombstone, or started empty after another had reaped the one left."""
    if (node_id, key) in reaped:
        return True
    process = node_id, case.evidence.snapshots[node_id].incarnation
    lifetime = [each for each in case.evidence.machines if (each.node_id, each.incarnation) == process]
    if held[node_id] is not None or not lifetime:
        return False
    events = [each for each in case.events_of(key) if not each.place]
    if any(each.detail.get("from_disk") for each in lifetime):
        causes = [each.cause for each in events if each.node_id == node_id]
        if causes[-1:] == [StoreCause.REAP]:  # its previous process did
            return True
        if not _has_lost_it(events, node_id, _newest(held)) and not _was_warming(case, node_id, lifetime[0].at_s):
            return False
    sources = {owner for owner in held if reaped.get((owner, key)) == _newest(held)}
    reaps = (each for each in events if each.cause is StoreCause.REAP and each.node_id in sources)
    return any(each.sequence < lifetime[0].sequence for each in reaps)


def _has_lost_it(events: list[StoreEvent], node_id: str, time: int) -> bool:
    """Return whether a node's disk lacked the record of this time after a restart."""
    losses = (each.before for each in events if each.node_id == node_id and each.cause is StoreCause.LOST)
    return any(record is not None and packed.time_of(record) == time for record in losses)


def _was_warming(case: Case, node_id: str, since_s: float) -> bool:
    """Return whether a node has needed a state transfer, as it does for a new partition or after damage."""
    notes = case.evidence.notes
    return any((node, name) == (node_id, "memory.warming") and at_s >= since_s for at_s, node, name, _ in notes)


def _took_over(case: Case, node_id: str, key: bytes, held: dict[str, bytes | None]) -> bool:
    """Return whether an owner received another's ghost of what the rest hold. Anti-entropy reports whole ms."""
    newest, remembered = _newest(held), case.evidence.snapshots[node_id].remembered.get(key, 0)
    if held[node_id] is not None or not remembered or (remembered < newest and remembered != without_counter(newest)):
        return False
    evictions = (each for each in case.events_of(key) if each.cause is StoreCause.EVICT and not each.place)
    times = {packed.time_of(each.before) for each in evictions if each.before is not None}
    if newest in times:
        times.add(without_counter(newest))
    return remembered in times or remembered in case.evidence.witnessed.get(key, ())


def _invalidated(case: Case, node_id: str, key: bytes, held: dict[str, bytes | None]) -> bool:
    """Return whether an owner dropped what the others hold, for an invalidation that expired before it reached them."""
    events = [each for each in case.events_of(key) if each.node_id == node_id and not each.place]
    dots = {dot for record in held.values() if record is not None for dot in dots_of(record)}
    return (
        held[node_id] is None
        and any(each.cause is StoreCause.INVALIDATE for each in events)
        and all(case.is_under_lapsed_invalidation(key, dot) for dot in dots)
    )


def _below_watermark(case: Case, node_id: str, key: bytes, held: dict[str, bytes | None]) -> bool:
    """Return whether an owner lacks only records that it may have evicted. Anti-entropy compares whole ms."""
    watermark = case.evidence.snapshots[node_id].watermarks.get(case.evidence.partitions.get(key, -1), 0)
    return held[node_id] is None and without_counter(_newest(held)) <= watermark


def _held(snapshot: NodeSnapshot, key: bytes, now_ms: int) -> bytes | None:
    record = snapshot.records.get(key)
    return None if record is None else packed.clean(packed.strip_local(record), now_ms)


def _prefix(record: bytes | None) -> bytes | None:
    return None if record is None else packed.version_prefix(record)
