"""Runs a command's generator from its connection, one round of requests after the other.

That is how a command runs if its keys are in several partitions, if it reads or rewrites one large key, or while a
member of the cluster is too old for transactions. Four rules apply to every generator:

- If its first write replaces a value that it has read, that is a compare-and-set. After a conflict it starts again.
- If it fails after a write, the error is ``UNCERTAIN``.
- It pauses after a slice of work, so that other clients are served.
- Only one generator of a node holds much memory at a time. It waits until the node has made room for that, and is
  refused if there can be none. Its reply waits for admission control.
"""

import math
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from typing import Any, Final

import attrs

from dynacache.common.datatypes.arguments import ITEMS_LIMIT
from dynacache.common.wire.messages import DELETE, SET
from dynacache.common.wire.requests import RESULT_AT, only_reads, positions
from dynacache.core.redis.client import Caller, Client
from dynacache.core.redis.hit_counts import count_once
from dynacache.core.redis.native import Entry
from dynacache.core.redis.plans import Ask, Cost, Sleep, Steps, encoded, pay, resume
from dynacache.core.redis.replies import SLICE_COUNT, CommandError, rows_of, translated, uncertain
from dynacache.core.runtime.costs import COMMAND_MEMBER_WRITE_BYTES
from dynacache.core.storage.memory.workspace import Reservation, Use
from dynacache.errors import DynacacheError

SLICE_ITEMS: Final = 16_384
"""A generator pauses when it has processed this many members."""
SMALL_BYTES: Final = 256 * 1024
"""The memory that a generator may take without waiting for its turn."""

_ROOM_LIMIT_MS: Final = 10_000
_TURN_POLL_S: Final = 1.0
"""How often a waiting generator checks whether the running one has stalled."""
_ROOM_POLL_S: Final = 0.002
_CONFLICT_LIMIT_MS: Final = 5_000
_CONDITION_AT: Final = positions("condition")
_AGAIN: Final = object()
"""The outcome of an attempt that must be repeated."""


class Conflict(Exception):
    """Ends an attempt that has changed nothing, because a key is not as it was read. The generator starts again."""


class _MustWait(Exception):
    """Ends an attempt that needs much memory while another large command runs."""


def retries(caller: Caller) -> Iterator[Sleep]:
    """Yield the pauses between the attempts of a compare-and-set. Raises when it has lost for too long."""
    until_ms = caller.now_ms() + _CONFLICT_LIMIT_MS
    longest_s = 0.001
    while caller.now_ms() < until_ms:
        yield Sleep(caller.random.uniform(0, longest_s))
        longest_s = min(2 * longest_s, 0.05)
    raise CommandError("TRYAGAIN other clients keep changing the key")


def stepwise(client: Client, start: Callable[[], Steps[Any]], is_read: bool = False) -> Steps[Any]:
    """Run the generator that ``start`` makes."""
    pauses = retries(client)
    memory = _Memory(client)
    counted: set[bytes] | None = set() if is_read else None
    client.is_stepwise = True
    try:
        while True:
            attempt = _Attempt(client, memory, counted)
            reply = yield from attempt.run(start())
            if reply is not _AGAIN:
                break
            if attempt.must_wait:
                yield from memory.wait_for_turn()
            else:
                yield next(pauses)
        if attempt.memory_bytes <= SMALL_BYTES:
            return reply
        rows = rows_of(reply)
        if rows is not None:  # the next generator must not start while this one's members are held
            reply = None
            reply = yield from attempt.run(encoded(rows, client.protocol))
            rows = None
        if not attempt.has_written:
            while not client.shared.host.admit_reply(client, attempt.size_bytes):
                yield Sleep(math.inf)
        return reply
    finally:
        client.is_stepwise = False
        memory.release()


def with_memory(client: Client, size_bytes: int, start: Callable[[], Steps[Any]]) -> Steps[Any]:
    """Run a generator that needs working memory from its beginning, and none of the other rules."""
    memory = _Memory(client)
    try:
        yield from memory.wait_for_turn()
        client.shared.host.workspace().require(size_bytes)
        yield from memory.wait_for_room(size_bytes)
        return (yield from start())
    finally:
        memory.release()


@attrs.define(eq=False)
class _Memory:
    """Lets steps wait in the ``Workspace``. They queue only when they must, and nested ones share the reservation."""

    client: Client
    _queued: ExitStack | None = None

    def reservation(self) -> Reservation:
        client = self.client
        if client.reservation is None:
            queued = client.shared.host.workspace().queued(Use.COMMAND, client.number, client.wake)
            self._queued = ExitStack()
            client.reservation = self._queued.enter_context(queued)
        return client.reservation

    def wait_for_turn(self) -> Steps[None]:
        while not self.reservation().has_turn():
            yield Sleep(_TURN_POLL_S)

    def wait_for_room(self, size_bytes: int) -> Steps[None]:
        until_ms = self.client.now_ms() + _ROOM_LIMIT_MS
        while not self.reservation().reserve(size_bytes):
            if self.client.now_ms() > until_ms:
                raise CommandError(f"TRYAGAIN the node has not freed {size_bytes} bytes of working memory in time")
            yield Sleep(_ROOM_POLL_S)

    def release(self) -> None:
        if self._queued is not None:
            self.client.reservation = None
            self._queued.close()


@attrs.define(eq=False)
class _Attempt:
    """One run of a generator."""

    client: Client
    memory: _Memory
    counted: set[bytes] | None
    has_written: bool = False
    must_wait: bool = False
    """It was dropped, with what it had read, because another large command is running."""
    size_bytes: int = 0
    memory_bytes: int = 0
    _built_bytes: int = 0
    _writes: int = 0
    _items: int = 0
    _seen: dict[bytes, Entry] = attrs.field(factory=dict)

    def run(self, steps: Steps[Any]) -> Steps[Any]:
        client = self.client
        outcome = None
        try:
            while outcome is not _AGAIN:
                step = resume(steps, outcome)
                if client.reservation is not None:
                    client.reservation.renew()
                try:
                    if type(step) is Cost:
                        outcome = None
                        yield from pay(self, step, client.reply_limit_bytes)
                    elif type(step) is Ask:
                        outcome = yield from self._ask(step)
                    else:
                        outcome = yield step
                except CommandError as error:
                    outcome = error
        except StopIteration as stop:
            return stop.value
        except Conflict:
            pass
        except _MustWait:
            self.must_wait = True
        except CommandError as error:
            raise (uncertain(error) if self.has_written else error) from None
        except DynacacheError as error:
            raise (uncertain(translated(error)) if self.has_written else translated(error)) from None
        finally:
            steps.close()
            self._seen.clear()
        return _AGAIN

    def _ask(self, ask: Ask) -> Steps[Any]:
        count_once(ask, self.counted)
        if all(map(only_reads, ask.requests)):
            outcome = yield ask
            if type(outcome) is Entry:
                _, _, key, *_ = ask.requests[0]
                self._seen[key] = outcome
            return outcome
        if not self.has_written:
            ask = self._guarded(ask)
        outcome = yield ask
        self.has_written = True
        return outcome

    def _guarded(self, ask: Ask) -> Ask:
        """Make a write conditional on the version that was read, if it is an unconditional one of such a key."""
        request = list(ask.requests[0])
        kind, _, key, *_ = request
        entry = self._seen.get(key) if kind in (SET, DELETE) else None
        if entry is None or len(ask.requests) > 1:
            return ask
        replaces_value = kind == SET or (kind == DELETE and entry.found)
        if not replaces_value:
            return ask
        at = _CONDITION_AT[kind]
        if request[at]:
            return ask
        request[at : at + 2] = entry.condition()
        return Ask([request], lambda reply: ask.finish(reply) if reply[RESULT_AT] else _AGAIN)

    def reserve_memory(self, cost: Cost) -> Steps[None]:
        """Wait until there is working memory for the largest cost so far. Raises OutOfMemory."""
        writes_at_once = cost.writes if cost.writes <= ITEMS_LIMIT else SLICE_COUNT
        self.size_bytes = max(self.size_bytes, cost.size_bytes)
        self._built_bytes = max(self._built_bytes, cost.memory_bytes)
        self._writes = max(self._writes, writes_at_once)
        memory_bytes = self._built_bytes + COMMAND_MEMBER_WRITE_BYTES * self._writes
        if memory_bytes <= max(self.memory_bytes, SMALL_BYTES):
            return
        if not self.has_written:  # it can still be dropped or refused
            if not self.memory.reservation().has_turn():
                raise _MustWait
            self.client.shared.host.workspace().require(memory_bytes)
        self.memory_bytes = memory_bytes
        yield from self.memory.wait_for_turn()
        yield from self.memory.wait_for_room(memory_bytes)

    def count_work(self, items: int) -> Steps[None]:
        """Add work to the current slice, or begin the next slice with it."""
        self._items += items
        if self._items > SLICE_ITEMS:
            self._items = items
            yield Sleep(0)
