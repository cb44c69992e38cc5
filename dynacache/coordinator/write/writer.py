"""Replicates new versions, and serves the plain set.

A write is stored on the coordinator first, which counts as one acknowledgement. It then joins the turn's group for
its route and consistency level, and ``flush`` sends the groups. A version is created only when enough replicas are
reachable and there is room for it, so an ``UnavailableError`` always means that nothing was changed.
"""

from dataclasses import dataclass, field
from typing import Final

from dynacache.coordinator.cluster_view import ClusterView
from dynacache.coordinator.in_flight import InFlight
from dynacache.coordinator.key_events import KeyEvents
from dynacache.coordinator.local_store import LocalStore
from dynacache.coordinator.quorum.routes import Route
from dynacache.coordinator.read.reply import metadata_of
from dynacache.coordinator.read.sessions import mark_of
from dynacache.coordinator.turn import NOBODY, Turn
from dynacache.coordinator.write.batch_group import BatchGroup
from dynacache.coordinator.write.group import BULK_BYTES, WriteGroup
from dynacache.coordinator.write.operation_ids import OperationIds
from dynacache.coordinator.write.rivals import write_above
from dynacache.datatypes.reading import read
from dynacache.errors import DynacacheError, NotEnoughReplicas, Unconfirmed
from dynacache.events import ConnectionId, Message
from dynacache.types import KeyChange, Level
from dynacache.versioning import packed
from dynacache.versioning.collected import record_size
from dynacache.versioning.packed import MANY, TAGGED
from dynacache.wire.messages import DONE, GROUP_LIMIT_KEYS

_QUORUM: Final = int(Level.QUORUM)
_SPREAD_TIMEOUT_MS: Final = 1_000
_GROUP_LIMIT_BYTES: Final = 4 * 1024 * 1024


@dataclass(eq=False, slots=True)
class Writer:
    """Collects this turn's writes into groups."""

    turn: Turn
    cluster: ClusterView
    local: LocalStore
    in_flight: InFlight
    key_events: KeyEvents
    operations: OperationIds
    groups: dict[tuple[Route, int, int, bool, int, bool], WriteGroup] = field(default_factory=dict)

    def set(
        self,
        connection: ConnectionId,
        rid: int,
        key: bytes,
        partition: int,
        route: Route,
        payload_flags: int,
        payload: bytes,
        level: int,
        timeout_ms: int,
        ttl_ms: int,
        operation_id: bytes | None,
        is_described: bool = False,
    ) -> None:
        """Overwrite the local record without reading a quorum. Raises ``UnavailableError``."""
        turn, local, in_flight = self.turn, self.local, self.in_flight
        if route.write_needed[level] < 0 or len(in_flight.pending) >= in_flight.settings.pending_limit:
            self.check(route, level)
        if (
            operation_id is not None
            and not is_described  # the local record may no longer be its version
            and self.operations.recall(operation_id, key)
            and self.repeat(connection, rid, key, partition, route, level, timeout_ms)
        ):
            return
        store, clock, now_ms = local.store, turn.clock, turn.now_ms
        old = store.peek(partition, key) if route.is_owner else local.hints.find(key, now_ms)
        if old is not None and store.invalidation.unswept and store.invalidation.left(key, old) is not old:
            old = local.load(route, partition, key)  # an invalidated value does not pass on its creation time
        unknown = not route.complete
        if old is None and (ttl_ms or payload_flags & TAGGED) and not unknown:
            unknown = store.absence.missing(partition, key) is not None
        clock.last = time = clock.last + 1
        expire_ms = now_ms + ttl_ms if ttl_ms else 0
        new, replica = packed.write(old, local.issuer, time, expire_ms, payload_flags, payload, now_ms, None, unknown)
        if self.cluster.version < 2:
            local.require_valid(key, replica)
        if not route.is_owner:
            local.put(route, partition, key, new)
        elif old is None:
            store.insert(partition, key, new)
        else:
            if old[1] == MANY:
                local.count_resolved(old)
            store.replace(partition, key, old, new)
        if operation_id is not None:
            self.operations.remember(operation_id, key)
        if self.key_events.subscriptions:
            self.key_events.happened(KeyChange.SET, key)
        reply = (DONE, rid, True, metadata_of(new, read(new, now_ms), key)) if is_described else (DONE, rid, True)
        self.replicate(route, partition, key, replica, level, timeout_ms, (connection, reply), True)

    def repeat(
        self, connection: ConnectionId, rid: int, key: bytes, partition: int, route: Route, level: int, timeout_ms: int
    ) -> bool:
        """Answer a retried operation by replicating the local record again. Return False if there is none."""
        held = self.local.load(route, partition, key)
        if held is None:
            return False
        self.turn.counters.retried_operations += 1
        self.replicate(route, partition, key, packed.wire(held), level, timeout_ms, (connection, (DONE, rid, True)))
        return True

    def spread(self, partition: int, key: bytes, record: bytes) -> None:
        """Replicate a record that no client waits for."""
        route = self.cluster.routes.route(partition)
        if route.is_owner and route.write_needed[Level.ONE] >= 0:
            self.replicate(route, partition, key, record, Level.ONE, _SPREAD_TIMEOUT_MS, (NOBODY, (DONE, 0, True)))

    def again(self, group: WriteGroup) -> None:
        """Restart the unanswered writes of a group, because its owners have changed."""
        left_ms = group.left_ms()
        for partition, key, record, reply in group.unanswered():
            route = self.cluster.routes.route(partition)
            self.replicate(
                route, partition, key, record, group.level, left_ms, reply, bool(group.rewrite), group.restarts + 1
            )

    def rewrite(self, group: WriteGroup, position: int, rival: bytes) -> bool:
        """Write one key of a group again above a rival; False if a later write has replaced it."""
        partition = group.partitions[position]
        key, written = group.payload[2 * position : 2 * position + 2]
        connection, reply = group.replies[position]
        route = self.cluster.routes.route(partition)
        held = self.local.store.peek(partition, key) if route.is_owner and self.turn.clock_safe else None
        try:
            records = (
                None if held is None else write_above(self.local, key, held, written, rival, self.turn.timestamp())
            )
            if records is None:
                return False
            stored, record = records
            self.local.put(route, partition, key, stored)
        except DynacacheError as error:
            self.turn.fail(connection, reply[1], Unconfirmed(f"a concurrent version may hide the write: {error}"))
            return True
        if len(reply) > 3:
            fresh = {**metadata_of(record, read(record, self.turn.now_ms), key), "v": mark_of(self.turn, record)}
            reply = (*reply[:3], {name: fresh.get(name, value) for name, value in reply[3].items()})
        fields = (group.level, group.left_ms(), (connection, reply), True, group.restarts + 1)
        self.replicate(route, partition, key, record, *fields)
        return True

    def replicate(
        self,
        route: Route,
        partition: int,
        key: bytes,
        record: bytes,
        level: int,
        timeout_ms: int,
        reply: tuple[ConnectionId, Message],
        must_win: bool = False,
        restarts: int = 0,
    ) -> None:
        """Add a record to this turn's group; ``reply`` is sent when the level is reached.

        ``must_win``: at ``quorum``, replicas report versions that would beat it (``rivals``).
        """
        if self.local.hints.total_bytes and route.is_owner:
            self.local.hints.refresh(key, record, self.turn.now_ms)
        size = len(key) + record_size(record)
        bulk = size > BULK_BYTES
        group_key = (route, level, timeout_ms, bulk, restarts, must_win)
        group = self.groups.get(group_key)
        if group is None:
            group = WriteGroup(self.turn, self.cluster, self.local, self.in_flight, route, level, timeout_ms, bulk)
            self.groups[group_key] = group
            group.restarts, group.again = restarts, self.again
            if must_win and level == _QUORUM:
                group.rewrite = self.rewrite
        group.replies.append(reply)
        group.partitions.append(partition)
        group.payload += (key, record)
        group.size_bytes += size
        if group.size_bytes > _GROUP_LIMIT_BYTES or len(group.partitions) >= GROUP_LIMIT_KEYS:
            del self.groups[group_key]
            group.start()

    def replicate_batch(
        self,
        route: Route,
        partition: int,
        records: list[bytes],
        level: int,
        timeout_ms: int,
        reply: tuple[ConnectionId, Message],
        restarts: int = 0,
    ) -> None:
        """Send an atomic batch (key, record, key, record, ...); ``reply`` is sent when the level is reached."""
        bulk = sum(map(len, records)) > BULK_BYTES
        group = BatchGroup(self.turn, self.cluster, self.local, self.in_flight, route, level, timeout_ms, bulk)
        group.payload, group.partitions = records, [partition] * (len(records) >> 1)
        group.replies, group.restarts, group.again = [reply], restarts, self._batch_again
        if self.local.hints.total_bytes and route.is_owner:
            for position in range(0, len(records), 2):
                self.local.hints.refresh(records[position], records[position + 1], self.turn.now_ms)
        group.start()

    def _batch_again(self, group: WriteGroup) -> None:
        """Restart a whole batch, because its owners have changed."""
        group.answered = True
        group.waiting.clear()
        partition = group.partitions[0]
        fields = (group.level, group.left_ms(), group.replies[0], group.restarts + 1)
        self.replicate_batch(self.cluster.routes.route(partition), partition, group.payload, *fields)

    def give_up(self) -> None:
        """Fail every pending write as uncertain and forget the operation ids, before versions with a wrong clock go.

        This includes the current turn's writes, which peers would accept once the clock has been set back.
        """
        self.flush()
        pending = self.in_flight.pending
        for request_id, request in list(pending.items()):
            if isinstance(request, WriteGroup):
                del pending[request_id]
                request.overdue()
        self.operations.forget()

    def flush(self) -> None:
        """Start the groups that this turn filled."""
        if self.groups:
            groups, self.groups = self.groups, {}
            for group in groups.values():
                group.start()

    def check(self, route: Route, level: int) -> None:
        """Raise unless a write at this level can begin now."""
        self.in_flight.require_room()
        if route.write_needed[level] < 0:
            name = Level(level).name.lower()
            raise NotEnoughReplicas(f"level {name} cannot be reached now: too few replicas are connected")
