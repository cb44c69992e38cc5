"""What one node knows about one key, for ``dynacache explain``.

That is its record or why there is none, the state of its partition, hints for it, and its last miss. Times are Unix
milliseconds, 0 if unknown. Values appear only as their length.
"""

from typing import Any

import attrs

from dynacache.common.datatypes.operations import TYPE_NAMES
from dynacache.common.placement.partitions import partition_of_key
from dynacache.common.versioning import kernel
from dynacache.common.versioning.actors import FLOOR, Actor, process_of
from dynacache.common.versioning.hybrid_clock import milliseconds
from dynacache.common.versioning.layout import decode
from dynacache.core.coordinator.read.reply import tombstone_reason
from dynacache.core.datatypes.reading import read
from dynacache.core.node.health.clock_watch import ClockWatch
from dynacache.core.node.peers.members import Members
from dynacache.core.observability.removals import Removals, describe_marker
from dynacache.core.repair.anti_entropy.core import AntiEntropy
from dynacache.core.repair.hints.store import Hint, HintStore
from dynacache.core.runtime.cluster_view import ClusterView
from dynacache.core.runtime.turn import Turn
from dynacache.core.storage.engine import Engine
from dynacache.core.storage.records import deleted_ms, is_tombstone
from dynacache.core.versioning.collections.record import member_count
from dynacache.core.versioning.records.horizons import is_horizon
from dynacache.types import MissReason, NodeId

_KINDS = {kernel.REGISTER: "value", kernel.TOMBSTONE: "tombstone", kernel.COUNTER: "counter"}


@attrs.define(eq=False)
class Explainer:
    """Describes keys without changing anything."""

    turn: Turn
    cluster: ClusterView
    members: Members
    engine: Engine
    hints: HintStore
    anti_entropy: AntiEntropy
    watch: ClockWatch
    removals: Removals

    def explain(self, key: bytes) -> dict[str, Any]:
        """Return what this node knows about a key."""
        placement = self.members.placement
        partition = partition_of_key(key, self.cluster.partition_shift)
        write_owners = placement.write_owners(partition)
        return {
            "node": self.cluster.node_id,
            "partition": partition,
            "at_ms": self.turn.now_ms,
            "role": self._role(partition),
            "owners": list(placement.owners(partition)),
            "write_owners": list(write_owners),
            "fallbacks": list(placement.preference(partition)[len(write_owners) :]),
            "copy": self._replica(partition, key),
            "invalidated_by": self._invalidated_by(partition, key),
            "warming": partition in self.engine.warming,
            "stale": partition in self.engine.stale,
            "repair_pending": partition in self.engine.dirty,
            "last_sync_ms": self.anti_entropy.last_sync_ms(partition),
            "clock": self.watch.trust.value,
            "hints": [self._describe_hint(target, hint) for target, hint in self.hints.of_key(key) if hint.record],
            "last_miss": self.turn.misses.last(key),
        }

    def _invalidated_by(self, partition: int, key: bytes) -> dict[str, Any] | None:
        """Describe the marker that has removed the key's value, or will as soon as that is read."""
        record = self.engine.peek(partition, key)
        markers = self.engine.invalidation.markers
        cause = None
        if record is None or is_tombstone(record):
            if self.engine.absence.why_gone(partition, key) == MissReason.INVALIDATED:
                cause = self.removals.cause_for(key)
        elif markers.is_dead(key, record):
            cause = markers.cause_of(key, record)
        return None if cause is None else describe_marker(cause)

    def _miss_reason(self, partition: int, key: bytes, record: bytes) -> dict[str, str]:
        """Return the reason that a read of this record would give, if it would miss."""
        view = read(record, self.turn.now_ms)
        if view.found:
            return {}
        reason = tombstone_reason(self.engine, partition, key, view) if view.tombstone else MissReason.EXPIRED
        return {"miss_reason": reason.name.lower()}

    def _describe_hint(self, target: NodeId, hint: Hint) -> dict[str, Any]:
        return {
            "target": target,
            "age_ms": max(0, self.turn.now_ms - hint.stored_ms),
            "counted": hint.counted,
            "record": self._describe(hint.record),
        }

    def _describe(self, record: bytes) -> dict[str, Any]:
        """Return a record's visible state, vector clock and versions."""
        now_ms = self.turn.now_ms
        running = {process_of(entry.generation): entry.generation for entry in self.members.table.entries.values()}
        state = decode(record)
        view = read(record, now_ms)
        newest_first = sorted(state.dots.items(), key=lambda item: item[1].time, reverse=True)
        return {
            "found": view.found,
            "updated_ms": milliseconds(view.time),
            "created_ms": view.created_ms,
            "expire_ms": view.expire_ms,
            "tombstone_age_ms": max(0, now_ms - deleted_ms(record)) if is_tombstone(record) else None,
            "bytes": len(record),
            "members": member_count(record),
            "context": {
                _actor_name(actor, running): counter
                for actor, counter in sorted(state.context.items())
                if actor != FLOOR and not is_horizon(actor, counter)
            },
            "pruned_before_ms": milliseconds(state.context.get(FLOOR, 0)),
            "versions": [
                {
                    "dot": f"{_actor_name(actor, running)}:{counter}",
                    "kind": _kind_name(version),
                    "time_ms": milliseconds(version.time),
                    "expire_ms": version.expire_ms,
                    "expired": 0 < version.expire_ms <= now_ms,
                    "payload_bytes": len(version.payload),
                }
                for (actor, counter), version in newest_first
            ],
        }

    def _role(self, partition: int) -> str:
        placement = self.members.placement
        if self.cluster.node_id in placement.owners(partition):
            return "owner"
        if self.cluster.node_id in placement.write_owners(partition):
            return "writes only"
        return "not an owner"

    def _replica(self, partition: int, key: bytes) -> dict[str, Any]:
        """Return what this node's store holds of the key, or why it holds nothing."""
        record = self.engine.peek(partition, key)
        if record is not None:
            return {"held": True, "record": self._describe(record) | self._miss_reason(partition, key, record)}
        evicted = self.engine.absence.missing(partition, key) or 0
        before = self.engine.absence.superseded_before(partition, key) or 0
        return {
            "held": False,
            "evicted": evicted > 0,
            "evicted_version_ms": milliseconds(evicted),
            "deleted_before_ms": 0 if evicted else milliseconds(before),
            "gone": self.engine.absence.why_gone(partition, key).name.lower(),
        }


def _kind_name(version: kernel.Version) -> str:
    if version.kind == kernel.COLLECTION:
        return TYPE_NAMES.get(version.payload[-1], "collection").replace("_", " ")
    return _KINDS.get(version.kind, str(version.kind))


def _actor_name(actor: Actor, running: dict[int, int]) -> str:
    """Name an actor as process.number; a running process is named by its incarnation."""
    number, writer = actor
    if number in running.values():  # under protocol version 1, an actor begins with the incarnation
        return f"{number:x}.{writer}"
    process = process_of(writer)
    return f"{running.get(process, process):x}.{number}"
