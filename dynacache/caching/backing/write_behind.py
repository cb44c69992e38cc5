"""The write-behind queue of one backed cache in one process.

The queue holds the latest change of each key, oldest first. One batch is written at a time, so the writes of a key stay
in order. A change leaves the queue when it is in the database and the key's cache entry has been dealt with.

A batch that the database refuses is halved, to find the rows at fault, which are given up after a few attempts. After
any other error all rows stay queued, and writers are held up once the queue is full. Such an error may still come from
one row, so the batch is halved too if the database takes another row on its own.
"""

from collections.abc import Callable, Sequence
from functools import partial
from itertools import islice
from typing import Any, Final

import attrs

from dynacache.caching.backing.stores import Change, RowRefused
from dynacache.caching.loading.policy import checked_seconds
from dynacache.client.options import Duration, seconds_of
from dynacache.client.steps import Invoke, Runtime, Sleep, Steps
from dynacache.errors import InvalidRequest, Overloaded, TimedOut

PENDING_TTL_S: Final = 60.0
"""How long the cache can show a value that was lost with its queue. A living queue renews its entries."""
_POLL_S: Final = 0.01
_BACKOFF_FIRST_S, _BACKOFF_LONGEST_S = 0.05, 2.0


def _positive(_: object, field: "attrs.Attribute[int]", value: object) -> None:
    if type(value) is not int or value < 1:
        raise InvalidRequest(f"{field.name}: got {value!r:.80}, expected a whole number, 1 or more")


def _seconds(_: object, field: "attrs.Attribute[float]", value: object) -> None:
    checked_seconds(field.name, value)


def _callback(_: object, field: "attrs.Attribute[Any]", value: object) -> None:
    if value is not None and not callable(value):
        raise InvalidRequest(f"{field.name}: got {value!r:.80}, expected a function of the change and the error")


def _in_seconds(duration: Duration) -> float:
    seconds: float = seconds_of(duration)
    return seconds


@attrs.frozen(kw_only=True)
class WriteBehind:
    """How ``backed_by`` queues writes. Durations are seconds or timedeltas.

    :ivar delay: How long changes are collected before they are written.
    :ivar batch_size: The most rows in one transaction.
    :ivar max_pending: The most keys in the queue. A write to a further key waits for room.
    :ivar timeout: How long a write waits for room before it raises Overloaded, and ``flush`` or ``close`` for the
        database.
    :ivar attempts: How often a row that the database refuses is tried.
    :ivar on_failure: Called with the `Change` and the error for each row that is given up. It is logged in any case.
        Without this function, the next ``flush`` or ``close`` raises `RowRefused`.
    """

    delay: float = attrs.field(default=0.1, converter=_in_seconds, validator=_seconds)
    batch_size: int = attrs.field(default=500, validator=_positive)
    max_pending: int = attrs.field(default=10_000, validator=_positive)
    timeout: float = attrs.field(default=30.0, converter=_in_seconds, validator=_seconds)
    attempts: int = attrs.field(default=3, validator=_positive)
    on_failure: Callable[[Change[Any, Any], Exception], object] | None = attrs.field(default=None, validator=_callback)


@attrs.define(eq=False)
class _Row:
    change: Change[Any, Any]
    number: int
    """Its place among all changes; that of the oldest unwritten change that it replaced."""
    refusals: int = 0
    failures: int = 0
    """How often it met any other error when it was written on its own."""
    is_sent: bool = False
    """The database has it, or it was given up."""


@attrs.define(eq=False)
class Queue:
    """Changes that wait for the database."""

    runtime: Runtime
    options: WriteBehind
    tag: bytes
    """Marks the cache entries whose rows are in this queue."""
    write: Callable[[Sequence[Change[Any, Any]]], Invoke]
    settle: Callable[["Queue", Sequence[Any]], Steps[None]]
    """Brings the cache entries of keys in line with the database. Raises if it cannot."""
    renew: Callable[[Sequence[Any]], Steps[None]]
    """Keeps the cache entries of keys from expiring."""
    rows: dict[str, _Row] = attrs.field(factory=dict)
    """By the text of their key, as in the cache."""
    _reserved: list[str] = attrs.field(factory=list)
    """The keys of the writes between `reserve` and `put`."""
    _count: int = 0
    _time_ns: int = 0
    _is_draining: bool = False
    _urgent: Any = None
    """The event that ends the pause before the next batch."""
    _unreported: int = 0
    """Rows given up since the last flush, with no ``on_failure`` to hear of them."""
    _error: Exception | None = None
    _is_stalled: bool = False
    """The last round met an outage of the database or of the cache."""

    def reserve(self, key: Any) -> Steps[None]:
        """Wait for room for a key, which `put` must then use. Raises Overloaded."""
        runtime, options = self.runtime, self.options
        until_s = runtime.now_s() + options.timeout
        while True:
            with runtime.lock:
                if str(key) in self.rows or len(self.rows) + len(self._reserved) < options.max_pending:
                    self._reserved.append(str(key))
                    return
            if runtime.now_s() >= until_s:
                raise Overloaded(f"the write-behind queue is full with {len(self.rows)} rows") from self._error
            self._hurry()
            yield Sleep(_POLL_S)

    def put(self, key: Any, value: Any) -> None:
        """Queue a change in the room from `reserve`."""
        with self.runtime.lock:
            self._reserved.remove(str(key))
            self._count += 1
            self._time_ns = max(self._time_ns + 1, self.runtime.wall_ns())
            old = self.rows.get(str(key))
            self.rows[str(key)] = _Row(Change(key, value, self._time_ns, True), old.number if old else self._count)
            was_draining, self._is_draining = self._is_draining, True
        if not was_draining:
            self.runtime.start_writing(self._drain())
        elif len(self.rows) >= self.options.batch_size:
            self._hurry()

    def will_write(self, key: Any) -> bool:
        """Return whether a change of a key is queued and unwritten, or about to be queued."""
        with self.runtime.lock:
            row = self.rows.get(str(key))
            return (row is not None and not row.is_sent) or str(key) in self._reserved

    def flush(self, timeout_s: float) -> Steps[None]:
        """Wait until the changes made so far have left the queue. Raises TimedOut or RowRefused."""
        runtime, last = self.runtime, self._count
        until_s = runtime.now_s() + timeout_s
        while True:
            with runtime.lock:
                left = [row for row in self.rows.values() if row.number <= last]
            if not left:
                break
            if runtime.now_s() >= until_s:
                unsent = sum(not row.is_sent for row in left)
                text = (
                    f"{unsent} rows are not in the database yet, and {len(left) - unsent} may be outdated in the cache"
                )
                raise TimedOut(f"{text}; the last error was {self._error!r}" if self._error else text) from self._error
            self._hurry()
            yield Sleep(_POLL_S)
        if count := self._unreported:
            self._unreported = 0
            raise RowRefused(f"the database refused {count} rows, which are lost; the log has their keys")

    def hasten(self, key: Any, timeout_s: float) -> Steps[None]:
        """Write a key's change without delay. Wait for that, but not during an outage."""
        until_s, last = self.runtime.now_s() + timeout_s, self._count
        while (row := self.rows.get(str(key))) and row.number <= last and not row.refusals:
            if self._is_stalled or self.runtime.now_s() >= until_s:
                return
            self._hurry()
            yield Sleep(_POLL_S)

    def abandon(self, error: Exception) -> Steps[None]:
        """Empty the queue, and report each row that was not written."""
        with self.runtime.lock:
            rows, self.rows = self.rows, {}
        for row in rows.values():
            if not row.is_sent:
                yield from self._give_up(row, error)
        self._unreported = 0
        try:
            yield from self.settle(self, [row.change.key for row in rows.values()])
        except Exception as failure:
            self.runtime.warn("write-behind cannot update the cache", failure)

    def _hurry(self) -> None:
        if (event := self._urgent) is not None:
            event.set()

    def _drain(self) -> Steps[None]:
        backoff_s, ended = 0.0, self.runtime.new_event()
        self.runtime.start(self._keep_renewed(ended))
        try:
            while True:
                if backoff_s:
                    yield Sleep(backoff_s)
                elif len(self.rows) < self.options.batch_size:
                    self._urgent = self.runtime.new_event()
                    yield Sleep(self.options.delay, self._urgent)
                has_progressed = yield from self._round()
                with self.runtime.lock:
                    if not self.rows:
                        self._is_draining, self._error = False, None
                        return
                backoff_s = 0.0 if has_progressed else min(max(2 * backoff_s, _BACKOFF_FIRST_S), _BACKOFF_LONGEST_S)
        except BaseException as error:
            for row in self._oldest(len(self.rows), is_sent=False):
                self.runtime.warn("write-behind was stopped before it had written a row", error, row.change.key)
            raise
        finally:
            ended.set()

    def _keep_renewed(self, ended: Any) -> Steps[None]:
        """Renew the cache entries. This runs beside the writer, which the database can block for any time."""
        while True:
            yield Sleep(PENDING_TTL_S / 3, ended)
            if ended.is_set() or self.runtime.closed:
                return
            yield from self.renew([row.change.key for row in self._oldest(len(self.rows), is_sent=False)])

    def _round(self) -> Steps[bool]:
        """Write one batch and settle one. Return whether any row has advanced."""
        last = self._count
        batch = self._oldest(self.options.batch_size, is_sent=False)
        is_up = yield from self._write(batch)
        with self.runtime.lock:
            for row in batch:  # to the back, so that a failing row holds up no other
                if (current := self.rows.pop(str(row.change.key), None)) is not None:
                    self.rows[str(row.change.key)] = current
                    if current is not row and row.is_sent:
                        current.number = last + 1
        sent = self._oldest(self.options.batch_size, is_sent=True)
        has_settled = yield from self._settle(sent)
        self._is_stalled = not is_up or (bool(sent) and not has_settled)
        return has_settled or any(row.is_sent for row in batch)

    def _oldest(self, count: int, *, is_sent: bool) -> list[_Row]:
        with self.runtime.lock:
            return list(islice((row for row in self.rows.values() if row.is_sent == is_sent), count))

    def _write(self, rows: list[_Row]) -> Steps[bool]:
        """Write rows, splitting a batch that fails. Return False at an outage."""
        if not rows:
            return True
        try:
            yield self.write([row.change for row in rows])
        except RowRefused as error:
            self._error = error
            if len(rows) > 1:
                return (yield from self._write_halves(rows))
            rows[0].refusals += 1
            if rows[0].refusals >= self.options.attempts:
                yield from self._give_up(rows[0], error)
        except Exception as error:
            self._error, self._is_stalled = error, True
            self.runtime.warn("write-behind cannot write to the database, and will retry", error)
            if len(rows) == 1:
                rows[0].failures += 1
                return False
            probe = min(rows, key=lambda row: row.failures)
            if not (yield from self._write([probe])):
                return False
            yield from self._write_halves([row for row in rows if row is not probe])
        else:
            for row in rows:
                row.is_sent = True
        return True

    def _write_halves(self, rows: list[_Row]) -> Steps[bool]:
        half = len(rows) // 2
        is_up = yield from self._write(rows[:half])
        return (yield from self._write(rows[half:])) or is_up

    def _give_up(self, row: _Row, error: Exception) -> Steps[None]:
        row.is_sent = True
        self.runtime.warn("write-behind has given up a row", error, key=row.change.key)
        if self.options.on_failure is None:
            self._unreported += 1
        else:
            try:
                yield Invoke(partial(self.options.on_failure, row.change, error))
            except Exception as failure:
                self.runtime.warn("on_failure raised an exception", failure)

    def _settle(self, rows: list[_Row]) -> Steps[bool]:
        """Finish written rows, and return whether there were any. A row that was replaced is left to its successor."""
        try:
            yield from self.settle(self, [row.change.key for row in rows])
        except Exception as error:
            self._error = error
            self.runtime.warn("write-behind cannot update the cache", error)
            return False
        with self.runtime.lock:
            for row in rows:
                if self.rows.get(str(row.change.key)) is row:
                    del self.rows[str(row.change.key)]
        return bool(rows)
