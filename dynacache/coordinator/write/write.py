"""One write on its way to the replicas: a record, or the records of an atomic batch."""

from typing import Final

import attrs

from dynacache.coordinator.write.quorum import Quorum, Requirements
from dynacache.errors import (
    DiskFailed,
    DynacacheError,
    OutOfMemory,
    ReplicasFull,
    TimedOut,
    Unconfirmed,
    error_from_code,
)
from dynacache.events import ConnectionId, Message
from dynacache.runtime.turn import Turn
from dynacache.types import NodeId
from dynacache.wire.peers import BELOW_WATERMARK, TAKEN_UNCOUNTED, TAKEN_UNSYNCED
from dynacache.wire.requests import RID_AT

Answer = tuple[ConnectionId, Message]
"""A client's connection, and the reply that it gets if the write succeeds."""

UNCOUNTED: Final = {
    TAKEN_UNCOUNTED: "its replica is stale",
    BELOW_WATERMARK: "it may have evicted a newer version",
    DiskFailed.code: "it cannot write to its disk",
}
"""The codes of an acknowledgement that does not count, although a hint would not help."""


@attrs.define(eq=False, init=False)
class Write:
    """Counts acknowledgements, and answers once: at the quorum, when all replicas have replied, or at the deadline."""

    quorum: Quorum
    partition: int
    payload: list[bytes]
    """Key, record, key, record, ..."""
    answer: Answer | None
    """What to send when the level is reached; None once the client needs nothing more from this write."""
    requirements: Requirements
    covered: int
    """The bits of the owners that have acknowledged, or for which a fallback node has."""
    outstanding: int
    """How many nodes may still reply. It is not kept up to date after the client's answer."""
    first_record: bytes
    """The record of the first attempt, if the write was repeated to supersede a conflict."""
    refusals: tuple[tuple[NodeId, int], ...]
    """The code of each replica whose reply did not count."""
    retries: tuple[NodeId, ...]
    """The nodes that it was sent to later: fallback nodes, and owners that needed a whole collection."""

    def __init__(self, quorum: Quorum, partition: int, payload: list[bytes], answer: Answer) -> None:
        self.quorum = quorum
        self.partition = partition
        self.payload = payload
        self.answer = answer
        self.requirements = quorum.requirements
        self.covered = quorum.own_bit
        self.outstanding = len(quorum.others)
        self.first_record = b""
        self.refusals = ()
        self.retries = ()

    def records(self) -> list[tuple[bytes, bytes]]:
        """Return the payload as (key, record) pairs."""
        return list(zip(self.payload[::2], self.payload[1::2], strict=True))

    def conclude(self, turn: Turn) -> None:
        """Answer the client if the level is reached, or can no longer be."""
        if self.answer is None:
            return
        for bits, count in self.requirements:
            if (self.covered & bits).bit_count() < count:
                if not self.outstanding:
                    self.fail(turn)
                return
        connection, reply = self.answer
        self.answer = None
        turn.effects.send(connection, reply)

    def fail(self, turn: Turn) -> None:
        """Report an unknown outcome, if the client still waits."""
        if self.answer is None:
            return
        connection, reply = self.answer
        self.answer = None
        error = self._error()
        if isinstance(error, TimedOut):
            turn.counters.timeouts += 1
        turn.fail(connection, reply[RID_AT], error)

    def stop_awaiting(self, node_id: NodeId) -> bool:
        """Accept a quorum without ``node_id`` if it is the awaited first owner. Return whether it was."""
        if self.requirements is self.quorum.requirements or node_id != self.quorum.route.first:
            return False
        self.requirements = self.quorum.requirements
        return True

    def _error(self) -> DynacacheError:
        required = max(count for _, count in self.quorum.requirements)
        counts = f"{self.covered.bit_count()} of {required} replicas"
        codes = {node: code for node, code in self.refusals if code != TAKEN_UNSYNCED}
        if self.outstanding or not codes:
            return TimedOut(f"write timed out: {counts} answered")
        reasons = [f"{node}: {_reason(code)}" for node, code in sorted(codes.items())]
        text = f"{counts} stored the write, which is not rolled back; not counted: {', '.join(reasons)}"
        if OutOfMemory.code in codes.values():
            return ReplicasFull(f"out of memory: {text}")
        return Unconfirmed(text)


@attrs.define(eq=False)
class UnsyncedWrite:
    """The coordinator's own acknowledgement of a write, which waits for a slow disk (``runtime.sync_waiters``)."""

    turn: Turn
    write: Write

    def is_awaited(self) -> bool:
        """Return whether the client is still waiting."""
        return self.write.answer is not None

    def settle(self, *, is_synced: bool) -> None:
        """Count the coordinator's replica, or record its refusal."""
        write = self.write
        if is_synced:
            write.covered |= write.quorum.own_bit
        else:
            write.refusals += ((self.turn.node_id, DiskFailed.code),)
        write.outstanding -= 1
        write.conclude(self.turn)


def _reason(code: int) -> str:
    return UNCOUNTED.get(code) or type(error_from_code(code, "")).__name__
