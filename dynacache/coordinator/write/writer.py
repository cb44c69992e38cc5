"""Writes at the coordinator: mint a version, store it, replicate it in the turn's groups.

What: ``Writer`` mints each new version from what this node holds (the store for an owner, the hint store for a
fallback), keeps it, and adds it to the group of its route and level; ``flush`` starts the turn's groups.

Invariant: a version is minted only after it is certain that enough machines can be reached and that it fits the memory,
so an ``UnavailableError`` always means that nothing was changed. A node mints only for partitions it holds.

Why mint first, then send: the coordinator's own copy is one of the W, and a record that is already stored cannot be
minted twice.
"""

from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from typing import Any

import attrs

from dynacache.cluster.placement.partitions import partition_of_key
from dynacache.coordinator.dispatch.requests import Request
from dynacache.coordinator.quorum.routes import Route
from dynacache.coordinator.read.reply import metadata_of
from dynacache.coordinator.read.sessions import mark_of
from dynacache.coordinator.shared import Shared
from dynacache.coordinator.write.group import BULK_BYTES, WriteGroup
from dynacache.coordinator.write.operation_ids import OperationIds
from dynacache.coordinator.write.rivals import write_above
from dynacache.datatypes.collections import Performed, Terms, perform
from dynacache.datatypes.members import Call, Members, Operate, Outcome
from dynacache.datatypes.operations import OPERATIONS
from dynacache.datatypes.reading import read
from dynacache.errors import DynacacheError, InvalidRequest, NotEnoughReplicas, OutOfMemory, Overloaded, Unconfirmed
from dynacache.events import ConnectionId, Message
from dynacache.types import KeyChange, Level
from dynacache.versioning import packed
from dynacache.versioning.context import Context
from dynacache.versioning.packed import MANY, TAGGED
from dynacache.wire.messages import DONE, GROUP_LIMIT_KEYS, VALUE_LIMIT_BYTES

__all__ = ["Writer"]

_GROUP_LIMIT_BYTES = 4 * 1024 * 1024


def _leave(members: Members, arguments: Sequence[Any], call: Call) -> Outcome:
    """The operation that changes no member."""
    return Outcome(None)


@attrs.define(eq=False)
class Writer:
    """Mints versions and replicates them."""

    shared: Shared
    operations: OperationIds
    _groups: dict[tuple[Route, int, int, bool, int, bool], WriteGroup] = attrs.field(factory=dict)
    _moment: int = 0
    """The time of everything that is minted now, 0 for one each."""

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
    ) -> None:
        """Set unconditionally: supersede whatever this coordinator holds. Raises ``UnavailableError``."""
        shared = self.shared
        if route.write_needed[level] < 0 or len(shared.pending) >= shared.settings.pending_limit:
            self.refuse(level)
        operations = self.operations
        seen = operation_id is not None and operations.recall(operation_id, key)
        if seen and self.repeat(connection, rid, key, level, timeout_ms):
            return
        now_ms = shared.now_ms
        old = shared.store.peek(partition, key) if route.is_owner else shared.hints.find(key, now_ms)
        store = shared.store
        if old is not None and not store.is_swept and store.left(key, old) is not old:
            old = self.held(route, partition, key)  # what was invalidated hands down no time of creation
        unknown = not route.complete
        if old is None and (ttl_ms or payload_flags & TAGGED) and not unknown:
            unknown = store.missing(partition, key) is not None
        clock = shared.clock
        clock.last = time = clock.last + 1
        expire_ms = now_ms + ttl_ms if ttl_ms else 0
        local, replica = packed.write(
            old, shared.issuer, time, expire_ms, payload_flags, payload, now_ms, None, unknown
        )
        if not route.is_owner:
            self.keep(route, partition, key, local)
        elif old is None:
            store.insert(partition, key, local)
        else:
            if old[1] == MANY:
                self.count_resolved(old)
            store.replace(partition, key, old, local)
        if operation_id is not None:
            operations.remember(operation_id, key)
        if shared.happened is not None:
            shared.happened(KeyChange.SET, key)
        self.replicate(route, partition, key, replica, level, timeout_ms, (connection, (DONE, rid, True)), True)

    def mint_after(
        self,
        route: Route,
        partition: int,
        key: bytes,
        payload_flags: int,
        payload: bytes,
        expire_ms: int,
        context: Context | None,
        created: bytes | None,
        time: int = 0,
    ) -> tuple[bytes, bytes]:
        """Mint a version over what is held, with a context; returns the records to keep and to replicate.

        ``time`` (hybrid timestamp, 0 for now) is what it competes by with concurrent versions.
        """
        shared = self.shared
        old = self.held(route, partition, key) or created
        time = time or self.tick()
        unknown = not route.complete or (old is None and shared.store.missing(partition, key) is not None)
        local, replica = packed.write(
            old, shared.issuer, time, expire_ms, payload_flags, payload, shared.now_ms, context, unknown
        )
        self.count_resolved(old)
        return local, replica

    def mint_delete(
        self, route: Route, partition: int, key: bytes, context: Context | None, blind: bool
    ) -> tuple[bytes, bytes]:
        """Mint a tombstone over what is held; returns the records to keep and to replicate."""
        shared = self.shared
        old = self.held(route, partition, key)
        local, replica = packed.delete(old, shared.issuer, self.tick(), shared.now_ms, context, blind)
        self.count_resolved(old)
        return local, replica

    def mint_call(
        self, route: Route, partition: int, request: Request, asked: bool, rest: Operate | None = None
    ) -> Performed:
        """Carry out an operation, or the rest of it, on the collection that is held; returns what to keep, to send and
        to answer. ``asked``: what is held includes what a quorum has; otherwise there may be more."""
        operation = OPERATIONS[request.call]
        life_ms = request.first_ttl_ms
        first_ms = self.shared.now_ms + life_ms if life_ms else 0
        sliding_ms = life_ms if request.payload_flags & packed.SLIDING else 0
        terms = Terms(first_ms if request.ttl_ms else None, first_ms, sliding_ms, request.tags)
        return self._perform(
            route,
            partition,
            request.key,
            operation.type_code,
            rest or operation.operate,
            request.arguments,
            terms,
            asked,
        )

    def mint_life(self, route: Route, partition: int, key: bytes, type_code: int, expire_ms: int) -> Performed:
        """Give the collection that is held another expiry, longer or shorter, by a write that changes no member."""
        return self._perform(route, partition, key, type_code, _leave, (), Terms(expire_ms))

    def _perform(
        self,
        route: Route,
        partition: int,
        key: bytes,
        type_code: int,
        operate: Operate,
        arguments: Sequence[Any],
        terms: Terms,
        asked: bool = True,
    ) -> Performed:
        shared = self.shared
        old = self.held(route, partition, key)
        unknown = not route.complete or (old is None and shared.store.missing(partition, key) is not None)
        performed = perform(
            old,
            key,
            type_code,
            operate,
            arguments,
            issuer=shared.issuer,
            time=self.tick(),
            now_ms=shared.now_ms,
            terms=terms,
            random=shared.random,
            orders=shared.orders,
            history_unknown=asked and unknown,
            unasked=not asked,
        )
        if performed.local is not None:
            if len(performed.local) > max(VALUE_LIMIT_BYTES, 0 if old is None else len(old)):
                size = len(performed.local)
                raise InvalidRequest(f"the collection would take {size} bytes, expected at most {VALUE_LIMIT_BYTES}")
            self.count_resolved(old)
        return performed

    def repeat(self, connection: ConnectionId, rid: int, key: bytes, level: int, timeout_ms: int) -> bool:
        """Replicate what is held for a key again, for a retried operation; False when nothing is held any more."""
        shared = self.shared
        partition = partition_of_key(key, shared.partition_shift)
        route = shared.routes.route(partition)
        held = self.held(route, partition, key)
        if held is None:
            return False
        shared.counters.retried_operations += 1
        record = packed.wire(held)
        self.replicate(route, partition, key, record, level, timeout_ms, (connection, (DONE, rid, True)))
        return True

    def held(self, route: Route, partition: int, key: bytes) -> bytes | None:
        """Return the record this node holds for the key, as owner or as fallback."""
        if route.is_owner:
            return self.shared.store.get(partition, key, self.shared.now_ms)
        hinted = self.shared.hints.find(key, self.shared.now_ms)
        return None if hinted is None else self.shared.store.left(key, hinted)

    def count_resolved(self, old: bytes | None) -> None:
        """Count the concurrent values beside the winner that a write replaces: that many writes it discards."""
        if old is not None and old[1] == MANY:
            self.shared.counters.siblings_resolved += self.shared.sibling_count(old)

    def again(self, group: WriteGroup) -> None:
        """Start the unanswered writes of a group once more, because the owners have changed under it."""
        shared = self.shared
        left_ms = group.left_ms()
        for partition, key, record, reply in group.unanswered():
            route = shared.routes.route(partition)
            self.replicate(
                route, partition, key, record, group.level, left_ms, reply, bool(group.rewrite), group.restarts + 1
            )

    def rewrite(self, group: WriteGroup, position: int, rival: bytes) -> bool:
        """Write one key of a group again above a rival; False if a later write has replaced it."""
        shared, partition = self.shared, group.partitions[position]
        key, written = group.payload[2 * position : 2 * position + 2]
        connection, reply = group.replies[position]
        route = shared.routes.route(partition)
        held = shared.store.peek(partition, key) if route.is_owner and shared.clock_safe else None
        try:
            records = None if held is None else write_above(shared, key, held, written, rival, self.tick())
            if records is None:
                return False
            local, record = records
            self.keep(route, partition, key, local)
        except DynacacheError as error:
            shared.fail(connection, reply[1], Unconfirmed(f"a concurrent version may hide the write: {error}"))
            return True
        if len(reply) > 3:
            fresh = {**metadata_of(record, read(record, shared.now_ms), key), "v": mark_of(shared, record)}
            reply = (*reply[:3], {name: fresh.get(name, value) for name, value in reply[3].items()})
        fields = (group.level, group.left_ms(), (connection, reply), True, group.restarts + 1)
        self.replicate(route, partition, key, record, *fields)
        return True

    def keep(self, route: Route, partition: int, key: bytes, local: bytes) -> None:
        """Store a minted record where this node holds the partition; raises ``OutOfMemory`` with nothing changed."""
        shared = self.shared
        if route.is_owner:
            shared.store.put(partition, key, local)
        elif not shared.hints.add(route.self_stands_for, partition, key, local, shared.now_ms, counted=True):
            raise OutOfMemory(f"hints for {route.self_stands_for} are at their limit; this node cannot stand in for it")

    def keep_all(self, route: Route, partition: int, records: Sequence[tuple[bytes, bytes]]) -> None:
        """Store minted records of one partition, (key, record), all of them or none; raises as ``keep``."""
        shared = self.shared
        if route.is_owner:
            with shared.store.at_once(partition, records):
                for key, local in records:
                    shared.store.put(partition, key, local)
        elif not shared.hints.admits(route.self_stands_for, records, shared.now_ms):
            raise OutOfMemory(f"hints for {route.self_stands_for} are at their limit; this node cannot stand in for it")
        else:
            for key, local in records:
                self.keep(route, partition, key, local)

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
        """Add a record to the turn's group of its route and level; ``reply`` leaves when the level is reached.

        ``must_win``: at ``quorum``, replicas report versions that would beat it (``rivals``).
        """
        if self.shared.hints.total_bytes and route.is_owner:
            self.shared.hints.refresh(key, record, self.shared.now_ms)
        size = len(key) + len(record)
        bulk = size > BULK_BYTES
        group_key = (route, level, timeout_ms, bulk, restarts, must_win)
        group = self._groups.get(group_key)
        if group is None:
            group = self._groups[group_key] = WriteGroup(self.shared, route, level, timeout_ms, bulk)
            group.restarts, group.again = restarts, self.again
            if must_win and level == Level.QUORUM:
                group.rewrite = self.rewrite
        group.replies.append(reply)
        group.partitions.append(partition)
        payload = group.payload
        payload.append(key)
        payload.append(record)
        group.size_bytes += size
        if group.size_bytes > _GROUP_LIMIT_BYTES or len(group.partitions) >= GROUP_LIMIT_KEYS:
            del self._groups[group_key]
            group.start()

    def give_up(self) -> None:
        """End every write under way, its fate unknown, and forget which operations were done: what this node has minted
        lately is about to be removed. What this turn has gathered is among them, so that none of it leaves later, when
        the clock has been set back and others would take it."""
        self.flush()
        pending = self.shared.pending
        for request_id, request in list(pending.items()):
            if isinstance(request, WriteGroup):
                del pending[request_id]
                request.overdue()
        self.operations.forget()

    def flush(self) -> None:
        """Start the groups that this turn filled."""
        if self._groups:
            groups, self._groups = self._groups, {}
            for group in groups.values():
                group.start()

    def refuse(self, level: int) -> None:
        """Raise the reason why a write at this level cannot begin; nothing was changed."""
        shared = self.shared
        if len(shared.pending) >= shared.settings.pending_limit:
            raise Overloaded(f"{len(shared.pending)} requests are in flight, the limit of this node")
        raise NotEnoughReplicas(
            f"level {Level(level).name.lower()} cannot be reached now: too few replicas are connected"
        )

    def check(self, route: Route, level: int) -> None:
        """Raise unless a write at this level can begin now."""
        if route.write_needed[level] < 0 or len(self.shared.pending) >= self.shared.settings.pending_limit:
            self.refuse(level)

    @contextmanager
    def in_one_moment(self) -> Iterator[None]:
        """Give all versions that the block mints, of different keys, one time: beside the versions of another such
        block, the same one of the two then wins for every key."""
        self._moment = self.tick()
        try:
            yield
        finally:
            self._moment = 0

    def tick(self) -> int:
        """Return the hybrid time of the next version."""
        if self._moment:
            return self._moment
        clock = self.shared.clock
        clock.last += 1
        return clock.last
