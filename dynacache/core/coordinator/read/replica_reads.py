"""The replica's side of a read: answers the ``READ`` batches of other coordinators.

A warming or stale replica answers with data that does not count toward a quorum, and never with "absent".
"""

from collections.abc import Callable, Sequence
from typing import Any

import attrs

from dynacache.common.placement.partitions import key_hash
from dynacache.common.wire.messages import ANSWERS_LIMIT_BYTES, READ_REPLY
from dynacache.common.wire.peers import (
    ASK_WITH_A_SKETCH,
    ONLY_THE_TIME,
    Read,
)
from dynacache.common.wire.rows import unpack
from dynacache.config.coordination import CoordinationConfig
from dynacache.core.coordinator.local.store import LocalStore
from dynacache.core.coordinator.local.watermarks import absence
from dynacache.core.coordinator.read.times import time_answer
from dynacache.core.events import ConnectionId, Message
from dynacache.core.metadata.catalogue import Catalogue
from dynacache.core.runtime.cluster_view import ClusterView
from dynacache.core.runtime.jobs import Job, Jobs, Pause
from dynacache.core.runtime.turn import Turn
from dynacache.core.versioning.records import packed
from dynacache.core.versioning.records.page_diff import answer, is_large, is_sketch


@attrs.define(eq=False)
class ReplicaReads:
    """Serves other coordinators."""

    turn: Turn
    cluster: ClusterView
    local: LocalStore
    settings: CoordinationConfig
    catalogue: Catalogue
    jobs: Jobs
    partition_of: Callable[[bytes], int]
    """Raises ``InvalidRequest`` for a partition that does not exist."""
    accepts_clock: Callable[[int], bool]
    """Merges a sender's clock, unless it is too far ahead."""
    before_reply: Callable[[ConnectionId], None]
    """Sends the acknowledgements that are being held for a connection."""

    def read(
        self, connection: ConnectionId, message: Message, has_large_records: bool = False, may_wait: bool = True
    ) -> None:
        """Answer a group of keys. The caller has checked the table digest, and says if their records are large."""
        turn = self.turn
        _, request_id, clock, _, _, payload = message[:6]
        self.accepts_clock(clock)
        if self.local.key_locks.is_active and may_wait and self._is_storing(payload):
            self.jobs.start(self._read_when_stored(connection, message, has_large_records))
            return
        answers: list[Any] = []
        if not turn.state.clock_safe:
            answers = [False] * (len(payload) >> 1)
            turn.effects.send(connection, (READ_REPLY, request_id, turn.clock.last, answers))
            return
        if not len(payload) & 1:
            turn.counters.replica_reads += len(payload) >> 1
            answer = self._answer
            answers = [answer(payload[index], payload[index + 1]) for index in range(0, len(payload), 2)]
            if self.local.key_locks.is_active:
                self._withhold(payload, answers)
            if len(answers) > 1:
                _keep_to_a_frame(answers)
        reply: Message = (READ_REPLY, request_id, turn.clock.last, answers)
        if self.catalogue.sequence:
            reply = (*reply, self.catalogue.sequence)
            if summary := self.catalogue.recent.summary_for(connection):
                reply = (*reply, summary)
        self.before_reply(connection)
        if has_large_records:  # a shared message is not copied into a frame
            turn.effects.shared.append(((connection,), reply))
        else:
            turn.effects.send(connection, reply)

    def _read_when_stored(self, connection: ConnectionId, message: Message, has_large_records: bool) -> Job[None]:
        """Wait until a large transaction on one of the keys is stored, for at most half of the read's timeout."""
        read = unpack(Read, message)
        until_s = self.turn.now_s + min(read.remaining_ms, self.settings.longest_timeout_ms) / 1000 / 2
        while self.turn.now_s < until_s and self._is_storing(read.payload):
            yield Pause()
        self.read(connection, message, has_large_records, may_wait=False)

    def _is_storing(self, payload: Sequence[Any]) -> bool:
        return any(type(key) is bytes and self.local.key_locks.blocks(key, is_read=True) for key in payload[::2])

    def _withhold(self, payload: list[Any], answers: list[Any]) -> None:
        """Answer "unknown" for the keys of a large transaction until all are readable, here and at the asking node."""
        key_locks = self.local.key_locks
        for position, key in enumerate(payload[::2]):
            if type(key) is bytes and key_locks.is_in_transit(key):
                answers[position] = False

    def _answer(self, key: Any, prefix: Any) -> Any:
        """Return the answer for one key. False means unknown, and True that the coordinator has the same version."""
        if type(key) is not bytes or not key:
            return False
        partition = key_hash(key) >> self.cluster.partition_shift if key[0] else self.partition_of(key)
        route = self.cluster.routes.table[partition] or self.cluster.routes.route(partition)
        if prefix is ONLY_THE_TIME:
            return time_answer(self.local.store, route, partition, key)
        if not route.is_owner:
            hinted = self.local.hints.find(key, self.turn.now_ms)
            if hinted is not None and packed.is_partial(hinted):
                return [packed.wire(hinted)]
            return False if hinted is None else packed.wire(hinted)
        record = self.local.store.get(partition, key, self.turn.now_ms, False)
        if not route.complete:
            return False if record is None else self.local.incomplete_answer(partition, record)
        if record is not None:
            if prefix is not None and packed.matches_prefix(record, prefix):
                return True
            if prefix is not None and is_large(record):
                return answer(record, prefix) if is_sketch(prefix) else ASK_WITH_A_SKETCH
            return packed.wire(record)
        return absence(self.local.store, partition, key)


def _keep_to_a_frame(answers: list[Any]) -> None:
    """Replace the answers that would overflow a frame by "unknown", so that the coordinator asks another replica."""
    left_bytes = ANSWERS_LIMIT_BYTES
    for position, item in enumerate(answers):
        if type(item) is bytes:
            size = len(item)
        elif type(item) is list:
            size = sum([len(part) for part in item if type(part) is bytes])
        else:
            continue
        if size > left_bytes:
            answers[position] = False
        else:
            left_bytes -= size
