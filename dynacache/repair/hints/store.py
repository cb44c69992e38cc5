"""Stores hints: records kept for unreachable owners (Dynamo, section 4.6).

There is one hint per target and key, and later records are merged into it. Size is limited per target and per node.
A hint that does not fit is refused, never accepted and dropped. Reads find hints, but anti-entropy and eviction do
not.

Only the most recently written hint of a key keeps the flag that lets this process reuse its actor.
"""

from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from itertools import islice
from typing import Any

import attrs

from dynacache.config.hints import HintConfig
from dynacache.errors import DynacacheError, Overloaded
from dynacache.types import NodeId
from dynacache.versioning import packed
from dynacache.versioning.kernel import covers
from dynacache.versioning.layout import decode

HINT_OVERHEAD_BYTES = 200
"""The memory of a hint without its key and record."""

SCAN_LIMIT = 2_000
"""Hints per target that one call of ``ending`` examines."""


@attrs.define(eq=False)
class Hint:
    """One record for one absent owner."""

    partition: int
    record: bytes
    stored_ms: int
    counted: bool
    queued: bool = False
    """It waits to be offered to all owners."""


@attrs.define(eq=False)
class HintStore:
    """Hints by target."""

    settings: HintConfig
    uninvalidated: Callable[[bytes, bytes], bytes | None] = lambda _, record: record
    """Returns a record without its invalidated versions, or None."""
    _by_target: dict[NodeId, dict[bytes, Hint]] = attrs.field(factory=dict)
    _bytes_by_target: dict[NodeId, int] = attrs.field(factory=dict)
    total_bytes: int = 0
    on_change: Callable[[NodeId, bytes, Hint | None], None] | None = None
    """Called with the target, the key and the hint, or None, after each change."""
    on_merge: Callable[[NodeId, bytes, bytes | None, bool, int], None] | None = None
    """Called after a merge with the target, the key, the old record, whether the new one was minted here, and now."""
    on_drop: Callable[[NodeId, bytes, bytes | None, bool], None] | None = None
    """Called with the target, the key, what is left of the record, and whether the rest was invalidated."""

    def add(
        self,
        target: NodeId,
        partition: int,
        key: bytes,
        record: bytes,
        now_ms: int,
        *,
        counted: bool,
        age_ms: int = 0,
    ) -> bool:
        """Merge a record, ``age_ms`` old, into the hint for ``target``. Return False if there is no room.

        A record created here already includes what ``find`` returned, so it replaces the hint.
        """
        minted = bool(record[0] & packed.OWN_BASE)
        hints = self._by_target.setdefault(target, {})
        known = hints.get(key)
        try:
            merged, grown = self._joined(known, key, record, now_ms)
        except Overloaded:
            return False
        if grown > 0 and not self._room(target, grown, known is None):
            if not hints:
                del self._by_target[target]
            return False
        before = None if known is None else known.record
        if known is None:
            hints[key] = Hint(partition, merged, now_ms - age_ms, counted)
        else:
            known.record = merged
            known.counted = known.counted or counted
        self._account(target, key, grown)
        if minted and len(self._by_target) > 1:
            self._disown(key, target)
        if self.on_merge is not None:
            self.on_merge(target, key, before, minted, now_ms)
        return True

    def admits(self, target: NodeId, records: Sequence[tuple[bytes, bytes]], now_ms: int) -> bool:
        """Return whether ``add`` will accept all these records, which have distinct keys, in this order.

        Their total size is not enough: a hint that grows must fit before a later one shrinks.
        """
        hints = self._by_target.get(target, {})
        fresh = sum(key not in hints for key, _ in records)
        if fresh and len(hints) + fresh > self.settings.target_limit_count:
            return False
        total = 0
        for key, record in records:
            try:
                grown = self._joined(hints.get(key), key, record, now_ms)[1]
            except Overloaded:
                return False
            total += grown
            if grown > 0 and not self._room(target, total, False):
                return False
        return True

    def refresh(self, key: bytes, record: bytes, now_ms: int, held: bytes | None = None) -> None:
        """Merge a newer record into the existing hints for its key, as far as there is room.

        Otherwise replay could resurrect an overwritten value once its successor has been evicted everywhere.

        Two records are skipped. One is a delta made for the local replica (``sketches.gain``): its clock would tell the
        hint that the members it omits were removed. The other is a late write that ``held``, the local collection,
        supersedes: the hint would adopt its TTL.
        """
        if packed.is_partial(record) and record[3]:
            return
        for target, hints in self._by_target.items():
            known = hints.get(key)
            if known is None or (held is not None and _would_resurrect(known.record, record, held)):
                continue
            try:
                merged = self._merge(key, known.record, packed.strip_local(record), now_ms)
            except DynacacheError:
                continue  # a clock at its limit: the hint stays as it is
            grown = len(merged) - len(known.record)
            if grown <= 0 or self._room(target, grown, False):
                before, known.record = known.record, merged
                self._account(target, key, grown)
                if self.on_merge is not None and merged is not before:
                    self.on_merge(target, key, before, False, now_ms)

    def find(self, key: bytes, now_ms: int) -> bytes | None:
        """Return the merge of all hints for a key, or None."""
        found: bytes | None = None
        for hints in self._by_target.values():
            hint = hints.get(key)
            left = None if hint is None else self.left(key, hint.record, now_ms)
            if left is None:
                continue
            if found is None:
                found = left
                continue
            if left[0] & packed.OWN_BASE:
                found, left = left, found
            with suppress(Overloaded):  # deltas are never pruned, so their clocks may not fit together
                found = packed.merge(found, left)
        return found

    def batch(self, target: NodeId, count: int, size_bytes: int) -> list[tuple[bytes, Hint]]:
        """Return the oldest hints for ``target``: at most ``count``, about ``size_bytes``, at least one if any."""
        found: list[tuple[bytes, Hint]] = []
        for key, hint in self._by_target.get(target, {}).items():
            found.append((key, hint))
            size_bytes -= len(hint.record)
            if len(found) >= count or size_bytes <= 0:
                break
        return found

    def delivered(self, target: NodeId, key: bytes, record: bytes) -> bool:
        """Remove a hint if it still is the record that was delivered; returns whether it was removed."""
        hint = self._by_target.get(target, {}).get(key)
        if hint is None or hint.record != record:
            return False
        self.remove(target, key)
        return True

    def remove(self, target: NodeId, key: bytes) -> None:
        """Remove a hint if it exists."""
        hints = self._by_target.get(target, {})
        hint = hints.pop(key, None)
        if hint is None:
            return
        self._account(target, key, -(len(key) + len(hint.record) + HINT_OVERHEAD_BYTES))
        if not hints:
            del self._by_target[target]
            del self._bytes_by_target[target]
        if self.on_drop is not None:
            self.on_drop(target, key, None, False)

    def ending(self, now_ms: int, before_end_ms: int, count: int) -> list[tuple[NodeId, bytes, Hint]]:
        """Return up to ``count`` unqueued hints with at most ``before_end_ms`` of their lifetime left, oldest first."""
        found: list[tuple[NodeId, bytes, Hint]] = []
        newest_ms = now_ms + before_end_ms - self.settings.lifetime_ms
        for target, hints in self._by_target.items():
            for key, hint in islice(hints.items(), SCAN_LIMIT):
                if len(found) >= count:
                    return found
                if hint.stored_ms > newest_ms:
                    break
                if not hint.queued:
                    found.append((target, key, hint))
        return found

    def get(self, target: NodeId, key: bytes) -> Hint | None:
        """Return one hint, None if there is none."""
        return self._by_target.get(target, {}).get(key)

    def of_key(self, key: bytes) -> list[tuple[NodeId, Hint]]:
        """Return the hints of a key by target."""
        return [(target, hints[key]) for target, hints in self._by_target.items() if key in hints]

    def left(self, key: bytes, record: bytes, now_ms: int) -> bytes | None:
        """Return a record without its invalidated versions, or None.

        A collection or counter also loses its expired ones: it lives as long as its newest write, so a merge would
        revive them.
        """
        valid = self.uninvalidated(key, record)
        return valid if valid is None or record[1] != packed.MANY else packed.clean(valid, now_ms)

    def revalidate(self, target: NodeId, key: bytes) -> bool:
        """Remove what has been invalidated from a hint. Return whether the hint still exists."""
        hint = self.get(target, key)
        if hint is None:
            return False
        valid = self.uninvalidated(key, hint.record)
        if self.on_drop is not None and valid is not hint.record:
            self.on_drop(target, key, valid, True)
        if valid is None:
            self.remove(target, key)
            return False
        if valid is not hint.record:
            grown, hint.record = len(valid) - len(hint.record), valid
            self._account(target, key, grown)
        return True

    def keys(self, target: NodeId) -> list[bytes]:
        """Return the keys of a target's hints, oldest first."""
        return list(self._by_target.get(target, ()))

    def summary(self, now_ms: int) -> list[dict[str, Any]]:
        """Return count, bytes and age of the oldest (ms) of each target's hints."""
        return [
            {
                "target": target,
                "hints": len(hints),
                "bytes": self._bytes_by_target[target],
                "oldest_age_ms": max(0, now_ms - next(iter(hints.values())).stored_ms),
            }
            for target, hints in self._by_target.items()
        ]

    def targets(self) -> list[NodeId]:
        """Return the owners for whom hints are kept."""
        return list(self._by_target)

    def counts(self) -> dict[NodeId, int]:
        """Return the number of hints for each absent owner."""
        return {target: len(hints) for target, hints in self._by_target.items()}

    def items(self) -> Iterator[tuple[NodeId, bytes, Hint]]:
        """Yield every hint."""
        for target, hints in self._by_target.items():
            for key, hint in hints.items():
                yield target, key, hint

    def recount_bytes(self) -> int:
        """Return what ``total_bytes`` must be, computed afresh."""
        return sum(len(key) + len(hint.record) + HINT_OVERHEAD_BYTES for _, key, hint in self.items())

    def _disown(self, key: bytes, minted_for: NodeId) -> None:
        """Stop the key's other hints from reusing this process's actor: their clocks lack the newest version."""
        for target, hints in self._by_target.items():
            hint = hints.get(key)
            if hint is not None and target != minted_for:
                hint.record = packed.strip_local(hint.record)

    def _room(self, target: NodeId, grown: int, is_new: bool) -> bool:
        settings = self.settings
        if is_new and len(self._by_target[target]) >= settings.target_limit_count:
            return False
        within_target = self._bytes_by_target.get(target, 0) + grown <= settings.target_limit_bytes
        return within_target and self.total_bytes + grown <= settings.limit_bytes

    def _account(self, target: NodeId, key: bytes, grown: int) -> None:
        self._bytes_by_target[target] = self._bytes_by_target.get(target, 0) + grown
        self.total_bytes += grown
        if self.on_change is not None:
            self.on_change(target, key, self.get(target, key))

    def _joined(self, known: Hint | None, key: bytes, record: bytes, now_ms: int) -> tuple[bytes, int]:
        """Return a hint's record after merging, and by how many bytes it grows. Raises ``Overloaded``."""
        if known is None:
            return record, len(key) + len(record) + HINT_OVERHEAD_BYTES
        merged = record if record[0] & packed.OWN_BASE else self._merge(key, known.record, record, now_ms)
        return merged, len(merged) - len(known.record)

    def _merge(self, key: bytes, held: bytes, incoming: bytes, now_ms: int) -> bytes:
        left, coming = self.left(key, held, now_ms), self.left(key, incoming, now_ms)
        if left is None:
            return incoming
        return left if coming is None else packed.merge(left, coming)


def _would_resurrect(hinted: bytes, record: bytes, held: bytes) -> bool:
    """Return whether a record that ``held`` supersedes has a version that the hint has not seen."""
    versions = decode(record).dots.keys()
    if not versions.isdisjoint(decode(held).dots):
        return False
    seen = decode(hinted)
    return not all(covers(seen, dot) for dot in versions)
