"""Lets a program finish that chooses other keys in each attempt.

A new key must be read from a quorum, which ends the attempt. If its name came from a counter, the clock or a random
number, the next attempt may choose yet another. Such a program joins the queue of ``key_locks``. At its head it
reserves every key that it uses, and its attempts share their `FixedInputs`, so each one repeats the one before.
Reservations hold back only this coordinator's writes. In a colocated namespace there are no others (``routing``).

Reservations only ensure progress. The program is isolated because its last attempt runs and commits in one turn.
"""

import math
from collections.abc import Callable
from typing import Any, Final

import attrs

from dynacache.common.namespaces.names import is_colocated
from dynacache.core.coordinator.request.forward import Forwarder, keep_waiting
from dynacache.core.coordinator.request.parse import Request
from dynacache.core.coordinator.transaction.attempt import Interrupted
from dynacache.core.coordinator.transaction.batches import ProgramTransaction, WorkingCopyScope
from dynacache.core.coordinator.transaction.context import TransactionContext
from dynacache.core.coordinator.transaction.key_listing import PeerPages
from dynacache.core.coordinator.transaction.programs import FixedInputs, KeyPage, KeyQuery, Program
from dynacache.core.coordinator.voting.update import Update
from dynacache.core.events import ConnectionId, Message
from dynacache.core.runtime.jobs import Deadline, Job, Pause
from dynacache.errors import DynacacheError, Overloaded

_CURRENT_CLOCK_ATTEMPTS: Final = 3
"""A stopped clock makes TTLs start early, so it stops only if reserving has not been enough for so many attempts."""
_OPTIMISTIC_ROUNDS: Final = 2
"""One round reads the declared keys, and one the keys that the program has computed from them."""
_TIMED_OUT: Final = "the transaction timed out behind others and was not run"


class Contending(ProgramTransaction):
    """A program that runs without reservations for as long as that works."""

    is_patient = False
    """Its client has no timeout, so it has no deadline once its forwarder has been told to keep waiting."""
    _has_queued = False
    _is_reserving = False
    _is_finished = False
    _must_queue = False

    def __init__(
        self,
        context: TransactionContext,
        connection: ConnectionId,
        rid: int,
        partition: int,
        program: Program,
        parse: Callable[[Message], Request],
        forwarder: Forwarder,
    ) -> None:
        super().__init__(context, connection, rid, partition, program, parse)
        self._peer_pages = PeerPages(forwarder)
        self._reserving_attempts = 0

    def operate(self) -> None:
        if self._is_reserving and is_colocated(self.program.keys[0]):
            self.rounds = 0  # every round makes progress, so only the timeout limits them
        try:
            super().operate()
        except Interrupted:
            if not self._must_queue:
                raise
            self._must_queue = False
            self._has_queued = True
            self.discard_attempt()
            self.reads = {key: read for key, read in self.reads.items() if key not in self.wanted}
            self.context.jobs.start_request(self.connection, self.rid, self._run_reserving())

    def want(self, key: bytes, level: int, *, marks: bool = False, confirms: bool = False) -> None:
        read = self.reads.get(key)
        is_new = read is None or not read.level
        was_overwritten = marks and read is not None and read.markings > 0
        if (is_new or was_overwritten) and self.rounds >= _OPTIMISTIC_ROUNDS:
            self.wanted.setdefault(key, marks)  # so that its earlier read is dropped
            self._queue_once()
        super().want(key, level, marks=marks, confirms=confirms)

    def load_with_locks(self, update: Update, is_first: bool, only_reads: bool) -> None:
        local = self.context.local
        key = update.request.key
        if not self._is_reserving:
            if not only_reads and local.key_locks.is_reserved(key):
                self._queue_once()
            super().load_with_locks(update, is_first, only_reads)
            return
        local.key_locks.reserve(key)
        super().load_with_locks(update, is_first, only_reads=True)  # its own reservations block only writes

    def interpret(self, scope: WorkingCopyScope) -> Any:
        fixed = self.program.fixed
        if fixed is None:
            return scope.interpret()
        turn = self.context.turn
        now_ms = turn.now_ms
        self._reserving_attempts += 1
        if self._reserving_attempts <= _CURRENT_CLOCK_ATTEMPTS:
            self.program.fixed = fixed = attrs.evolve(fixed, now_ms=now_ms)
        turn.now_ms = fixed.now_ms
        generator = self.context.operations.random  # the node has only one, which interpreters use too
        state = generator.getstate()
        generator.seed(fixed.seed)
        try:
            return scope.interpret()
        finally:
            generator.setstate(state)
            turn.now_ms = now_ms

    def list_stored(self, head: bytes, query: KeyQuery) -> KeyPage:
        pages = {} if self.program.fixed is None else self.program.fixed.pages
        if query in pages:
            return pages[query]
        if self.context.cluster.lists_alone(self.route):
            pages[query] = super().list_stored(head, query)
        else:
            self._queue_once()  # or the next attempt might ask for another page
            pages[query] = self._peer_pages.merged_page(self, head, query)
        return pages[query]

    def conclude(self, payload: list[bytes], reply: Message, callback: Callable[[], None] | None) -> None:
        self._is_finished = True
        super().conclude(payload, reply, callback)

    def fail(self, error: DynacacheError) -> None:
        self._is_finished = True
        super().fail(error)

    def _queue_once(self) -> None:
        if not self._has_queued:
            self._must_queue = True
            raise Interrupted

    def _run_reserving(self) -> Job[None]:
        context = self.context
        turn = context.turn
        with context.local.key_locks.queued(self):
            yield from self._wait_in_queue()
            if self.is_overdue():
                self.reads = {}
            self.rounds = 0
            self.until_s = min(turn.now_s + self.timeout_ms / 1000, self.deadline_s)
            self.program.fixed = FixedInputs(turn.now_ms, seed=context.operations.random.getrandbits(64))
            self._is_reserving = True
            self.run()
            while not (self._is_finished or self.is_overdue()):
                yield Pause()
            self._is_reserving = False

    def _wait_in_queue(self) -> Job[None]:
        context = self.context
        until_s = context.turn.now_s + context.in_flight.settings.longest_timeout_ms / 1000 / 2
        keep_waiting(context.turn, self.connection, self.rid)
        if self.is_patient and context.turn.now_s <= self.deadline_s:
            self.deadline_s = math.inf
        while context.local.key_locks.queue[0] is not self:
            yield Pause(deadline=Deadline(until_s, Overloaded, _TIMED_OUT))
        yield Pause()  # the writes that have waited for the previous program go first
