"""A cache in front of a store: read-through, write-through and write-behind.

Writers race each other and readers, so the order of their cache writes need not be the database's. One rule keeps the
two in agreement: after every database write, the key's cache entry is removed, and only a load puts one back. The
removal makes the fill of any earlier load fail.

Write-behind also puts the new value in the cache at once, tagged with its queue. After its database write, a queue
leaves the entry of a change that is still queued alone, because that change's queue has yet to write and remove it.
It removes any other entry only if that is unchanged since it looked. Whenever the cache does not show a queued change,
the queue writes it at once, so that the database can answer instead.
"""

import copy
import math
from collections.abc import Sequence
from functools import partial
from typing import Any, Final
from uuid import UUID

import attrs

from dynacache.caching.backing.stores import Change
from dynacache.caching.backing.write_behind import PENDING_TTL_S, Queue, WriteBehind
from dynacache.caching.loading.lifecycle import raise_carried
from dynacache.caching.loading.load import MISSING, load_steps, report_unstorable
from dynacache.caching.loading.near_hits import peek
from dynacache.caching.loading.policy import TIMEOUT_S, Policy, checked_seconds
from dynacache.caching.results.codec import encode_result, set_encoded
from dynacache.caching.results.entries import PENDING
from dynacache.client.bulk.multi_key import raise_failed
from dynacache.client.calls import Call
from dynacache.client.options import Duration
from dynacache.client.requests import LevelName, Requests
from dynacache.client.steps import Invoke, Runtime, Steps
from dynacache.common.encoding.values import Key
from dynacache.common.wire.messages import FLAG_METADATA, FLAG_NO_PAYLOAD, VALUE
from dynacache.common.wire.metadata import META_CONTEXT, META_PREVIOUS, META_TAGS
from dynacache.common.wire.requests import RESULT_AT, field_of
from dynacache.errors import InvalidRequest, TimedOut, UnavailableError, UncertainError
from dynacache.types import WriteCondition

_LOOKS: Final = 4
"""How often an entry may change under a conditional removal before it is removed whatever it holds."""


@attrs.define(eq=False)
class Backing:
    """The operations of one backed cache. Each takes the runtime of the calling process."""

    requests: Requests
    store: Any
    prefix: str
    policy: Policy
    behind: WriteBehind | None
    is_closed: bool = False

    def __attrs_post_init__(self) -> None:
        """Check the arguments."""
        given: dict[str, object] = {"prefix": self.prefix, "write_behind": self.behind}
        if not all(callable(getattr(self.store, name, None)) for name in ("load", "write")):
            raise InvalidRequest(f"store: got {type(self.store).__name__}, expected an object with load and write")
        if not isinstance(given["prefix"], str):
            raise InvalidRequest(f"prefix: got {self.prefix!r:.80}, expected a string such as 'user:'")
        if not isinstance(given["write_behind"], WriteBehind | None):
            raise InvalidRequest(f"write_behind: got {self.behind!r:.80}, expected a WriteBehind or None")

    @property
    def _timeout_s(self) -> float:
        return self.policy.timeout_s or TIMEOUT_S

    def cache_key(self, key: object) -> Key:
        """Return the cache key of a row. Raises InvalidRequest."""
        if isinstance(key, bool) or not isinstance(key, str | int | UUID):
            raise InvalidRequest(f"a row's key must be str, int or UUID, got {type(key).__name__}")
        return f"{self.prefix}{key}"

    def pending(self, runtime: Runtime) -> int:
        """Return the number of keys in the write-behind queue."""
        return len(runtime.queues[self].rows) if self in runtime.queues else 0

    def get(self, runtime: Runtime, key: Any, default: Any) -> Steps[Any]:
        """Return a row's value from the queue, the cache or the store."""
        name = self.cache_key(key)
        queue: Queue | None = runtime.queues.get(self)
        if queue is not None and str(key) in queue.rows:
            read = self._read_tags(name, self.policy.level)
            yield [read]
            if read.error is None and queue.tag not in _tags_in(read.reply):  # evicted, or replaced by a later write
                yield from queue.hasten(key, self._timeout_s)
        row = queue.rows.get(str(key)) if queue is not None else None
        if row is not None and not row.refusals:
            value = copy.deepcopy(row.change.value)
            self.policy.counters.hits += 1
        elif (value := peek(self.requests, name, self.policy, self.store.load)) is MISSING:
            loader = partial(self.store.load, key)
            value = yield from load_steps(self.requests, name, loader, self.policy, (), runtime, is_of_store=True)
        return default if value is None else value

    def set(self, runtime: Runtime, key: Any, value: Any) -> Steps[None]:
        """Write a row, or delete it if the value is None."""
        if self.is_closed:
            raise UnavailableError("this backed cache is closed")
        if self.behind is not None:
            yield from self._enqueue(runtime, self.behind, key, value)
            return
        removal = self._removal(key)
        self.requests.on_invalidation(removal)
        if self.policy.strict and value is not None:  # a row that cannot be cached could not be read
            encode_result(self.requests.codec, self.store.load, value)
        try:
            yield self._write([Change(key, value, runtime.wall_ns())])
        except BaseException as error:  # the database may have committed it
            if not isinstance(error, GeneratorExit):
                yield [removal := self._removal(key, self._timeout_s)]
                if removal.error is not None:
                    runtime.warn("after a failed write, the cache may differ from the database", removal.error)
            raise
        yield [removal]
        if removal.error is not None:
            text = "the database has the change, but the cache may still hold the old value; repeat the write"
            raise UncertainError(f"{text}: {removal.error}") from removal.error
        if value is not None:
            steps = self.get(runtime, key, None)
            try:
                yield from steps if runtime.in_task else runtime.protected(steps, (self.store.load,), b"")
            except Exception as error:
                raise_carried(error)
                runtime.warn("a written row could not be loaded into the cache", error)

    def flush(self, runtime: Runtime, timeout: Duration | None) -> Steps[None]:
        """Wait until the queued changes are in the database. Raises TimedOut."""
        timeout_s = None if timeout is None else checked_seconds("timeout", timeout, high=math.inf)
        queue: Queue | None = runtime.queues.get(self)
        if queue is not None:
            yield from queue.flush(queue.options.timeout if timeout_s is None else timeout_s)

    def close(self, runtime: Runtime) -> Steps[None]:
        """Refuse further writes and finish the queue."""
        self.is_closed = True
        yield from self.finish(runtime)

    def finish(self, runtime: Runtime) -> Steps[None]:
        """Flush the queue. If that times out, report the rows that are left and raise TimedOut."""
        try:
            yield from self.flush(runtime, None)
        except TimedOut as error:
            yield from runtime.queues[self].abandon(error)
            raise
        finally:
            if self.is_closed and not self.pending(runtime):
                runtime.queues.pop(self, None)

    def _removal(self, key: Any, timeout_s: float | None = None) -> Call[Any]:
        return self.policy.invalidation(self.requests.delete(self.cache_key(key), timeout=timeout_s))

    def _write(self, changes: Sequence[Change[Any, Any]]) -> Invoke:
        return Invoke(partial(self.store.write, changes), blocks=True)

    def _enqueue(self, runtime: Runtime, options: WriteBehind, key: Any, value: Any) -> Steps[None]:
        queue: Queue | None = runtime.queues.get(self)
        if queue is None:
            tag = PENDING + self.requests.next_id().hex().encode()
            queue = runtime.add_queue(self, Queue(runtime, options, tag, self._write, self._settle, self._renew))
        value = copy.deepcopy(value)
        name = self.cache_key(key)
        removal = self._removal(key, self._timeout_s)
        try:
            encoded = encode_result(self.requests.codec, self.store.load, value)
            call = set_encoded(
                self.requests, name, encoded, ttl=PENDING_TTL_S, tags=[queue.tag], timeout=self._timeout_s
            )
        except InvalidRequest as error:
            report_unstorable(runtime, self.policy, self.store.load, value, error)
            call = removal
        call.hurried = True
        yield from queue.reserve(key)
        try:
            yield [call]
        finally:
            queue.put(key, value)  # after the cache write, so that the removal cannot come before it
        if call is not removal:
            if call.error is None:
                return
            self.policy.counters.cache_errors += 1
            runtime.warn("a queued row is not in the cache, so it is written without delay", call.error)
            if call.reply is not None or call.busy_refusals:  # refused, so the old value is still there
                yield [removal]
        yield from queue.hasten(key, self._timeout_s)

    def _renew(self, keys: Sequence[Any]) -> Steps[None]:
        if keys:
            yield [self.requests.touch(self.cache_key(key), PENDING_TTL_S) for key in keys]

    def _read_tags(self, name: Key, level: LevelName | None) -> Call[Any]:
        read = self.requests.fetch(name, level=level, timeout=self._timeout_s, max_staleness=0)
        read.put("flags", FLAG_METADATA | FLAG_NO_PAYLOAD)
        read.needs_first_owner = False  # as for any read without the value
        read.hurried = True
        return read

    def _settle(self, queue: Queue, keys: Sequence[Any]) -> Steps[None]:
        """Remove the cache entries of rows that a queue has written, except those that show a queued change."""
        failed: list[Any] = []
        for _ in range(_LOOKS):
            if not keys:
                break
            reads = [self._read_tags(self.cache_key(key), "quorum") for key in keys]
            yield reads
            failed += [key for key, read in zip(keys, reads, strict=True) if read.error is not None]
            removals = [
                (key, self._remove_if_unchanged(key, read.reply))
                for key, read in zip(keys, reads, strict=True)
                if read.error is None and not _is_queued(queue, key, read.reply)
            ]
            if removals:
                yield [removal for _, removal in removals]
            failed += [key for key, removal in removals if removal.error is not None]
            keys = [key for key, removal in removals if removal.error is None and not _has_removed(removal)]
        if forced := [self._removal(key, self._timeout_s) for key in (*failed, *keys)]:
            yield forced
            raise_failed(forced)

    def _remove_if_unchanged(self, key: Any, reply: Any) -> Call[Any]:
        """Return the delete of what a read found. A missing entry is deleted too, so that earlier loads cannot fill."""
        if reply[0] == VALUE:
            return self.requests.delete(self.cache_key(key), version=reply[-1][META_CONTEXT], timeout=self._timeout_s)
        removal = self.requests.delete(self.cache_key(key), previous=True, timeout=self._timeout_s)
        removal.put("condition", WriteCondition.IF_ABSENT.value)
        return removal


def _has_removed(removal: Call[Any]) -> bool:
    reply: Any = removal.reply
    if_absent = field_of(removal.message, "condition") == WriteCondition.IF_ABSENT
    return reply[-1][META_PREVIOUS] is None if if_absent else bool(reply[RESULT_AT])


def _is_queued(queue: Queue, key: Any, reply: Any) -> bool:
    """Return whether a read found a change of another queue, or one that this queue has yet to write."""
    return any(tag.startswith(PENDING) and (tag != queue.tag or queue.will_write(key)) for tag in _tags_in(reply))


def _tags_in(reply: Any) -> Sequence[bytes]:
    return reply[-1].get(META_TAGS, ()) if reply and reply[0] == VALUE and type(reply[-1]) is dict else ()
