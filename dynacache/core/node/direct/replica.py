"""The replica's side of the direct write: stores other coordinators' records, votes, and answers small reads.

``writes`` decides whether the node may serve a message between turns, and merges its clock.
"""

from itertools import chain
from typing import Any, Final

from dynacache.common.wire.messages import READ, WRITE
from dynacache.common.wire.peer_shapes import has_shape
from dynacache.common.wire.peers import Write
from dynacache.common.wire.positions import READ_PAYLOAD_AT
from dynacache.common.wire.rows import position
from dynacache.core.coordinator.dispatch.fast_path import SMALL_RECORD_BYTES
from dynacache.core.coordinator.read.replica_reads import ReplicaReads
from dynacache.core.coordinator.write.replica import Replica
from dynacache.core.events import ConnectionId
from dynacache.core.node.catalogue.record_filter import RecordFilter
from dynacache.core.node.direct.flights import plain_acknowledgement
from dynacache.core.node.direct.relayed_requests import ANSWERS_LIMIT_COUNT
from dynacache.core.runtime.ports import HintPort
from dynacache.errors import DynacacheError
from dynacache.types import NodeId

_WRITE_LENGTH: Final = position(Write, "must_win") + 1
_DELAYED_LENGTH: Final = position(Write, "delay_ms") + 1
_PROPOSALS_LENGTH: Final = position(Write, "proposals") + 1


class DirectReplica:
    """Serves the ``WRITE`` and ``READ`` messages of one node's peers."""

    def __init__(self, replica: Replica, replica_reads: ReplicaReads, record_filter: RecordFilter) -> None:
        self._replica = replica
        self._replica_reads = replica_reads
        self._record_filter = record_filter
        self._turn = replica.turn
        self._clock = replica.turn.clock
        self._counters = replica.turn.counters
        self._local = replica.local
        self._hints = replica.local.hints
        self._partition_of = replica.checked_partition
        self.renew()

    def renew(self) -> None:
        """Read again what a turn may have changed."""
        self._shift = self._replica.cluster.partition_shift
        self._merge = self._local.store.overwrites.merge
        self._is_filtering = bool(self._record_filter.sync.log.watermarks)

    def trusts(self, peer: NodeId) -> bool:
        """Return whether a peer's records need no filter."""
        return not (self._is_filtering and self._record_filter.applies_to(peer))

    def take(self, connection: ConnectionId, message: Any) -> bool:
        """Serve a message that `is_for_replica` and return True, or do nothing."""
        if message[0] == READ:
            return self._take_read(connection, message)
        if len(message) == _WRITE_LENGTH:
            return self._take_write(connection, message)
        self._replica.write(connection, message)
        return True

    def _take_write(self, connection: ConnectionId, message: Any) -> bool:
        _, request_id, _, _, _, _, payload, _, _ = message
        if self._hints.total_bytes and _has_hint(self._hints, payload):
            return False
        if self._local.proposed and _has_key(self._local.proposed, payload):
            return False
        self._counters.replica_writes += len(payload) >> 1
        left = self._merge(payload, self._shift, self._partition_of, self._turn.now_ms)
        first = next(left, None)
        if first is None:
            acknowledgement = plain_acknowledgement(request_id, self._clock.last)
            self._turn.effects.sends.setdefault(connection, []).append(acknowledgement)
        else:
            self._replica.finish_write(connection, message, chain([first], left))
        return True

    def _take_read(self, connection: ConnectionId, message: Any) -> bool:
        """Answer it if the reply is too small to need pacing."""
        if self._hints.total_bytes or not self._are_small(message[READ_PAYLOAD_AT][::2]):
            return False
        self._replica_reads.read(connection, message)
        return True

    def _are_small(self, keys: list[Any]) -> bool:
        """Return whether some unchecked keys are valid, and none has a large record here."""
        for key in keys:
            if type(key) is not bytes or not key:
                return False
            try:
                record = self._local.store.peek(self._partition_of(key), key)
            except DynacacheError:
                return False
            if record is not None and len(record) > SMALL_RECORD_BYTES:
                return False
        return True


def is_for_replica(message: Any) -> bool:
    """Return whether an unchecked message is a short ``READ``, or a ``WRITE`` of independent records for an owner."""
    if message[0] == READ:
        return has_shape(message) and len(message[READ_PAYLOAD_AT]) <= 2 * ANSWERS_LIMIT_COUNT
    if message[0] != WRITE:
        return False
    return _is_plain_write(message) if len(message) == _WRITE_LENGTH else _is_proposed_or_delayed(message)


def _is_plain_write(message: Any) -> bool:
    _, request_id, clock, digest, remaining_ms, hint_for, payload, is_batch, _ = message
    has_numbers = type(request_id) is type(clock) is type(digest) is type(remaining_ms) is int
    if not has_numbers or type(payload) is not list:
        return False
    return hint_for is None and is_batch is False and not len(payload) & 1


def _is_proposed_or_delayed(message: Any) -> bool:
    if len(message) not in (_PROPOSALS_LENGTH, _DELAYED_LENGTH) or not has_shape(message):
        return False
    _, _, _, _, _, hint_for, _, is_batch, _, confirmed_at, *_ = message
    return hint_for is None and not (is_batch or confirmed_at)


def _has_hint(hints: HintPort, payload: list[Any]) -> bool:
    """Return whether a key of an unchecked ``WRITE`` has a hint, into which a turn must merge its record."""
    return any(type(key) is bytes and hints.has(key) for key in payload[::2])


def _has_key(keys: dict[bytes, Any], payload: list[Any]) -> bool:
    return any(type(key) is bytes and key in keys for key in payload[::2])
