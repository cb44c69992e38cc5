"""Settles a ballot to which one owner has objected while another is silent.

The proposal cannot simply lose and run again, because the silent owner may have stored it. So the *same* proposal is
put to the objector again, if the objection does not concern it. The coordinator reads the keys in dispute, which also
repairs the objector. It appeals if it then holds nothing that the proposal had to see (``Candidate.revised_bases``).

Otherwise the coordinator has missed a write. Only the silent owner can then tell whether the proposal has left nothing.
"""

from collections.abc import Callable, Sequence
from typing import Final, Protocol

import attrs

from dynacache.core.coordinator.read.flags import FLAG_UPDATE, FLAG_WARMING_COUNTS
from dynacache.core.coordinator.read.operation import ReadOperation, ReadResult
from dynacache.core.coordinator.read.reader import Reader
from dynacache.core.runtime.turn import NO_CLIENT
from dynacache.errors import DynacacheError
from dynacache.types import Level, NodeId

_LATENCIES: Final = 4
"""The other owners count as silent after this many of the objector's response times, as for a hedged read."""


class Disputed(Protocol):
    """A ballot with objections."""

    partition: int
    level: int
    objections: dict[bytes, list[int]]
    objectors: list[NodeId]

    @property
    def is_open(self) -> bool:
        """Whether its outcome is still to come."""

    def remaining_ms(self) -> int:
        """Return what is left of its timeout."""


@attrs.define(eq=False)
class Appeal:
    """Waits for the other owners, and then reads the keys in dispute."""

    reader: Reader
    ballot: Disputed
    done: Callable[[dict[bytes, int] | None], None]
    """Takes when the read of each key began, or None if one has failed. It is not called if the ballot has ended."""
    _read_at: dict[bytes, int] = attrs.field(factory=dict, init=False)
    _unread_count: int = attrs.field(default=0, init=False)
    _has_failed: bool = attrs.field(default=False, init=False)

    def begin(self, earlier_failures: int) -> None:
        """Start to wait, twice as long after each failure."""
        turn = self.reader.turn
        links = self.reader.cluster.links
        latency_ms = max(links.link(peer).latency_ms for peer in self.ballot.objectors)
        wait_ms = max(self.reader.settings.hedge_floor_ms, _LATENCIES * latency_ms) * 2**earlier_failures
        turn.call_at(turn.now_s + min(wait_ms, self.ballot.remaining_ms()) / 1000, self._read)

    def _read(self) -> None:
        if self.ballot.is_open:
            self._read_all(list(self.ballot.objections))

    def _read_all(self, keys: Sequence[bytes]) -> None:
        reader = self.reader
        partition = self.ballot.partition
        route = reader.cluster.routes.route(partition)
        timeout_ms = self.ballot.remaining_ms()
        level = self.ballot.level
        flags = FLAG_UPDATE | FLAG_WARMING_COUNTS if level == Level.QUORUM else FLAG_UPDATE
        self._read_at = dict.fromkeys(keys, reader.turn.clock.last)
        self._unread_count = len(keys)
        for key in keys:
            try:
                reader.start(NO_CLIENT, 0, key, partition, route, level, timeout_ms, self._take, flags)
            except DynacacheError:
                self._count(has_failed=True)

    def _take(self, operation: ReadOperation, outcome: ReadResult) -> None:
        """The record must be the local one, which the candidate examines."""
        has_failed = outcome.degraded or outcome.error is not None
        if outcome.record is not None and not has_failed:
            try:
                self.reader.local.merge(operation.partition, operation.key, outcome.record)
            except DynacacheError:
                has_failed = True
        self._count(has_failed=has_failed)

    def _count(self, *, has_failed: bool) -> None:
        self._has_failed |= has_failed
        self._unread_count -= 1
        if not self._unread_count:
            self.reader.turn.at_end(self._finish)  # this turn may also bring the sets that the read has seen

    def _finish(self) -> None:
        if self.ballot.is_open:
            self.done(None if self._has_failed else self._read_at)
