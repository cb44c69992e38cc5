"""One write on its way to the replicas: a record, or the records of an atomic batch.

A `Write` counts acknowledgements towards its sloppy quorum, by the rule in ``quorum.py``. Its caller reports the
outcome at each node with ``acknowledge``, ``refuse`` or ``abandon_reply``. It then calls ``conclude``, which answers
the client as soon as the result is certain.

Read ``group.py`` next, which sends the messages, and ``missed.py``, which begins hinted handoff for the owners that a
write has not reached.
"""

from collections.abc import Callable
from typing import Final

import attrs

from dynacache.common.wire.peers import BELOW_WATERMARK, TAKEN_UNCOUNTED, TAKEN_UNSYNCED
from dynacache.common.wire.requests import RESULT_AT, RID_AT
from dynacache.core.coordinator.write.quorum import Quorum, Requirements
from dynacache.core.events import ConnectionId, Message
from dynacache.core.runtime.turn import Turn
from dynacache.errors import (
    DiskFailed,
    DynacacheError,
    OutOfMemory,
    ReplicasFull,
    TimedOut,
    Unconfirmed,
    error_from_code,
)
from dynacache.types import NodeId

Answer = tuple[ConnectionId, Message]
"""A client's connection, and the reply that it gets if the write succeeds."""

UNCOUNTED: Final = {
    TAKEN_UNCOUNTED: "its replica is stale",
    BELOW_WATERMARK: "it may have evicted a newer version",
    DiskFailed.code: "it cannot write to its disk",
}
"""The codes of an acknowledgement that does not count, although a hint would not help."""

_RESTARTED: Final = -1
"""The ``Write.covered`` of a restarted write. Every owner counts as covered, because the successor stores any hints."""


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
    """How many nodes may still reply."""
    first_record: bytes
    """The record of the first attempt, if the write was repeated to supersede a conflict."""
    refusals: tuple[tuple[NodeId, int], ...]
    """The code of each replica whose reply did not count."""
    retries: tuple[NodeId, ...]
    """The nodes that it was sent to later: fallback nodes, and owners that needed a whole collection."""
    transaction: object
    """The transaction whose additions the replicas check. It holds whole records, so it is dropped with the answer."""
    operation_id: bytes | None
    """The id of a delete that may be its client's second attempt (``rival_deletes``)."""
    opponents: tuple[NodeId, ...]
    """The owners that hold the tombstone of a rival delete."""
    repeat: "Callable[[Write], None] | None"
    """Supersedes a reported conflict. It waits for the level, because the first owner may ask for the request."""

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
        self.transaction = None
        self.operation_id = None
        self.opponents = ()
        self.repeat = None

    def records(self) -> list[tuple[bytes, bytes]]:
        """Return the payload as (key, record) pairs."""
        return list(zip(self.payload[::2], self.payload[1::2], strict=True))

    def acknowledge(self, owner: NodeId) -> None:
        """Count the acknowledgement of an owner, or of a fallback node that replaces this owner."""
        self.covered |= self.quorum.bits[owner]
        self.outstanding -= 1

    def refuse(self, node_id: NodeId, code: int) -> None:
        """Record a node's final reply, which does not count towards the quorum."""
        self.refusals += ((node_id, code),)
        self.outstanding -= 1

    def abandon_reply(self) -> None:
        """Stop expecting the reply of a node whose connection was lost."""
        self.outstanding -= 1

    def note_unsynced(self, node_id: NodeId) -> None:
        """Record that a node has the write in memory. It will reply again when its disk has synced."""
        self.refusals += ((node_id, TAKEN_UNSYNCED),)

    def expect_fallback(self, node_id: NodeId) -> None:
        """Expect one more reply, from a fallback node."""
        self.retries += (node_id,)
        self.outstanding += 1

    def expect_own_disk(self) -> None:
        """Take back the coordinator's own acknowledgement of a new write, and expect it like any other reply."""
        self.covered = 0
        self.outstanding += 1

    def mark_restarted(self) -> None:
        """Record that a successor has taken over, because the owners have changed."""
        self.covered = _RESTARTED

    @property
    def is_restarted(self) -> bool:
        """Whether a successor under the new owners has taken over."""
        return self.covered == _RESTARTED

    def conclude(self, turn: Turn) -> None:
        """Answer the client if the level is reached, or can no longer be."""
        if self.answer is None:
            return
        for bits, count in self.requirements:
            if (self.covered & bits).bit_count() < count:
                if not self.outstanding:
                    self.fail(turn)
                return
        if repeat := self.repeat:
            self.repeat = None
            repeat(self)
            self.conclude(turn)
            return
        connection, reply = self.answer
        self.answer = self.transaction = None
        if self.opponents and self._is_outvoted():
            reply = (*reply[:RESULT_AT], False, *reply[RESULT_AT + 1 :])
        turn.effects.send(connection, reply)

    def _is_outvoted(self) -> bool:
        """Return whether a rival delete may have reached a majority of the owners first."""
        votes = self.covered
        for node_id in self.opponents:
            votes &= ~self.quorum.bits.get(node_id, 0)
        return any(2 * (votes & bits).bit_count() <= bits.bit_count() for bits, _ in self.quorum.requirements)

    def fail(self, turn: Turn) -> None:
        """Report an unknown outcome, if the client still waits."""
        if self.answer is None:
            return
        connection, reply = self.answer
        self.answer = self.transaction = None
        error = self._error()
        if isinstance(error, TimedOut):
            turn.counters.timeouts += 1
        turn.fail(connection, reply[RID_AT], error)

    def await_all(self) -> None:
        """Wait for every reachable owner, for as long as none is slow, lost or refusing."""
        bits = self._reachable_bits()
        if not (self.refusals or self._has_replaced_owner()):
            self.requirements = ((bits, bits.bit_count()), *self.quorum.requirements)

    @property
    def is_on_all_reachable(self) -> bool:
        """Whether every owner that it was sent to has acknowledged it."""
        return not (self._reachable_bits() & ~self.covered or self._has_replaced_owner())

    def _reachable_bits(self) -> int:
        return sum(self.quorum.bits[node_id] for node_id in self.quorum.others)

    def _has_replaced_owner(self) -> bool:
        """Return whether it has needed more fallback nodes than it began with."""
        fallbacks = [node_id for node_id in self.retries if node_id not in self.quorum.bits]
        return len(fallbacks) > len(self.quorum.route.fallbacks)

    def stop_awaiting(self, node_id: NodeId) -> bool:
        """Go on without ``node_id`` if it is awaited in particular, as a first owner is. Return whether it was."""
        if self.requirements is self.quorum.requirements:
            return False
        awaited_bits, _ = self.requirements[0]
        bit = self.quorum.bits.get(node_id, 0)
        if not awaited_bits & bit:
            return False
        self.requirements = self.quorum.awaiting(awaited_bits & self.quorum.awaited_bits & ~bit)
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
            write.acknowledge(write.quorum.route.self_stands_for)
        else:
            write.refuse(self.turn.node_id, DiskFailed.code)
        write.conclude(self.turn)


def _reason(code: int) -> str:
    return UNCOUNTED.get(code) or type(error_from_code(code, "")).__name__
