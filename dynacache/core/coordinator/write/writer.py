"""Replicates new versions, and serves the plain set.

A write is stored on the coordinator first, which counts as one acknowledgement. It then joins the turn's messages
to the other owners, and ``flush`` sends them. A version is created only when enough replicas are
reachable and there is room for it, so an ``UnavailableError`` always means that nothing was changed.
"""

from collections.abc import Callable
from typing import Final

import attrs

from dynacache.common.versioning.layout import KIND_AT
from dynacache.common.wire import lost_owners
from dynacache.common.wire.messages import DONE, FLAG_METADATA, FLAG_RECEIPT
from dynacache.common.wire.metadata import META_RECEIPT, META_SESSION_MARK
from dynacache.common.wire.peers import CHECK_DELETE, CHECK_TTL, SEND_THE_REQUEST
from dynacache.common.wire.positions import DONE_METADATA_AT
from dynacache.common.wire.requests import RID_AT
from dynacache.core.coordinator.local.fills import PlainFill
from dynacache.core.coordinator.local.store import LocalStore
from dynacache.core.coordinator.push.key_events import KeyEvents
from dynacache.core.coordinator.read.reply import metadata_of
from dynacache.core.coordinator.read.sessions import mark_of
from dynacache.core.coordinator.write.conflicts import is_overwritten, request_for, supersede
from dynacache.core.coordinator.write.group import (
    BULK_BYTES,
    GROUP_LIMIT_BYTES,
    WRITE_BYTES,
    GroupOptions,
    Outbox,
    WriteGroup,
)
from dynacache.core.coordinator.write.minting import Minting
from dynacache.core.coordinator.write.missed import MissedWrites
from dynacache.core.coordinator.write.operation_ids import OperationIds
from dynacache.core.coordinator.write.quorum import Quorum
from dynacache.core.coordinator.write.write import Answer, UnsyncedWrite, Write
from dynacache.core.datatypes.reading import read
from dynacache.core.events import ConnectionId, Message
from dynacache.core.runtime.cluster_view import ClusterView
from dynacache.core.runtime.in_flight import InFlight, Promotion
from dynacache.core.runtime.routes import Route
from dynacache.core.runtime.turn import NO_CLIENT, Turn
from dynacache.core.storage.records import is_tombstone
from dynacache.core.versioning.records import packed
from dynacache.errors import DiskFailed, DynacacheError, NotEnoughReplicas, Unconfirmed
from dynacache.types import Level

_QUORUM: Final = int(Level.QUORUM)
_SPREAD_TIMEOUT_MS: Final = 1_000

PlainSet = tuple[int, bytes, int, Route, int, bytes, int, bytes | None]
"""Request id, key, partition, route, payload flags, payload, TTL in ms and operation id."""


@attrs.define(eq=False)
class Writer:
    """Collects this turn's writes into groups."""

    turn: Turn
    cluster: ClusterView
    local: LocalStore
    in_flight: InFlight
    key_events: KeyEvents
    operations: OperationIds
    forward_again: Callable[[ConnectionId, Message, int], None] | None = None
    """Forwards a write that has been applied here already, given its timeout in ms."""
    minting: Minting = attrs.field(init=False)
    outbox: Outbox = attrs.field(init=False)
    groups: dict[tuple[object, ...], WriteGroup] = attrs.field(init=False)

    def __attrs_post_init__(self) -> None:
        self.minting = Minting(self.local, self.key_events)
        missed = MissedWrites(self.turn, self.cluster, self.local)
        self.outbox = Outbox(self.turn, self.cluster, self.in_flight, missed, self._restart, self._rewrite)
        self.groups = self.outbox.groups

    def set(
        self,
        connection: ConnectionId,
        plain: PlainSet,
        level: int,
        timeout_ms: int,
        is_described: bool = False,
        fill: PlainFill | None = None,
    ) -> None:
        """Overwrite the local record without reading a quorum. ``is_described`` adds metadata to the reply."""
        rid, key, partition, route, flags, payload, ttl_ms, write_id = plain
        in_flight = self.in_flight
        if route.write_needed[level] < 0 or len(in_flight.pending) >= in_flight.settings.pending_limit:
            self.check(route, level)
        # Metadata needs a new version, because the local record may no longer be the first attempt's.
        is_retry = write_id is not None and self.operations.recall(write_id, key) and not is_described
        if is_retry and self.repeat(connection, rid, key, partition, route, level, timeout_ms):
            return
        sent = self.minting.put(route, partition, key, flags, payload, ttl_ms, fill)
        if write_id is not None:
            self.operations.remember_recalled()
        reply: Message = (DONE, rid, True)
        if is_described:
            now_ms = self.turn.now_ms
            reply = (*reply, metadata_of(sent, read(sent, now_ms), key, now_ms))
        self._start(route, partition, [key, sent], level, timeout_ms, (connection, reply), level == _QUORUM)

    def repeat(
        self,
        connection: ConnectionId,
        rid: int,
        key: bytes,
        partition: int,
        route: Route,
        level: int,
        timeout_ms: int,
        was_found: bool | None = None,
    ) -> bool:
        """Answer a retried operation by replicating the local record again. Return False if there is none.

        ``was_found`` is what a delete has found here. Its first attempt may have lost to a rival, so owners vote again.
        """
        stored = self.local.load(route, partition, key)
        if stored is None:
            return False
        self.turn.counters.retried_operations += 1
        record = packed.wire(stored)
        needs_votes = bool(was_found) and self._may_have_rivals(record, level)
        has_rival = needs_votes and record[KIND_AT] == packed.MANY
        reply = (DONE, rid, was_found is not False and not has_rival)
        check = CHECK_DELETE if needs_votes else False
        self._start(route, partition, [key, record], level, timeout_ms, (connection, reply), check)
        return True

    def _may_have_rivals(self, record: bytes, level: int) -> bool:
        """Return whether a record is a delete on which the owners vote (``rival_deletes``)."""
        return level >= _QUORUM and is_tombstone(record)

    def spread(self, partition: int, key: bytes, record: bytes) -> None:
        """Replicate a record that no client waits for."""
        route = self.cluster.routes.route(partition)
        if route.is_owner and route.write_needed[Level.ONE] >= 0:
            self.replicate(route, partition, key, record, Level.ONE, _SPREAD_TIMEOUT_MS, (NO_CLIENT, (DONE, 0, True)))

    def replicate(
        self,
        route: Route,
        partition: int,
        key: bytes,
        record: bytes,
        level: int,
        timeout_ms: int,
        reply: Answer,
        must_win: int = False,
        operation_id: bytes | None = None,
    ) -> Write:
        """Add a record to this turn's messages; ``reply`` is sent when the level is reached.

        ``must_win``: at ``quorum``, replicas report versions that would beat it (``conflicts``). It is ``CHECK_TTL``
        or ``CHECK_ADDITIONS`` for an addition that they must check (``addition_checks``).
        """
        needs_votes = must_win is True and self._may_have_rivals(record, level)
        if level != _QUORUM and must_win != CHECK_TTL:
            must_win = CHECK_DELETE if needs_votes else False
        if not needs_votes or route.leads:  # a client tries the first owner first
            operation_id = None
        return self._start(route, partition, [key, record], level, timeout_ms, reply, must_win, 0, operation_id)

    def replicate_batch(
        self,
        route: Route,
        partition: int,
        records: list[bytes],
        level: int,
        timeout_ms: int,
        reply: Answer,
        must_win: int = False,
    ) -> Write:
        """Send an atomic batch (key, record, key, record, ...); ``reply`` is sent when the level is reached.

        A replica without room for one record refuses them all, so that its readers never see part of a batch.
        """
        return self._start(route, partition, records, level, timeout_ms, reply, must_win)

    def is_replicating(self, records: list[bytes]) -> bool:
        """Return whether a responsive replica has yet to answer the `replicate_batch` of this very list."""
        links = self.cluster.links
        return any(
            links.link(peer).health.rules.is_awaited and writes and writes[0].payload is records
            for group in self.in_flight.pending.values()
            if isinstance(group, WriteGroup) and group.options.is_batch
            for peer, writes in group.writes_by_peer.items()
        )

    def _start(
        self,
        route: Route,
        partition: int,
        payload: list[bytes],
        level: int,
        timeout_ms: int,
        answer: Answer,
        must_win: int = False,
        restarts: int = 0,
        operation_id: bytes | None = None,
    ) -> Write:
        """Create a write and add it to the group with its options. A batch or a full group is sent at once."""
        turn = self.turn
        cluster = self.cluster
        quorum: Quorum | None = route.quorums.get(level)
        if quorum is None:
            quorum = Quorum(cluster, route, level)
            route.quorums[level] = quorum
        write = Write(quorum, partition, payload, answer)
        if quorum.awaited_bits:
            write.requirements = quorum.requirements_with_awaited
        if self.local.hints.total_bytes and route.is_owner:
            self.refresh_hints(write)
        if turn.state.disk_failed:
            write.expect_own_disk()
            write.refuse(cluster.node_id, DiskFailed.code)
        elif turn.state.disk_is_slow and quorum.own_bit:
            write.expect_own_disk()
            turn.sync_waiters.add_vote(UnsyncedWrite(turn, write))

        is_batch = len(payload) > 2
        size_bytes = sum(map(len, payload)) if is_batch else len(payload[0]) + len(payload[1])
        is_bulk = size_bytes > BULK_BYTES
        # A plain tuple equals the ``GroupOptions`` with the same fields, and is much cheaper to build.
        options = (timeout_ms, turn.now_s, restarts, must_win, is_bulk, is_batch, "")
        if route.absent:
            self._hand_off_absent(write, GroupOptions(*options))
        if quorum.others:
            group = self.groups.get(options)
            if group is None:
                group = WriteGroup(self.outbox, GroupOptions(*options))
                self.groups[options] = group
            group.gathered[quorum].append(write)
            if operation_id is not None:
                write.operation_id = operation_id
                group.has_operation_ids = True
            group.size_bytes += size_bytes + WRITE_BYTES
            if group.size_bytes > GROUP_LIMIT_BYTES or is_batch:
                self.groups.pop(options).start()
        if quorum.needs_no_peer or not write.outstanding:
            write.conclude(turn)
        return write

    def refresh_hints(self, write: Write) -> None:
        """Merge a write into the hints that exist for its keys."""
        records = write.records()
        last_by_key = dict(records)
        has_several_deltas = len(last_by_key) < len(records)  # a hint must not take a transaction's deltas one by one
        for key, record in last_by_key.items():
            whole = self.local.store.peek(write.partition, key) if has_several_deltas else None
            self.local.hints.refresh(key, whole or record, self.turn.now_ms)

    def _hand_off_absent(self, write: Write, options: GroupOptions) -> None:
        """Send a write to a fallback node for each unreachable owner, or else keep a hint here."""
        route = write.quorum.route
        missed = self.outbox.missed
        fallbacks = {}
        if write.quorum.level <= _QUORUM:
            fallbacks = {each.stands_for: each.node_id for each in route.fallbacks}
            self.turn.counters.sloppy_writes += 1
        for owner in route.absent:
            missed.mark(owner, write)
            if owner in fallbacks:
                self.outbox.send_to_fallback(write, options, fallbacks[owner], owner)
            elif owner != route.self_stands_for:
                missed.hint(write, owner, options.began_s)

    def give_up(self) -> None:
        """Fail every pending write as uncertain, and forget the operation ids.

        The node does this before it discards the versions that it made with a wrong clock. It includes the current
        turn's writes, which peers would accept once the clock has been set back.
        """
        self.flush()
        self.fail_replications()
        self.turn.sync_waiters.abandon()
        self.operations.forget()

    def replications(self) -> list[WriteGroup]:
        """Return the groups that wait for replicas. The flights of the direct write are promoted to such groups."""
        requests = [request.promoted(Promotion.REVIEW) for request in list(self.in_flight.pending.values())]
        return [request for request in requests if isinstance(request, WriteGroup)]

    def fail_replications(self) -> None:
        """End all `replications` as if they had timed out."""
        for group in self.replications():
            del self.in_flight.pending[group.request_id]
            group.overdue()

    def flush(self) -> None:
        """Start the groups that this turn filled."""
        groups = self.groups
        while groups:
            groups.pop(next(iter(groups))).start()

    def check(self, route: Route, level: int) -> None:
        """Raise unless a write at this level can begin now."""
        self.in_flight.require_room()
        if route.write_needed[level] < 0:
            name = Level(level).name.lower()
            if self.cluster.has_lost_most(route, self.turn.now_s):
                working_level = Level.QUORUM if route.write_needed[Level.QUORUM] >= 0 else Level.ONE
                raise lost_owners.refusal(f"this write cannot reach level {name}", working_level)
            raise NotEnoughReplicas(f"level {name} cannot be reached now: too few replicas are connected")

    # Second attempts

    def _restart(self, group: WriteGroup, write: Write) -> None:
        """Restart an unanswered write, because its owners have changed."""
        assert write.answer is not None
        successor = self._start_again(group, write, write.payload, write.answer)
        successor.first_record = write.first_record
        successor.transaction = write.transaction

    def _rewrite(self, group: WriteGroup, write: Write, conflict: bytes) -> None:
        """Repeat a write so that it supersedes a conflicting version, unless a later write has replaced it."""
        assert write.answer is not None
        connection, reply = write.answer
        key, written = write.payload
        route = self.cluster.routes.route(write.partition)
        current = None
        if route.is_owner and self.turn.state.clock_safe:
            current = self.local.store.peek(write.partition, key)
        try:
            if conflict == SEND_THE_REQUEST or self.local.key_locks.is_running(key):
                self._forward_to_first_owner(write, current or written, group.remaining_ms())
                return
            if current is None:
                return
            if key in self.local.proposed:  # that proposal has taken the next dot
                self.local.issuer.change_writer()
            records = supersede(self.local, key, current, written, conflict, self.turn.timestamp())
            if records is None:
                return
            stored, sent = records
            self.local.put(route, write.partition, key, stored)
        except DynacacheError as error:
            write.answer = None
            self.turn.fail(connection, reply[RID_AT], Unconfirmed(f"a concurrent version may hide the write: {error}"))
            return
        reply = self._with_new_metadata(reply, key, sent)
        successor = self._start_again(group, write, [key, sent], (connection, reply))
        successor.first_record = write.first_record or written

    def _start_again(self, group: WriteGroup, write: Write, payload: list[bytes], answer: Answer) -> Write:
        """Start the successor of a write under the current owners. It answers the client instead."""
        write.answer = None
        route = self.cluster.routes.route(write.partition)
        return self._start(
            route,
            write.partition,
            payload,
            write.quorum.level,
            group.remaining_ms(),
            answer,
            group.options.must_win,
            group.options.restarts + 1,
            write.operation_id,
        )

    def _with_new_metadata(self, reply: Message, key: bytes, record: bytes) -> Message:
        """Return a reply whose metadata, if it has any, describes ``record``."""
        if len(reply) <= DONE_METADATA_AT:
            return reply
        now_ms = self.turn.now_ms
        fresh = metadata_of(record, read(record, now_ms), key, now_ms)
        fresh[META_SESSION_MARK] = mark_of(self.turn, record)
        metadata = {name: fresh.get(name, value) for name, value in reply[DONE_METADATA_AT].items()}
        return (*reply[:DONE_METADATA_AT], metadata)

    def _forward_to_first_owner(self, write: Write, current: bytes, timeout_ms: int) -> None:
        """Let the first owner repeat a write and answer its client."""
        assert write.answer is not None
        connection, reply = write.answer
        key, written = write.payload
        if self.forward_again is None or is_overwritten(current, written):
            return
        metadata = reply[DONE_METADATA_AT] if len(reply) > DONE_METADATA_AT else {}
        flags = FLAG_METADATA if metadata else 0
        if META_RECEIPT in metadata:
            flags |= FLAG_RECEIPT
        record = write.first_record or written
        request = request_for(reply[RID_AT], key, record, level=_QUORUM, timeout_ms=timeout_ms, flags=flags)
        self.forward_again(connection, request, timeout_ms)
        write.answer = None
