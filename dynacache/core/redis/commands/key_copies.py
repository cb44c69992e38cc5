"""Copies and moves whole keys, with their TTLs and tags."""

import enum
from collections.abc import Sequence
from typing import Any, NamedTuple

import attrs

from dynacache.common.wire.messages import FLAG_METADATA, PAYLOAD_SLIDING
from dynacache.core.redis import native
from dynacache.core.redis.client import Caller, Client
from dynacache.core.redis.commands.bulk import LISTED_BYTES
from dynacache.core.redis.commands.whole_collections import read_items, write_items
from dynacache.core.redis.moves import carry_out, in_turn
from dynacache.core.redis.native import Entry
from dynacache.core.redis.plans import Ask, Cost, Script
from dynacache.core.redis.stepwise import Conflict, retries


class MoveResult(enum.Enum):
    """How a move has ended."""

    MOVED = enum.auto()
    NO_SOURCE = enum.auto()
    TARGET_EXISTS = enum.auto()


class _Content(NamedTuple):
    """All that a key holds."""

    entry: Entry
    items: Sequence[Any] = ()


def copy_key(client: Caller, source: bytes, target: bytes, entry: Entry, *, overwrites: bool) -> Script[bool]:
    """Copy a key that was read as ``entry``. Return False if an existing target prevents it. Raises `Conflict`."""
    existing: Entry | None = None if overwrites else (yield native.fetch(target))
    if existing is not None and existing.found:
        return False
    content = yield from _read(source, entry)
    yield from _write(client, target, content, expected=existing)
    return True


def move_key(client: Caller, source: bytes, target: bytes, *, overwrites: bool) -> Script[MoveResult]:
    """Copy a key and delete it."""
    if isinstance(client, Client) and source != target:
        move = _KeyMove(client, source, target, overwrites)
        is_moved = yield from in_turn(client, (source,), carry_out(client, source, move))
        return MoveResult.MOVED if is_moved else move.obstacle
    entry: Entry = yield native.fetch(source, with_value=True)
    if not entry.found:
        return MoveResult.NO_SOURCE
    if source == target:
        return MoveResult.MOVED if overwrites else MoveResult.TARGET_EXISTS
    if not (yield from copy_key(client, source, target, entry, overwrites=overwrites)):
        return MoveResult.TARGET_EXISTS
    yield native.send(native.delete(source, flags=client.incidental_flags()))
    return MoveResult.MOVED


@attrs.define(eq=False)
class _KeyMove:
    """A `Move` of a key. A loser puts back what it has replaced, which may be the copy of the winner."""

    client: Client
    source: bytes
    target: bytes
    overwrites: bool
    obstacle: MoveResult = attrs.field(default=MoveResult.NO_SOURCE, init=False)
    """Why nothing was copied."""
    _original: Entry = attrs.field(init=False)
    _replaced: _Content = attrs.field(init=False)
    _copy: Entry | None = attrs.field(default=None, init=False)
    """The target as it was written, or None if another client has written to it meanwhile."""

    def copy(self) -> Script[bool]:
        pauses = retries(self.client)
        while True:
            # The target is read first. So if it has a rival's copy, the source is at least as new.
            self.client.shared.pins.add(self.target)
            existing: Entry = yield native.fetch(self.target, with_value=self.overwrites)
            self._original = yield native.fetch(self.source, with_value=True)
            if not self._original.found:
                return False
            if existing.found and not self.overwrites:
                self.obstacle = MoveResult.TARGET_EXISTS
                return False
            if (yield from self._replace(existing)):
                return True
            yield next(pauses)

    def _replace(self, existing: Entry) -> Script[bool]:
        """Write the copy. Return False if it must be written again."""
        both = (existing, self._original)
        yield Cost(built_bytes=sum(each.memory_bytes(per_member=2 * LISTED_BYTES, copies=2) for each in both))
        self._replaced = yield from _read(self.target, existing)
        content = yield from _read(self.source, self._original)
        if content.entry.type_code and not content.items:  # it has gone since
            return False
        try:
            self._copy = yield from _write(self.client, self.target, content, expected=existing)
        except Conflict:
            return False
        return self._copy is not None or not self.overwrites

    def take(self) -> Script[bool]:
        return bool((yield self._delete(self.source, self._original)))

    def withdraw(self) -> Script[None]:
        if self._copy is None:
            return
        if not self._replaced.entry.found:
            yield self._delete(self.target, self._copy)
            return
        try:
            yield from _write(self.client, self.target, self._replaced, expected=self._copy)
        except Conflict:
            return

    def _delete(self, key: bytes, expected: Entry) -> Ask:
        condition, version = expected.condition()
        return native.send(
            native.delete(key, condition=condition, version=version, flags=self.client.incidental_flags())
        )


def _read(key: bytes, entry: Entry) -> Script[_Content]:
    if not entry.type_code:
        yield Cost(size_bytes=entry.size_bytes, built_bytes=6 * entry.size_bytes)
        return _Content(entry)
    yield Cost(writes=entry.members)  # if that is too much for one turn, it should not be read in one either
    return _Content(entry, (yield from read_items(key, entry)))


def _write(client: Caller, key: bytes, content: _Content, expected: Entry | None) -> Script[Entry | None]:
    """Replace whatever a key holds. ``expected`` and the result are those of `bulk.replace`."""
    entry = content.entry
    ttl_ms = entry.ttl_ms(client.ttl_until)
    if entry.type_code:
        return (
            yield from write_items(
                client, key, entry.type_code, content.items, ttl_ms=ttl_ms, tags=entry.tags, expected=expected
            )
        )
    condition, version = (0, None) if expected is None else expected.condition()
    request = native.put(
        key,
        entry.payload,
        ttl_ms=ttl_ms,
        condition=condition,
        version=version,
        flags=0 if expected is None else FLAG_METADATA,
        payload_flags=entry.flags | (PAYLOAD_SLIDING if entry.sliding_ms else 0),
        tags=entry.tags,
    )
    if expected is None:
        yield native.send(request)
        return None
    written = yield Ask([request], native.written_version)
    if written is None:
        raise Conflict
    return Entry(found=True, version=written)
