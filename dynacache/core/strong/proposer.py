"""The proposer: runs operations on registers.

All operations that wait for one key are applied together, and all keys of one turn share their messages. A change is a
prepare and an accept, and its results count only after the accept, even if it changed nothing. Two shortcuts take one
round trip: a proposer that made a key's last change skips the prepare, and reads need only a quorum that reports the
same ballot.

A failed accept may still take effect. The next prepare shows whether it did, because each attempt leaves a mark in the
state. Its operations are applied again only if the mark is missing.
"""

from collections import OrderedDict
from collections.abc import Callable
from functools import partial
from random import Random
from typing import Any, Final

import attrs

from dynacache.common.wire import lost_owners
from dynacache.core.runtime.in_flight import Pending
from dynacache.core.strong.acceptor import ACCEPT, BALLOT, BALLOT_BYTES, NO_BALLOT, PAGE_COUNT, PREPARE, QUERY
from dynacache.core.strong.configuration import Configuration
from dynacache.core.strong.group import ROUND_TIMEOUT_MS, Answers, Group
from dynacache.core.strong.state import State
from dynacache.errors import DynacacheError, NotEnoughReplicas, Overloaded, Unconfirmed

_WATCH_S: Final = 0.05
_BACKOFF_LIMIT_MS: Final = 200
_STUCK_S: Final = 1.5 * ROUND_TIMEOUT_MS / 1000
"""How long a queue may have neither a step nor a round in flight, which only a bug can cause."""
_PATIENCE_SHARE: Final = 0.8
"""The part of a request's timeout after which it fails, so that the caller learns whether it may have been applied."""
_LED_SHARE: Final = 0.25
"""The states kept for skipping the prepare, as a fraction of the acceptor's memory limit."""
_LED_OVERHEAD_BYTES: Final = 500


class Operation:
    """Something to do with a register. ``finish`` is called exactly once."""

    __slots__ = ("deadline_s", "is_done", "is_exposed", "is_read")
    deadline_s: float
    is_done: bool
    is_exposed: bool
    """An accept with its change has been sent."""
    is_read: bool

    def apply(self, state: State) -> Any:
        """Change the state and return the result, or raise ``DynacacheError`` before changing it. May be repeated."""
        raise NotImplementedError

    def finish(self, result: Any) -> None:
        """Take the result, or a ``DynacacheError``."""
        raise NotImplementedError


_Results = list[tuple[Operation, Any]]


@attrs.define(eq=False)
class _RegisterQueue:
    """The unfinished operations on one register."""

    name: bytes
    operations: list[Operation]
    results: _Results | None = None
    """The results of the accept in flight."""
    attempts: dict[int, _Results] | None = None
    """The results of accepts that changed the state and were not confirmed, by their mark."""
    failures: int = 0
    may_query: bool = True
    stepped_s: float = 0.0
    request_id: int = 0
    """That of its latest round or pause."""


@attrs.define(eq=False)
class _Pause(Pending):
    resume: Callable[[], None]

    def overdue(self) -> None:
        self.resume()


@attrs.define(eq=False)
class Proposer:
    """The operations in progress on one node."""

    group: Group
    random: Random
    limit_count: int
    """The most operations that may wait."""
    count: int = attrs.field(default=0, init=False)
    operations: int = attrs.field(default=0, init=False)
    prepares: int = attrs.field(default=0, init=False)
    conflicts: int = attrs.field(default=0, init=False)
    _queues: dict[bytes, _RegisterQueue] = attrs.field(factory=dict, init=False)
    _ready: dict[_RegisterQueue, None] = attrs.field(factory=dict, init=False)
    _led: OrderedDict[bytes, tuple[bytes, bytes]] = attrs.field(factory=OrderedDict, init=False)
    """The ballot and state of this proposer's last change to a register. Each is used at most once."""
    _led_bytes: int = attrs.field(default=0, init=False)

    def submit(self, name: bytes, operation: Operation, is_read: bool, timeout_ms: float) -> None:
        """Queue an operation. It is finished in a later step of this turn at the earliest, unless the queue is full."""
        if self.count >= self.limit_count:
            operation.finish(Overloaded(f"{self.count} strong operations are waiting, the limit of this node"))
            return
        turn = self.group.turn
        patience_ms = min(timeout_ms * _PATIENCE_SHARE, self.group.lifetime_ms / 2)
        operation.deadline_s = turn.now_s + patience_ms / 1000
        operation.is_read = is_read
        operation.is_done = operation.is_exposed = False
        self.count += 1
        self.operations += 1
        turn.call_at(turn.now_s + _WATCH_S, self._watch)
        queue = self._queues.get(name)
        if queue is not None:
            queue.operations.append(operation)
            return
        queue = self._queues[name] = _RegisterQueue(name, [operation])
        self._resume(queue)

    def _resume(self, queue: _RegisterQueue) -> None:
        turn = self.group.turn
        turn.at_end(self._flush)
        queue.stepped_s = turn.now_s
        self._ready[queue] = None

    def _flush(self) -> None:
        """Start the next round of every queue that is ready."""
        group = self.group
        ready = list(self._ready)
        self._ready = {}
        reason = group.why_unavailable()
        configuration = group.configuration
        if reason or configuration is None:
            for queue in ready:
                for operation in list(queue.operations) if reason else ():
                    self._fail(operation, reason)
                self._retry(queue)
            return
        for start in range(0, len(ready), PAGE_COUNT):
            self._start(configuration, ready[start : start + PAGE_COUNT])

    def _start(self, configuration: Configuration, queues: list[_RegisterQueue]) -> None:
        reading = []
        preparing = []
        accepting = []
        for queue in queues:
            if queue.may_query and not queue.attempts and _only_reads(queue.operations):
                reading.append((queue, queue.operations.copy()))
                continue
            ballot, state = self._take_led(queue.name)
            epoch, counter, proposer, sequence = BALLOT.unpack(ballot)
            if epoch == configuration.epoch:
                accepting.append((queue, BALLOT.pack(epoch, counter, proposer, sequence + 1), state))
            else:
                preparing.append(queue)
        if reading:
            names = [queue.name for queue, _ in reading]
            queried = partial(self._queried, configuration, reading)
            self._ask([queue for queue, _ in reading], configuration, QUERY, names, queried)
        if preparing:
            self.prepares += len(preparing)
            ballot = self.group.next_ballot(configuration.epoch)
            items = [(queue.name, ballot) for queue in preparing]
            self._ask(
                preparing, configuration, PREPARE, items, partial(self._prepared, configuration, preparing, ballot)
            )
        if accepting:
            self._accept(configuration, accepting)

    def _ask(
        self,
        queues: list[_RegisterQueue],
        configuration: Configuration,
        phase: int,
        items: Any,
        finished: Callable[[Answers], None],
    ) -> None:
        request_id = self.group.ask(configuration, phase, items, finished)
        for queue in queues:
            if request_id > queue.request_id:  # or else `finished` has begun the next round already
                queue.request_id = request_id

    def _queried(
        self, configuration: Configuration, asked: list[tuple[_RegisterQueue, list[Operation]]], got: Answers
    ) -> None:
        if got is None:
            for queue, _ in asked:
                self._retry(queue)
            return
        for (queue, reads), answers in zip(asked, zip(*got, strict=True), strict=True):
            state = State.unpack(max(answers)[BALLOT_BYTES:])
            if self._is_settled(configuration, answers) and not state.expire(self.group.turn.now_ms):
                self._complete(queue, self._apply(reads, state))
            else:
                queue.may_query = False
                self._resume(queue)

    def _is_settled(self, configuration: Configuration, answers: tuple[bytes, ...]) -> bool:
        """Return whether a quorum has accepted the same ballot in this epoch, or nothing."""
        first = answers[0]
        is_current = first == NO_BALLOT or BALLOT.unpack_from(first)[0] == configuration.epoch
        return is_current and answers.count(first) == len(answers)

    def _prepared(
        self, configuration: Configuration, queues: list[_RegisterQueue], ballot: bytes, got: Answers
    ) -> None:
        accepting = []
        for queue, answers in zip(queues, _by_register(got, len(queues)), strict=True):
            if not answers or self.group.is_refused(answers):
                self._retry(queue)
            else:
                accepting.append((queue, ballot, max(answers)[BALLOT_BYTES:]))
        if accepting:
            self._accept(configuration, accepting)

    def _accept(self, configuration: Configuration, accepting: list[tuple[_RegisterQueue, bytes, bytes]]) -> None:
        items = [(queue.name, ballot, self._change(queue, state)) for queue, ballot, state in accepting]
        queues = [each[0] for each in accepting]
        self._ask(queues, configuration, ACCEPT, items, partial(self._accepted, queues, items))

    def _change(self, queue: _RegisterQueue, packed: bytes) -> bytes:
        """Apply a queue's operations to the current state, and return the state to propose."""
        group = self.group
        state = State.unpack(packed)
        queue.stepped_s = group.turn.now_s
        if queue.attempts and (results := queue.attempts.get(state.mark_of(group.proposer))) is not None:
            queue.results = results
            return packed
        now_ms = group.turn.now_ms
        has_expired = state.expire(now_ms)
        queue.results = results = self._apply(queue.operations, state)
        if not state.is_changed:
            return state.pack() if has_expired else packed
        stamp = group.turn.timestamp()
        state.mark(group.proposer, stamp, now_ms - group.lifetime_ms)
        queue.attempts = {stamp: results} if queue.attempts is None else {**queue.attempts, stamp: results}
        for operation, _ in results:
            operation.is_exposed = not operation.is_read
        return state.pack()

    def _apply(self, operations: list[Operation], state: State) -> _Results:
        results = []
        now_s = self.group.turn.now_s
        before = state.snapshot()
        for operation in operations:
            if operation.is_done:
                continue
            if now_s >= operation.deadline_s:
                self._fail(operation)
                continue
            try:
                results.append((operation, operation.apply(state)))
            except DynacacheError as error:
                results.append((operation, error.with_traceback(None)))
            except Exception as error:
                self._finish(operation, self.group.turn.error_for(error))
                state.restore(before)  # the operation may have changed a part of it
                return self._apply(operations, state)
        return results

    def _accepted(self, queues: list[_RegisterQueue], items: list[tuple[bytes, bytes, bytes]], got: Answers) -> None:
        is_clean = got is not None and not any(map(any, got))
        for queue, (name, ballot, state), answers in zip(queues, items, _by_register(got, len(queues)), strict=True):
            if is_clean or (answers and not self.group.is_refused(answers)):
                self._led[name] = ballot, state
                self._led_bytes += len(name) + len(state) + _LED_OVERHEAD_BYTES
                self._complete(queue, queue.results or [])
            else:
                self._retry(queue)
        while self._led_bytes > self.group.limit_bytes * _LED_SHARE:
            self._take_led(next(iter(self._led)))

    def _take_led(self, name: bytes) -> tuple[bytes, bytes]:
        led = self._led.pop(name, None)
        if led is None:
            return NO_BALLOT, b""
        self._led_bytes -= len(name) + len(led[1]) + _LED_OVERHEAD_BYTES
        return led

    def _complete(self, queue: _RegisterQueue, results: _Results) -> None:
        for operation, result in results:
            if not operation.is_done:
                self._finish(operation, result)
        if len(results) == len(queue.operations) and not queue.failures:
            del self._queues[queue.name]
        elif self._has_more(queue):
            queue.attempts = None
            queue.failures = 0
            queue.may_query = True
            self._resume(queue)

    def _has_more(self, queue: _RegisterQueue) -> bool:
        """Drop the finished operations, and the queue with the last of them."""
        queue.operations = [each for each in queue.operations if not each.is_done]
        if not queue.operations:
            del self._queues[queue.name]
        return bool(queue.operations)

    def _retry(self, queue: _RegisterQueue) -> None:
        """Try again: at once the first time, then after random pauses that separate competing proposers."""
        self.conflicts += 1
        queue.stepped_s = self.group.turn.now_s
        queue.failures = queue.failures + 1
        queue.may_query = True
        if not self._has_more(queue):
            return
        if queue.failures == 1:
            self._resume(queue)
        else:
            pause_ms = self.random.randint(1, min(2**queue.failures, _BACKOFF_LIMIT_MS))
            queue.request_id = self.group.in_flight.add(_Pause(partial(self._resume, queue)), pause_ms)

    def _watch(self) -> None:
        """Fail the operations whose time is up, while their rounds go on."""
        turn = self.group.turn
        if self._queues:
            turn.call_at(turn.now_s + _WATCH_S, self._watch)
        for operation in [each for queue in self._queues.values() for each in queue.operations]:
            if turn.now_s >= operation.deadline_s:
                self._fail(operation)
        for queue in list(filter(self._is_stuck, self._queues.values())):
            self._retry(queue)

    def _is_stuck(self, queue: _RegisterQueue) -> bool:
        """A round can outlive its timeout, if this process was paused."""
        group = self.group
        return group.turn.now_s > queue.stepped_s + _STUCK_S and queue.request_id not in group.in_flight.pending

    def _fail(self, operation: Operation, reason: str = "no majority of the acceptors agreed in time") -> None:
        if operation.is_done:
            return
        if operation.is_exposed:
            self._finish(operation, Unconfirmed(f"the operation may have been applied: {reason}"))
        elif self.group.has_lost_majority():
            self._finish(operation, lost_owners.refusal(f"the operation was not applied: {reason}"))
        else:
            self._finish(operation, NotEnoughReplicas(f"the operation was not applied: {reason}"))

    def _finish(self, operation: Operation, result: Any) -> None:
        operation.is_done = True
        self.count -= 1
        self.group.turn.attempt(operation.finish, result)


def _only_reads(operations: list[Operation]) -> bool:
    return operations[0].is_read and all(each.is_read for each in operations)


def _by_register(got: Answers, count: int) -> list[tuple[Any, ...]]:
    """Return each register's answers, which are empty if the round failed."""
    return [()] * count if got is None else list(zip(*got, strict=True))
