"""The initiator decides about each differing entry (``differences``), and collects what to send and request.

A young entry, or an expiring one that only one side lists, is skipped, and its leaf is unfinished. A young counter or
collection is repaired all the same, because its latest change need not carry a missed one. A handover only sends: it
changes nothing here, and does not wait for writes at the receiver. Local ghosts are stored at once, because a lost
message only leaves a difference for the next session.

The peer evicts a value whose successor we have evicted, because we cannot send that. If we have no ghost either, the
value is evicted only at a position in doubt, and only if we have forgotten writes as recent as the doubt.
"""

from collections import deque

import attrs

from dynacache.common.versioning.hybrid_clock import timestamp_at
from dynacache.common.versioning.layout import KIND_AT
from dynacache.core.repair.anti_entropy.differences import (
    BOTH,
    EVICT,
    LEAVE,
    SEND,
    TELL,
    WANT,
    WITNESS,
    Entry,
    decide,
    pack_entries,
)
from dynacache.core.repair.anti_entropy.session import Session
from dynacache.core.repair.anti_entropy.tree_nodes import PREFIX_BITS, pack_numbers
from dynacache.core.storage.merkle.listing import GHOST, NEAR_MS, REAPED, RESIDENT
from dynacache.core.versioning.records import packed
from dynacache.core.versioning.records.page_diff import is_large
from dynacache.errors import DynacacheError

Side = dict[int, tuple[Entry, bytes | None]]
"""One side's entries by fingerprint, each with its key unless it is a ghost."""


@attrs.define(eq=False)
class Decisions:
    """The outcome of one comparison. ``later`` collects the unfinished leaves."""

    session: Session
    later: set[int]
    records: deque[tuple[int, bytes, bytes]] = attrs.field(factory=deque)
    """(leaf, key, record) to send."""

    wanted: deque[bytes] = attrs.field(factory=deque)
    """The keys of records to request."""

    large: list[bytes] = attrs.field(factory=list)
    """The keys of large collections that both sides hold."""

    _returned: set[bytes] = attrs.field(factory=set)
    """Keys whose merged record was sent back. This happens once, or two sides that cannot agree would loop."""

    _levels: dict[int, int] = attrs.field(factory=dict)
    _peer_ghosts: dict[int, list[Entry]] = attrs.field(factory=dict)
    _successors: dict[int, list[int]] = attrs.field(factory=dict)
    """By partition, a fingerprint and a timestamp in turn. The peer evicts each of these keys if its value is older."""

    def decide(self, partition: int, level: int, mine: Side, theirs: Side, their_watermark: int = 0) -> None:
        """Decide about the differing entries of one partition."""
        session = self.session
        context = session.context
        now_ms = context.port.now_ms
        young_ms = now_ms - context.settings.young_ms
        soon_s = (now_ms + NEAR_MS) // 1000  # the peer may have left these out of its listing
        self._levels[partition] = level
        witness: list[Entry] = []
        our_watermark = context.engine.absence.watermark(partition)
        if their_watermark:
            session.view.watermarked.add(partition)
        for fingerprint in sorted(mine.keys() | theirs.keys()):
            our, our_key = mine.get(fingerprint, (None, None))
            their, their_key = theirs.get(fingerprint, (None, None))
            if their and their_key and self._evict_theirs(partition, their_key, our, their):
                continue
            key = our_key or their_key
            action = decide(our, their)
            only, watermark = (their, our_watermark) if our is None else (our, 0 if their else their_watermark)
            leaf = context.forest.node(partition, level, fingerprint >> 64 - level)
            if only and not (our and their) and self._is_stray_ghost(leaf, only, watermark):
                action = TELL if our else WITNESS
            is_forgotten = only is not None and self._is_below(partition, only, key or b"", watermark)
            if action == LEAVE:
                context.counters.forgotten_differences += watermark > 0
                continue
            if only and key and is_forgotten:
                context.counters.forgotten_differences += 1
                if only.kind == RESIDENT and not session.one_way:
                    self._verify(partition, leaf, key, our)
                elif only.kind == RESIDENT and our is None and self._goes_to_last_owner(partition):
                    self._peer_ghosts.setdefault(partition, []).append(
                        Entry(fingerprint, 0, only.time_ms + 1, 0, REAPED)
                    )
                continue
            context.counters.differences += 1
            sides = [entry for entry in (our, their) if entry is not None]
            if session.one_way:
                # A hot key is always young at the receiver, so do not wait for it. Send ours once, even if theirs is
                # newer, because it may be concurrent.
                sides = [our] if our is not None else []
                action = SEND if action in (WANT, BOTH) and our_key is not None else action
            is_young = any(entry.time_ms > young_ms for entry in sides)
            is_expiring = len(sides) == 1 and 0 < sides[0].expire_s <= soon_s
            if is_young:
                self.later.add(leaf)
            is_skipped = is_expiring or (is_young and not self._accumulates(partition, our_key, their_key))
            if is_skipped or (key is not None and context.is_in_transaction(key)):
                self.later.add(leaf)
            elif our_key is not None and their_key is not None and self._is_large(partition, our_key):
                self.later.add(leaf)
                self.large.append(our_key)
            elif action in (SEND, BOTH):
                self._send(partition, leaf, our_key)
            elif action == TELL and our is not None:
                self._peer_ghosts.setdefault(partition, []).append(our)
            elif session.one_way:
                continue
            elif action == WANT and their_key is not None:
                self.wanted.append(their_key)
            elif action == WITNESS and their is not None:
                witness.append(their)
            elif action == EVICT and our_key is not None:
                context.engine.absence.evict(partition, our_key)
        session.result.gained += context.remember(partition, witness)

    def exchange_whole(self, key: bytes) -> None:
        """Send and request the records of a large collection, because merging it by differences has failed."""
        leaf = self.leaf(key)
        self._send(self.session.context.forest.partition(leaf), leaf, key)
        self.wanted.append(key)

    def orders(self) -> list[list[object]]:
        """Return and clear the ghosts for the peer to store, and the values for it to evict."""
        ghosts = self._peer_ghosts
        successors = self._successors
        return [
            [partition, pack_entries(ghosts.pop(partition, [])), pack_numbers("Q", successors.pop(partition, []))]
            for partition in sorted(ghosts.keys() | successors.keys())
        ]

    def take(self, payload: object) -> None:
        """Merge the peer's records, and queue each result that differs from theirs. A handover ignores them."""
        if not isinstance(payload, list) or len(payload) & 1:
            raise ValueError(f"records: got {payload!r:.80}, expected keys and records in turn")
        if self.session.one_way:
            return
        context = self.session.context
        result = self.session.result
        for index in range(0, len(payload), 2):
            key = payload[index]
            record = payload[index + 1]
            try:
                _, _, back = context.take(key, record)
            except DynacacheError:
                context.counters.refused += 1
                result.refused += 1
                if type(key) is bytes:
                    self.later.add(self.leaf(key))
                continue
            result.gained += 1
            if back is not None and key not in self._returned:
                self._returned.add(key)
                self.records.append((self.leaf(key), key, back))
            elif back is not None:
                self.later.add(self.leaf(key))

    def leaf(self, key: bytes) -> int:
        """Return the leaf of a key, at the level at which its partition was listed."""
        forest = self.session.context.forest
        id_ = forest.id_of(key)
        return forest.leaf_of_id(id_, self._levels.get(id_ >> PREFIX_BITS, 0))

    def _evict_theirs(self, partition: int, key: bytes, our: Entry | None, their: Entry) -> bool:
        """Have the peer evict its value if we have lost a successor of it, and return whether that is so."""
        context = self.session.context
        if their.kind != RESIDENT or partition not in self.session.comparable:
            return False
        if not context.engine.store.may_evict(partition, key):
            return False
        time = self._forgotten_time(partition, key) if our is None else self._evicted_time(partition, key, our)
        if time <= timestamp_at(their.time_ms):
            return False
        context.counters.differences += 1
        self._successors.setdefault(partition, []).extend((their.fingerprint, time))
        if our is not None and our.kind == GHOST:
            self._peer_ghosts.setdefault(partition, []).append(our)
        return True

    def _forgotten_time(self, partition: int, key: bytes) -> int:
        """Return the newest timestamp of a write to a key that is in doubt and may have been forgotten here, or 0."""
        engine = self.session.context.engine
        if not self._is_in_doubt(key) or engine.peek(partition, key) is not None:
            return 0
        time = engine.absence.may_have_held_until(partition, key)
        return time if time >= timestamp_at(self.session.view.doubts.since_ms) else 0

    def _evicted_time(self, partition: int, key: bytes, our: Entry) -> int:
        """Return a timestamp that our entry supersedes if it was evicted, even since it was listed. Otherwise 0.

        Entries have whole milliseconds. Where a write is in doubt, another version of the same one is outdated too.
        """
        if our.kind == REAPED or self.session.context.engine.peek(partition, key) is not None:
            return 0
        return timestamp_at(our.time_ms + 1 if self._is_in_doubt(key) else our.time_ms)

    def _is_in_doubt(self, key: bytes) -> bool:
        return self.session.context.forest.id_of(key) in self.session.view.doubts

    def _is_below(self, partition: int, entry: Entry, key: bytes, watermark: int) -> bool:
        """Return whether the side that lacks an entry may have forgotten it, or a newer one.

        An entry at the watermark may be the one that raised it. Two full stores would send such entries for ever.
        """
        if not watermark or timestamp_at(entry.time_ms) > watermark:
            return False
        return entry.kind != RESIDENT or self.session.context.engine.store.may_evict(partition, key)

    def _is_stray_ghost(self, leaf: int, entry: Entry, watermark: int) -> bool:
        """Return whether a ghost would differ for ever, as it does when the other side has invalidated the value.

        It waits for the leaf's second repair, so that a side which only missed the value can get it from a third owner.
        """
        session = self.session
        if session.one_way or entry.kind != GHOST or timestamp_at(entry.time_ms) <= watermark:
            return False
        unsettled = session.view.unsettled
        return session.leaf_above(leaf) in unsettled or session.context.forest.fold(leaf, 0) in unsettled

    def _goes_to_last_owner(self, partition: int) -> bool:
        """Return whether we leave a single owner behind. It has nobody to ask about a delete that it missed and we
        have forgotten, so it must drop the values that we abstain on."""
        placement = self.session.context.port.placement
        return self.session.one_way and len(placement.new(partition)) == 1 < placement.factor_of(partition)

    def _verify(self, partition: int, leaf: int, key: bytes, our: Entry | None) -> None:
        """Let a read of all owners decide about a value below a watermark: theirs is fetched if a quorum confirms it
        and there is room, and ours is evicted unless one does."""
        context = self.session.context
        if our is None and not context.engine.admission.admits_key(key):
            return
        if our is not None and not context.abstains(self.session.view, partition, our.fingerprint):
            return
        if context.verify is not None and context.can_vote(partition):
            context.counters.verified += 1
            if not context.verify(key):
                self.later.add(leaf)

    def _accumulates(self, partition: int, key: bytes | None, their_key: bytes | None) -> bool:
        """Return whether both sides hold a key, and ours is not a plain value, which a later write replaces."""
        if key is None or their_key is None:
            return False
        record = self.session.context.engine.peek(partition, key)
        return record is not None and record[KIND_AT] == packed.MANY

    def _is_large(self, partition: int, key: bytes) -> bool:
        """Return whether a key is a large collection that a read of both sides can merge by its differences.

        This does not work between two stale replicas, because a read trusts neither.
        """
        context = self.session.context
        view = self.session.view
        if context.reconcile is None or self.session.one_way:
            return False
        if partition in context.engine.stale and partition in view.stale:
            return False
        record = context.engine.peek(partition, key)
        return record is not None and is_large(record)

    def _send(self, partition: int, leaf: int, key: bytes | None) -> None:
        assert key is not None
        record = self.session.context.engine.peek(partition, key)
        if record is None or self.session.context.is_in_transaction(key):
            self.later.add(leaf)  # it has changed since it was listed
        else:
            self.records.append((leaf, key, packed.wire(record)))
