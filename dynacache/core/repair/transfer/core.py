"""The state transfer core, which serves restarts, joins and replacements.

It marks partitions as warming, pulls them page by page from other owners (PULL, PAGE), and completes each by the rules
in ``warming``. A gained partition is marked before anything else happens under the new table. Pages are only merged, so
they may be repeated, late or reordered while writes continue. The rate falls as client load rises. Merging a page may
take several turns, and its pull stays pending until then.

A transfer counts only if it started behind the fence, that is, under the partition's current owners. A restart changes
no owners, so the node instead waits ``settle_s`` for the writes that its previous process acknowledged to reach the
others.
"""

from collections.abc import Callable, Iterator, Mapping, Sequence
from functools import partial
from typing import Any

import attrs
from pyroaring import BitMap

from dynacache.common.placement.placement import Placement
from dynacache.common.versioning.hybrid_clock import timestamp_at
from dynacache.common.wire.messages import PULL
from dynacache.common.wire.peers import Pull, unnumbered
from dynacache.common.wire.positions import CLOCK_AT
from dynacache.config.transfer import TransferConfig
from dynacache.core.events import Message
from dynacache.core.placement.continuity import gained
from dynacache.core.repair.load_meter import LoadMeter
from dynacache.core.repair.ports import Handler, RepairPort
from dynacache.core.repair.replica_state import is_outdated
from dynacache.core.repair.token_bucket import TokenBucket
from dynacache.core.repair.transfer.callbacks import Ended, Fresh, HintsFor
from dynacache.core.repair.transfer.comparison import Comparison
from dynacache.core.repair.transfer.merge import Merger
from dynacache.core.repair.transfer.messages import Outcome, Page, Part, read_page
from dynacache.core.repair.transfer.serve import Server
from dynacache.core.repair.transfer.share import transfer_share
from dynacache.core.repair.transfer.source import PartialTransfer, PendingPull, Source
from dynacache.core.repair.transfer.top_up import Reading, TopUp
from dynacache.core.repair.transfer.warming import Ending, owner_sets
from dynacache.core.repair.transfer.warming_plan import WarmingPlan
from dynacache.core.storage.changes import Repair
from dynacache.core.storage.engine import Engine
from dynacache.core.storage.refill import Refill
from dynacache.core.storage.snapshot import HasRoom, unpack_ghosts
from dynacache.core.storage.walks import advance
from dynacache.core.versioning.records import packed
from dynacache.errors import DynacacheError, InvalidOption
from dynacache.types import NodeId

PROBE_S = 1.0
"""The interval between state probes of a source that is still needed."""
_TURN_S = 0.05
"""The polling interval while there is something to pull. It is shorter than the token bucket's burst."""
_BUSY_S = 0.1
"""The pause after a source reports that it is busy."""
_FULL_S = 5.0
"""The pause after a page did not fit in memory."""
_MIN_PAGE_BYTES = 1_024
"""The smallest page requested, however low the rate."""
_MERGE_COUNT = 1_000
"""The work units that one turn spends on a source's page."""
_WAITING_S = 60.0
"""The interval between warnings that partitions are waiting for an unreachable node."""
_MALFORMED = (DynacacheError, LookupError, TypeError, ValueError, ArithmeticError, AttributeError)

_Merge = Callable[[Source, PendingPull, Page], Iterator[int]]


def _ignore(partition: int, since_ms: int) -> None: ...


def _since(records: list[bytes], time: int) -> list[bytes]:
    """Return the trustworthy versions from a stale source. An older one that is missing here may have been deleted."""
    pairs = zip(records[::2], [packed.since(each, time, with_context=True) for each in records[1::2]], strict=True)
    return [field for key, record in pairs if record is not None for field in (key, packed.wire(record))]


@attrs.define(eq=False)
class Transfer:
    """One node's state transfer.

    ``settle_s`` is how long a write of a failed process can stay in flight. Owners keep every delete for ``keep_ms``,
    and one that another owner lacks for ``stale_after_ms``.
    """

    port: RepairPort
    settings: TransferConfig
    store: Engine
    fresh: Fresh
    hints_for: HintsFor
    has_room_to_send: HasRoom
    settle_s: float = 0.0
    keep_ms: int = 3_600_000
    stale_after_ms: int = 69_120_000
    ended: Ended = _ignore
    """Called with each completed partition, and the hybrid millisecond as of which it is complete."""
    last_syncs_ms: dict[int, int] = attrs.field(factory=dict, kw_only=True)
    """``SyncTimes.last_syncs_ms``, which anti-entropy updates in place."""
    verify: Callable[[bytes], bool] = lambda key: True
    """Starts a read of all owners that fetches a key; returns False when busy."""
    is_handing_over: Callable[[], bool] = lambda: False
    """Whether the store still holds partitions that it is about to drop."""
    has_hints: Callable[[], bool] = attrs.field(default=lambda: True, kw_only=True)
    """Whether the node keeps any hint."""
    meter: LoadMeter = attrs.field(factory=LoadMeter, kw_only=True)
    """Its job is serving and merging pages."""
    refill: Refill = attrs.field(default=attrs.Factory(lambda self: Refill(self.store), takes_self=True))
    sources: dict[NodeId, Source] = attrs.field(init=False, factory=dict)
    plan: WarmingPlan = attrs.field(init=False)
    server: Server = attrs.field(init=False)
    comparison: Comparison = attrs.field(init=False)
    merger: Merger = attrs.field(init=False)
    top_up: TopUp = attrs.field(init=False)
    bytes_in: int = attrs.field(init=False, default=0)
    pages_in: int = attrs.field(init=False, default=0)
    malformed: int = attrs.field(init=False, default=0)
    failures: int = attrs.field(init=False, default=0)
    begun_again: int = attrs.field(init=False, default=0)
    _bucket: TokenBucket = attrs.field(init=False)
    _not_before_s: float = attrs.field(init=False, default=float("-inf"))
    _memory_ms: int = attrs.field(init=False, default=0)  # a previous process may have held anything older
    _first_partition: int = attrs.field(init=False, default=0)
    """Each member starts elsewhere, so that full nodes do not all leave out the same keys."""
    _bytes_before: int = attrs.field(init=False, default=0)
    _no_room_logged: int = attrs.field(init=False, default=0)
    _blocked_noted_s: float = attrs.field(init=False, default=float("-inf"))
    _begun: list[tuple[int, str]] = attrs.field(init=False, factory=list)
    """Started transfers that are not logged yet, because a node has no effects before its first turn."""
    _waiting_noted_s: float = attrs.field(init=False, default=float("-inf"))

    def __attrs_post_init__(self) -> None:
        rate = self.settings.bytes_per_s
        self._bucket = TokenBucket(rate)
        self.server = Server(
            self.port,
            self.settings,
            self.store,
            self.refill,
            self.hints_for,
            self.has_room_to_send,
            TokenBucket(rate),
            self.last_syncs_ms,
            self.meter,
        )
        self.merger = Merger(self.port, self.store, self.refill, self.fresh, self.has_hints)
        self.top_up = TopUp(
            self.port, self.store, self.refill, self.sources, self.fresh, self.verify, self.is_handing_over
        )
        self.plan = WarmingPlan(self.port, self.settings, self.store, self.sources, self._ended, self.stale_after_ms)
        self.comparison = Comparison(self.store, self.plan)
        self._follow(self.port.placement)

    @property
    def handlers(self) -> Mapping[int, Handler]:
        return {PULL: self.server.serve}

    # Queries and commands

    def start_empty(self) -> None:
        """Mark every owned partition as warming, because the process started without data."""
        self._start(self.port.placement.owned_by(self.port.node_id), "the node started without memory")

    def resume(self, partitions: BitMap, recent: BitMap, synced_ms: Sequence[int]) -> None:
        """Fetch what is missing from partitions that were loaded from disk. ``recent`` lack only recent changes."""
        if partitions:
            self._start(partitions, "the data directory may lack acknowledged writes")
            self.plan.loaded = BitMap(partitions)
            self.plan.recent = recent & partitions
            self.plan.synced_ms.update({partition: synced_ms[partition] for partition in partitions})

    def _start(self, partitions: BitMap, reason: str) -> None:
        self._not_before_s = self.port.now_s + self.settle_s
        self._memory_ms = self.port.now_ms + int(self.settle_s * 1000)
        self.begin(partitions, reason)

    def begin(self, partitions: BitMap, reason: str) -> None:
        """Mark partitions as warming, and fetch them from the other owners."""
        mine = partitions & self.port.placement.owned_by(self.port.node_id)
        if not mine:
            return
        if not self.store.warming:
            self._bytes_before = self.bytes_in
        self.plan.add(mine)
        self._begun.append((len(mine), reason))
        self._waiting_noted_s = self.port.now_s

    def is_complete(self, partition: int) -> bool:
        """Return whether a replica is neither warming nor stale."""
        return partition not in self.store.warming and partition not in self.store.stale

    def has_nothing_yet(self) -> bool:
        """Return whether every partition is warming, and data is still to come from a node that is not dead."""
        if self.port.placement.owned_by(self.port.node_id) - self.store.warming:
            return False
        reachable = (source for source in self.sources.values() if source.is_up)
        return any((self.store.warming & source.owned) - source.merged for source in reachable)

    def needs(self, peer: NodeId) -> bool:
        """Return whether a partition that a running peer owns is incomplete, and not just waiting for a dead owner."""
        if peer not in self.sources:
            return False
        shared = self.sources[peer].owned
        if shared & self.top_up.todo:
            return True
        warming = self.store.warming & shared
        with_dead_owner = BitMap()
        for source in self.sources.values():
            is_running = source.is_up or source.node_id == peer
            if not is_running:
                with_dead_owner |= source.owned
            elif (warming & source.owned) - source.merged:
                return True
        return bool(warming - with_dead_owner)

    def set_limit(self, bytes_per_s: int) -> None:
        """Set the rate limit for pulling and serving, until the process exits."""
        if type(bytes_per_s) is not int or bytes_per_s <= 0:
            raise InvalidOption(f"handoff limit: got {bytes_per_s!r}, expected a number of bytes a second above 0")
        self._bucket.rate_per_s = self.server.bucket.rate_per_s = bytes_per_s

    def progress(self) -> dict[str, object]:
        """Return the progress of the current transfer."""
        plan = self.plan
        left = len(self.store.warming)
        elapsed_s = self.port.now_s - plan.started_s if left else 0.0
        return {
            "partitions_left": left,
            "partitions_done": plan.done,
            "bytes_in": self.bytes_in - self._bytes_before,
            "bytes_out": self.server.bytes_out,
            "elapsed_s": round(elapsed_s, 3),
            "left_s": round(elapsed_s / plan.done * left, 1) if left and plan.done else None,
            "limit_bytes_per_s": int(self._bucket.rate_per_s),
            "sources": {name: source.bytes_in for name, source in self.sources.items() if source.bytes_in},
            "waiting_for": plan.waiting_for(),
            "no_room": self.merger.no_room,
            "blocked": self.merger.did_not_fit,
            "pullers": self.server.open_count,
        }

    # The ``Core`` interface

    def table_changed(self, before: Placement, after: Placement) -> None:
        """Start on gained partitions, drop lost ones, and restart those whose owners changed."""
        node_id = self.port.node_id
        had = before.owned_by(node_id)
        owned = after.owned_by(node_id)
        self.plan.table_changed(before, after)
        self.top_up.table_changed(before, after)
        self._follow(after)
        self.server.owners_changed()
        for partition in self.store.warming - owned:
            self.plan.remove(partition)
        for partition in self.store.warming & owned:
            if owner_sets(before, partition, node_id) != owner_sets(after, partition, node_id):
                self.plan.forget(partition)
        new = gained(before, after, node_id, self._memory_ms)
        for partition in new:
            if partition not in had or node_id in before.old(partition):
                self._discard_old_data(partition)
        self.begin(new, "new partitions")

    def tick(self) -> None:
        self.meter.measure(self.port.now_s)
        self.server.tick()
        for source in self.sources.values():
            up = self.port.is_up(source.node_id)
            if up != source.is_up:
                source.linked(up)
                self.plan.linked(source)
        self._advance()
        self._log_progress()

    def next_due_s(self) -> float:
        due_s = self.server.next_due_s()
        if not self.store.warming:
            return min(due_s, self.port.now_s + _TURN_S) if self.top_up.todo else due_s
        if self.plan.is_behind or any(each.asked and each.asked.merging for each in self.sources.values()):
            return self.port.now_s
        return min(due_s, self.port.now_s + self._pause_s())

    def statistics(self) -> Mapping[str, object]:
        endings = self.plan.endings
        return {
            "partitions_left": len(self.store.warming),
            "partitions_filled": sum(endings.values()),
            "filled_from_displaced": endings[Ending.DISPLACED],
            "filled_from_quorum": endings[Ending.QUORUM],
            "memory_lost": endings[Ending.EVERYONE],
            "bytes_in": self.bytes_in,
            "bytes_out": self.server.bytes_out,
            "pages_in": self.pages_in,
            "pages_out": self.server.pages,
            "snapshots": self.server.open_count,
            "snapshots_lost": self.server.snapshots_lost,
            "pulls_refused": self.server.refused,
            "pulls_failed": self.failures,
            "pages_malformed": self.malformed,
            "partitions_begun_again": self.begun_again,
            "pages_not_fitting": self.merger.did_not_fit,
            "records_left_out": self.merger.left_out,
        }

    # Requests

    def _advance(self) -> None:
        for source in self.sources.values():
            if not (source.asked and source.asked.merging):
                continue
            with self.meter.working():
                is_merged = advance(source.asked.merging, _MERGE_COUNT) < _MERGE_COUNT
            if is_merged:
                source.asked = None
            else:
                self.port.call_soon(self._advance)
        if not self.store.warming:
            self._ask_for_top_up()
            return
        self.plan.step()
        active = sum(1 for source in self.sources.values() if source.asked is not None and source.asked.named)
        share = transfer_share(self.port, self.meter)
        self._bucket.share = share
        for source in self.sources.values():
            if source.asked is not None or not source.is_up or self.port.now_s < source.not_before_s:
                continue
            source.bucket.share = share
            chosen, limit_bytes = self._choose(source) if active < self.settings.sources_limit else ([], 0)
            if chosen and not self.store.replica.catch_up():
                return
            if chosen or self._is_probe_due(source):
                active += bool(chosen)
                with self.meter.working():
                    fields = self.comparison.fields(source, chosen)
                self._pull(source, fields, limit_bytes, self._take_parts)

    def _choose(self, source: Source) -> tuple[list[int], int]:
        """Return the partitions to pull from a source now, and the size limit."""
        now_s = self.port.now_s
        if now_s < self._not_before_s or not source.has_reported:
            return [], 0
        limit = self._allowed_bytes(source)
        if not limit:
            return [], 0
        busy = BitMap(self.store.purges.running)  # A purge would have to remember each record that arrives.
        for other in self.sources.values():
            if other is not source and (other.asked is not None or other.begun):
                busy |= other.taking
        return source.choose(busy, self._first_partition), limit

    def _allowed_bytes(self, source: Source) -> int:
        """Return the size of the page that the rate limits allow now, or 0."""
        now_s = self.port.now_s
        limit = source.page_bytes(self.settings.page_bytes)
        room = min(self._bucket.available(now_s), source.bucket.available(now_s))
        cost = source.cost_bytes(limit)
        if self._bucket.wait_s(cost) or source.bucket.wait_s(cost):
            return 0
        return max(_MIN_PAGE_BYTES, min(limit, limit * room // cost))

    def _ask_for_top_up(self) -> None:
        if not self.top_up.todo or any(each.asked for each in self.sources.values()):
            return
        reading = self.top_up.next_reading()
        if reading is None:
            return
        source = self.sources[reading.owners[0]]
        self._bucket.share = source.bucket.share = transfer_share(self.port, self.meter)
        limit_bytes = self._allowed_bytes(source)
        if limit_bytes and self.port.now_s >= source.not_before_s:
            wanted = [[reading.partition, reading.cursor, 0]]
            self._pull(source, {"wanted": wanted}, limit_bytes, partial(self._take_top_up, reading))

    def _is_probe_due(self, source: Source) -> bool:
        if not source.has_reported:
            return bool(source.owned & self.store.warming) or self.plan.waits_for_hints
        awaited = bool(source.todo or source.waited) or self.plan.waits_for_hints
        return awaited and self.port.now_s >= source.heard_s + PROBE_S

    def _pull(self, source: Source, fields: dict[str, Any], limit_bytes: int, merge: _Merge) -> None:
        cost = source.cost_bytes(limit_bytes)
        self._bucket.take(cost)
        source.bucket.take(cost)
        named = frozenset(partition for partition, _, _ in fields["wanted"])
        on_page = partial(self._on_page, merge)
        source.asked = asked = PendingPull(
            source, named, BitMap(named), cost, self.port.now_ms, self.port.now_s, on_page, self._on_failure
        )
        pull = unnumbered(Pull, digest=self.port.digest, limit_bytes=max(1, limit_bytes), **fields)
        self.port.ask(source.node_id, pull, asked, self.settings.pull_timeout_ms)

    # Replies

    def _on_page(self, merge: _Merge, asked: PendingPull, message: Message) -> None:
        source = asked.source
        if self.sources.get(source.node_id) is not source:
            self._settle(asked, 0)
            return
        try:
            with self.meter.working():
                page = read_page(message, asked.named, self.port.placement)
            if message[CLOCK_AT] > self.port.hybrid:
                raise ValueError(f"clock {message[CLOCK_AT]} of the source: further ahead than is allowed")
        except _MALFORMED as error:
            self.malformed += 1
            self.port.note("transfer.malformed", "warning", source=source.node_id, reason=str(error))
            self._fail(asked)
        else:
            self._take(source, asked, page)
            source.asked, asked.merging = asked, merge(source, asked, page)
        self._advance()

    def _on_failure(self, asked: PendingPull) -> None:
        self.failures += 1
        self._fail(asked)

    def _fail(self, asked: PendingPull) -> None:
        self._settle(asked, 0)
        asked.source.failed(self.port.now_s)
        if not asked.source.is_usable:
            self.plan.linked(asked.source)

    def _settle(self, asked: PendingPull, cost_bytes: int) -> None:
        """Correct the reserved tokens to the actual cost."""
        self._bucket.take(cost_bytes - asked.reserved_bytes)
        asked.source.bucket.take(cost_bytes - asked.reserved_bytes)

    def _take(self, source: Source, asked: PendingPull, page: Page) -> None:
        self._settle(asked, page.cost_bytes)
        if asked.named:
            source.took(self.port.now_s - asked.asked_s, self.port.now_s, page.cost_bytes)
        self.pages_in += 1
        self.bytes_in += page.size_bytes
        source.bytes_in += page.size_bytes
        source.served(len(asked.named), page)
        self.plan.heard(*source.heard(page, self.port.now_s))

    def _take_top_up(self, reading: Reading, source: Source, asked: PendingPull, page: Page) -> Iterator[int]:
        for part in page.parts:
            if part.outcome is Outcome.BUSY:
                source.not_before_s = self.port.now_s + _BUSY_S
            else:
                with self.store.store.hooks.repairing(Repair.TRANSFER, source.node_id):
                    self.top_up.take(reading, page, part)
            yield 1

    def _take_parts(self, source: Source, asked: PendingPull, page: Page) -> Iterator[int]:
        """Merge a page in steps. A part is abandoned as soon as its partition restarts or stops warming."""
        for part in page.parts:
            steps = self._take_part(source, asked, page, part)
            while part.partition in asked.counted and (work := next(steps, None)) is not None:
                yield work

    def _take_part(self, source: Source, asked: PendingPull, page: Page, part: Part) -> Iterator[int]:
        partition = part.partition
        if part.outcome is Outcome.LOST:
            self.begun_again += 1
            source.begun.pop(partition, None)
            return
        if part.outcome is Outcome.BUSY:
            source.not_before_s = self.port.now_s + _BUSY_S
            return
        begun = source.begun.pop(partition, None)
        if begun is None:
            complete = partition not in page.warming and partition not in page.stale
            begun = PartialTransfer(0, complete, asked.since_ms)
        if partition in page.stale and self._is_more_current(partition, page):
            records = _since(part.records, timestamp_at(self.port.now_ms - self.stale_after_ms))
            part = attrs.evolve(part, records=records, uses=b"")
        is_first = not self.plan.has_had_source(partition)
        yield from self.refill.take_ghosts(partition, unpack_ghosts(part.ghosts), is_first)
        refused = self.merger.refused
        is_handover = source.node_id not in self.port.placement.new(partition)
        with self.store.store.hooks.repairing(Repair.TRANSFER, source.node_id):
            merged = self.merger.merge(part, begun, is_first=is_first, is_handover=is_handover)
        if self.merger.refused > refused and partition in page.stale:
            begun = attrs.evolve(begun, lacking=True)
        if not merged:
            source.not_before_s = self.port.now_s + _FULL_S
            if self.port.now_s >= self._blocked_noted_s + _WAITING_S:
                self._blocked_noted_s = self.port.now_s
                self.port.note("transfer.blocked", "error", source=source.node_id)
        elif part.outcome is Outcome.MORE:
            source.begun.clear()
            source.begun[partition] = attrs.evolve(begun, cursor=part.cursor, position=part.position)
        else:
            yield from self.merger.take_watermark(part, begun)
            self.plan.merged(source, partition, begun)

    def _is_more_current(self, partition: int, page: Page) -> bool:
        """Return whether this replica may have forgotten deletes that a stale source has missed."""
        if partition in self.plan.recent and partition not in self.store.stale:
            return True
        return is_outdated(page.last_syncs_ms.get(partition), self.last_syncs_ms.get(partition), self.stale_after_ms)

    # Housekeeping

    def _follow(self, placement: Placement) -> None:
        """Keep one source for each other member."""
        node_id = self.port.node_id
        members = dict.fromkeys(name for owners in placement.write_owners_by_partition for name in owners)
        members.pop(node_id, None)
        rank = sum(name < node_id for name in members)
        self._first_partition = placement.table.partition_count * rank // (len(members) + 1)
        for name in [name for name in self.sources if name not in members]:
            del self.sources[name]
        mine = placement.owned_by(node_id)
        for name in members:
            owned = placement.owned_by(name) & mine
            known = self.sources.get(name)
            if known is None:
                self.sources[name] = Source(name, TokenBucket(self.settings.source_bytes_per_s), owned)
            else:
                known.owned = owned

    def _discard_old_data(self, partition: int) -> None:
        """Discard old data from an earlier period of ownership, whose deletes the other owners may have forgotten."""
        if self.store.store.count_of(partition):
            self.store.replica.discard_older(partition, self.port.now_ms - self.keep_ms)

    def _log_progress(self) -> None:
        """Log started transfers and, periodically, the unreachable nodes that partitions are waiting for."""
        for partitions, reason in self._begun:
            self.port.note("memory.warming", partitions=partitions, reason=reason)
        self._begun.clear()
        if self.store.warming and self.port.now_s >= self._waiting_noted_s + _WAITING_S:
            self._waiting_noted_s = self.port.now_s
            unreachable = {name: count for name, count in self.plan.waiting_for().items() if not self.port.is_up(name)}
            if unreachable:
                self.port.note("memory.waiting", "warning", partitions_by_node=unreachable)

    def _ended(self, partition: int, since_ms: int) -> None:
        self.ended(partition, since_ms)
        if self.store.warming:
            return
        plan = self.plan
        self.port.note(
            "memory.complete",
            partitions=plan.done,
            seconds=round(self.port.now_s - plan.started_s, 3),
            bytes=self.bytes_in - self._bytes_before,
            memory_lost=plan.lost,
        )
        if entries := self.merger.no_room - self._no_room_logged:
            self._no_room_logged += entries
            self.port.note("transfer.no_room", "warning", entries=entries)

    def _pause_s(self) -> float:
        """Return the time until the next tick. Even with a pull in flight, another source may become ready."""
        now_s = self.port.now_s
        pause_s = PROBE_S
        for source in self.sources.values():
            if source.todo and source.is_up:
                later_s = max(source.not_before_s, self._not_before_s) - now_s
                pause_s = min(pause_s, max(later_s, _TURN_S))
        return pause_s
