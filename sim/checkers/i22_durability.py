"""I22: a node restarts with what its fsync policy promised.

Every record and hint that a restarted node holds, and every absence of one, was its state at some moment since its
promise. That is the last turn whose messages left under ``always``, two seconds before it under ``everysec``, and the
end of the process after a graceful stop. A process that never synced its disk is bound by its predecessor's promise.
"""

from collections.abc import Iterator, Sequence

from dynacache.core.versioning.records import packed
from dynacache.core.versioning.records.last_write_wins import keep_newest

from ..recording.evidence import Evidence, MachineEvent, Violation
from ..recording.history import StoreCause, StoreEvent
from .conditions import FSYNC_WINDOWS_S
from .exemptions import Exemption, exempt

_DROPPED_WHILE_LOADING = {
    StoreCause.EXPIRE: Exemption.EXPIRY,
    StoreCause.INVALIDATE: Exemption.INVALIDATION,
    StoreCause.EVICT: Exemption.EVICTION,
}


def check(evidence: Evidence) -> list[Violation]:
    """Return a violation for each key that a restart set back too far."""
    found: list[Violation] = []
    exits: dict[str, MachineEvent] = {}
    promisers: dict[str, MachineEvent] = {}
    for event in evidence.machines:
        if "promised" in event.detail:
            exits[event.node_id] = event
            if event.detail["promised"][0] or event.node_id not in promisers:
                promisers[event.node_id] = event
        elif event.kind == "restored" and event.node_id in exits:
            found += _restart(evidence, promisers[event.node_id], exits[event.node_id], event)
    return found


def _restart(
    evidence: Evidence, promiser: MachineEvent, ended: MachineEvent, restored: MachineEvent
) -> Iterator[Violation]:
    sequence, at_s = promiser.detail["promised"]
    has_synced = promiser.kind == "stopped" and promiser.detail["is_durable"]
    at_s -= 0.0 if has_synced else FSYNC_WINDOWS_S[evidence.options.fsync]
    starts = [each for each in evidence.machines if (each.node_id, each.kind) == (promiser.node_id, "started")]
    began = max((each.sequence for each in starts if each.sequence < promiser.sequence), default=0)
    events: dict[tuple[str, bytes], list[StoreEvent]] = {}
    for event in evidence.real_store_events:
        if event.node_id == ended.node_id and event.sequence < restored.sequence:
            events.setdefault((event.place, event.key), []).append(event)
    for (place, key), changes in events.items():
        last = changes[-1]
        if last.sequence < ended.sequence:
            continue
        earlier = [each for each in changes if each.sequence < ended.sequence]
        due = [
            each
            for each in earlier
            if each.sequence < promiser.sequence and (each.sequence < began or _is_due(each, sequence, at_s))
        ]
        allowed = [due[-1].after if due else None, *(each.after for each in earlier[len(due) :])]
        if evidence.options.last_write_wins:  # loading, like any write, may keep only the newest sibling
            allowed += [keep_newest(each)[0] for each in allowed if each and each[1] == packed.MANY]
        if _is_among(last.after, allowed, restored.detail["hybrid_ms"]):
            continue
        is_given_up = key in evidence.partitions and evidence.partitions[key] not in restored.detail["owned"]
        if not (
            exempt("I22", _DROPPED_WHILE_LOADING.get(last.cause))
            or exempt("I22", Exemption.DISK_DAMAGED, restored.detail["is_tampered"])
            or exempt("I22", Exemption.FORMER_OWNER, is_given_up and not place and last.after is None)
        ):
            text = f"{ended.node_id} restarted without a change that it had to keep under {evidence.options.fsync}"
            yield Violation("I22", key, text, (*(each.sequence for each in due[-1:]), ended.sequence, last.sequence))


def _is_due(event: StoreEvent, sequence: int, at_s: float) -> bool:
    return event.sequence <= sequence and event.at_s <= at_s


def _is_among(record: bytes | None, allowed: Sequence[bytes | None], now_ms: int) -> bool:
    return any(packed.same(record, form) for each in allowed for form in (each, each and packed.clean(each, now_ms)))
