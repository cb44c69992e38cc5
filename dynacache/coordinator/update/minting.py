"""What a write makes of what is there: whether its condition holds, and the version that it mints.

What: ``Prepared`` is a request with what was read for it. ``Minter.holds`` judges its condition, ``Minter.mint`` makes
the new version. One request is carried out by ``conditional``, several as one by ``batch``.

Invariant: nothing is stored here. A version that was minted and not stored has been seen by nobody, and its dot is used
for the next one of its key. ``operations`` has one entry for each kind of request that mints.

Why apart: a batch judges and mints all of its requests before it stores the first.
"""

from collections.abc import Callable, Mapping

import attrs

from dynacache.cluster.placement.partitions import fingerprint
from dynacache.coordinator.dispatch.requests import Request
from dynacache.coordinator.quorum.routes import Route
from dynacache.coordinator.read.operation import ReadOperation
from dynacache.coordinator.read.reply import Concluded, metadata_of
from dynacache.coordinator.read.sessions import mark_of
from dynacache.coordinator.shared import Shared
from dynacache.coordinator.update.fills import may_fill
from dynacache.coordinator.write.writer import Writer
from dynacache.datatypes.counter import increment
from dynacache.datatypes.members import Operate
from dynacache.datatypes.reading import View, read
from dynacache.datatypes.text import joined
from dynacache.errors import JustInvalidated, OutOfMemory, WrongType
from dynacache.events import Message
from dynacache.types import KeyChange, WriteCondition
from dynacache.versioning import packed
from dynacache.versioning.attachments import attach_life, join_tags
from dynacache.versioning.collected import is_emptied
from dynacache.versioning.context import Context, current, make_context, may_end, parse_context
from dynacache.versioning.fill_tokens import FillToken
from dynacache.versioning.kernel import longest
from dynacache.wire.messages import (
    CALL,
    DELETE,
    DONE,
    FLAG_APPEND,
    FLAG_METADATA,
    FLAG_PREVIOUS,
    FLAG_RECEIPT,
    INCREMENT,
    NUMBER,
    PAYLOAD_FLAGS,
    RESULT,
    SET,
    TOUCH,
)

__all__ = ["Minted", "Minter", "Prepared"]

_VALUE_FLAGS = packed.RAW | packed.FILL | packed.TAGGED | packed.SLIDING | packed.COMPRESSED
"""Flags that a value keeps when it is written again with another expiry."""


@attrs.define(eq=False)
class Prepared:
    """One request, and what there is to know of it before it writes."""

    request: Request
    partition: int
    context: Context | None = None
    fill: FillToken | None = None
    rest: Operate | None = None
    """What is left of an operation on a collection, parts of which are done (``in_parts``)."""
    evicted: int = 0
    """Hybrid time of the newest version that a replica asked has evicted."""
    is_read: bool = False
    """Others were asked."""
    confirms: bool = False
    """They were asked only whether a collection has members that this node has missed."""
    blind: bool = False
    """Its read could not be completed."""
    record: bytes | None = None
    """What is there, once ``Minter.look`` was asked."""
    view: View | None = None

    @property
    def found(self) -> bool:
        """Whether there is a value."""
        return self.view is not None and self.view.found


@attrs.frozen
class Minted:
    """A version to keep here (None: it is held already), the record to replicate (None: nothing has changed), the
    answer, and what is left to do in other turns."""

    local: bytes | None
    replica: bytes | None
    reply: Message
    rest: Operate | None = None


@attrs.define(eq=False)
class Minter:
    """Judges and mints; stores nothing."""

    shared: Shared
    writer: Writer
    operations: Mapping[int, Callable[[Prepared, Route], Minted]] = attrs.field(init=False)

    def __attrs_post_init__(self) -> None:
        """Name who mints for which kind of request."""
        self.operations = {
            SET: self._set,
            DELETE: self._delete,
            TOUCH: self._touch,
            INCREMENT: self._increment,
            CALL: self._call,
        }

    def adopt(self, route: Route, operation: ReadOperation, outcome: Concluded) -> None:
        """Hold what was read before writing over it, so that the new version's clock covers it. Raises ``OutOfMemory``
        with nothing changed."""
        shared, record = self.shared, outcome.record
        if record is None:
            return
        partition, key = operation.partition, operation.key
        if route.is_owner:
            shared.merge(partition, key, record)
        elif not shared.hints.add(route.self_stands_for, partition, key, record, shared.now_ms, counted=False):
            raise OutOfMemory(f"hints for {route.self_stands_for} are at their limit; this node cannot stand in for it")

    def look(self, prepared: Prepared, route: Route, record: bytes | None) -> None:
        """Take note of what is there: what the read has merged, if there was one, and what is held.

        An operation on a collection looks for itself at what this node holds, which what was read has joined.
        """
        request, partition = prepared.request, prepared.partition
        if request.operation == CALL:
            return
        held = self.writer.held(route, partition, request.key)
        record = record and self.shared.store.left(request.key, record)  # it may have ended since it was read
        record = held if record is None else packed.merge(record, packed.strip_local(held)) if held else record
        if request.operation == TOUCH and held is None and record is not None:
            # Overwritten since, and evicted here: a longer life would bring it back where its successor was missed.
            record = self.shared.not_superseded(partition, request.key, record)
        prepared.record = record
        prepared.view = view = read(record, self.shared.now_ms) if record is not None else None
        if request.flags & (FLAG_PREVIOUS | FLAG_APPEND) and view is not None and view.collection:
            raise WrongType("the previous value is a collection; read and change it by its own operations")

    def holds(self, prepared: Prepared) -> bool:
        """Tell whether the request's condition is met by what is there."""
        request, record = prepared.request, prepared.record
        if prepared.fill is not None:
            tags, evicted = request.tags, prepared.evicted
            return may_fill(self.shared, prepared.partition, request.key, prepared.fill, tags, record, evicted)
        if request.operation == DELETE and request.condition == WriteCondition.NONE and prepared.context is not None:
            return record is None or may_end(prepared.context, record)
        match request.condition:
            case WriteCondition.IF_ABSENT:
                return not prepared.found
            case WriteCondition.IF_PRESENT:
                return prepared.found
            case WriteCondition.IF_VERSION:
                context = prepared.context
                return record is not None and context is not None and current(context, record, prepared.found)
            case _:
                return prepared.found or request.operation != TOUCH

    def mint(self, prepared: Prepared, route: Route) -> Minted:
        """Make the version that a request asks for, over what is there. Raises errors of the tree."""
        minted = self.operations[prepared.request.operation](prepared, route)
        if self._is_in_vain(prepared.request, minted):
            raise JustInvalidated("what this would write has just been invalidated; try again within a second")
        # Of a collection only the change is brought to a quorum; what else is held here, a session has yet to read.
        written = prepared.request.operation != CALL
        metadata = self.metadata(prepared, route, minted.replica, written=written)
        return minted if metadata is None else attrs.evolve(minted, reply=(*minted.reply, metadata))

    def ends_unsure(self, prepared: Prepared, minted: Minted, route: Route) -> bool:
        """Tell whether a change takes the last member that this node knows from a collection that may have more. Others
        are asked first, so that it can end if they have none."""
        may_ask = prepared.request.operation == CALL and not prepared.is_read and not route.is_alone
        return may_ask and is_emptied(minted.local)

    def tell(self, prepared: Prepared, minted: Minted) -> None:
        """Tell subscribers of a change; a delete that found nothing changed nothing, unless it could not look. Whoever
        takes the last member of a collection deletes it."""
        tell, request = self.shared.happened, prepared.request
        if tell is None or request.operation == TOUCH:
            return
        if request.operation == CALL and minted.local is not None and not packed.is_collected(minted.local):
            tell(KeyChange.DELETE, request.key)
        elif request.operation != DELETE:
            tell(KeyChange.SET, request.key)
        elif prepared.found or prepared.blind:
            tell(KeyChange.DELETE, request.key)

    def metadata(
        self, prepared: Prepared, route: Route, record: bytes | None, *, written: bool = True
    ) -> dict[str, object] | None:
        """Return what else the client wants to know, of the record that is there now."""
        request, shared, before = prepared.request, self.shared, prepared.view
        metadata: dict[str, object] = {}
        if request.flags & FLAG_METADATA and record is not None:
            metadata = metadata_of(record, read(record, shared.now_ms), request.key)
        if request.flags & FLAG_PREVIOUS:
            found = before is not None and before.found
            metadata["p"] = [before.flags & PAYLOAD_FLAGS, before.payload] if found and before is not None else None
        if request.flags & FLAG_RECEIPT:
            metadata["r"] = {
                "asked": [shared.node_id, *(each.node_id for each in route.others)],
                "stood_in": [each.stands_for for each in route.fallbacks],
                "level": request.level,
                "coordinator": shared.node_id,
            }
        if request.seen is not None:
            metadata["v"] = mark_of(shared, record if written else None)
        return metadata or None

    def _is_in_vain(self, request: Request, minted: Minted) -> bool:
        """Tell whether a write has ended already whose answer would say what is there from now on, or what was: the
        next caller would be told the same. Any other is done, and is a miss from the start."""
        if request.operation == SET and not request.condition and not request.flags & (FLAG_PREVIOUS | FLAG_APPEND):
            return False
        store, now = self.shared.store, self.shared.clock.last
        return minted.replica is not None and store.has_just_ended(request.key, minted.replica, now)

    def _set(self, prepared: Prepared, route: Route) -> Minted:
        request = prepared.request
        if request.flags & FLAG_APPEND:
            return self._append(prepared, route)
        expire_ms = self.shared.now_ms + request.ttl_ms if request.ttl_ms else 0
        flags, payload, time = request.payload_flags, request.payload, 0
        if request.tags:
            flags, payload = flags | packed.TAGGED, join_tags(request.tags) + payload
        if flags & packed.SLIDING:
            flags, payload = attach_life(flags, payload, request.ttl_ms)
        if prepared.fill is not None:
            flags, time = flags | packed.FILL, prepared.fill.time
        return self._write(prepared, route, flags, payload, expire_ms, prepared.context, time)

    def _append(self, prepared: Prepared, route: Route) -> Minted:
        """Write what is there with more behind it; it keeps its life and its tags."""
        request, view = prepared.request, prepared.view
        if view is None or not view.found:
            length, _ = joined(0, b"", request.payload_flags & PAYLOAD_FLAGS, request.payload, is_first=True)
            plain = attrs.evolve(request, flags=request.flags & ~FLAG_APPEND)
            minted = self._set(attrs.evolve(prepared, request=plain), route)
        else:
            given = request.payload_flags & PAYLOAD_FLAGS
            length, payload = joined(view.flags & PAYLOAD_FLAGS, view.payload, given, request.payload)
            flags = view.flags & _VALUE_FLAGS & ~packed.FILL
            minted = self._write(prepared, route, flags, view.attached + payload, view.expire_ms, prepared.context)
        return attrs.evolve(minted, reply=(NUMBER, request.rid, length))

    def _write(
        self,
        prepared: Prepared,
        route: Route,
        flags: int,
        payload: bytes,
        expire_ms: int,
        context: Context | None,
        time: int = 0,
    ) -> Minted:
        key, record = prepared.request.key, prepared.record
        local, replica = self.writer.mint_after(
            route, prepared.partition, key, flags, payload, expire_ms, context, record, time
        )
        return Minted(local, replica, (DONE, prepared.request.rid, True))

    def _delete(self, prepared: Prepared, route: Route) -> Minted:
        context, key = prepared.context, prepared.request.key
        blind = prepared.blind or context is None
        local, replica = self.writer.mint_delete(route, prepared.partition, key, context, blind)
        return Minted(local, replica, (DONE, prepared.request.rid, prepared.found))

    def _increment(self, prepared: Prepared, route: Route) -> Minted:
        request, shared, ttl_ms = prepared.request, self.shared, self._ttl_of_increment(prepared)
        local, replica, value = increment(
            self.writer.held(route, prepared.partition, request.key),
            shared.issuer,
            request.delta,
            self.writer.tick(),
            shared.now_ms + ttl_ms if ttl_ms else 0,
            shared.now_ms,
            prepared.blind,
            persist=ttl_ms == 0,
            protocol=shared.cluster_version,
        )
        return Minted(local, replica, (NUMBER, request.rid, value))

    def _ttl_of_increment(self, prepared: Prepared) -> int | None:
        """Return the TTL in ms that an increment sets: 0 for no expiry, None to keep the key's TTL."""
        request, view = prepared.request, prepared.view
        if view is None or not view.found:
            return request.ttl_ms
        namespace = self.shared.namespaces.of(request.key)
        if not request.ttl_on_create and (request.names_ttl or namespace.default_ttl_ms):
            return request.ttl_ms
        maximum_ms = namespace.maximum_ttl_ms
        return maximum_ms if maximum_ms and not 0 < view.expire_ms <= self.shared.now_ms + maximum_ms else None

    def _call(self, prepared: Prepared, route: Route) -> Minted:
        request = prepared.request
        asked = route.is_alone or (prepared.is_read and not prepared.blind)
        performed = self.writer.mint_call(route, prepared.partition, request, asked, prepared.rest)
        return Minted(performed.local, performed.replica, (RESULT, request.rid, performed.result), performed.rest)

    def _touch(self, prepared: Prepared, route: Route) -> Minted:
        """Set the key's TTL. Shortening or removing the TTL of a single value is a write over that version.

        That write keeps the time of the value it repeats, so it never wins over a value set elsewhere meanwhile.
        """
        request, shared, record, view = prepared.request, self.shared, prepared.record, prepared.view
        assert record is not None
        assert view is not None
        reply: Message = (DONE, request.rid, True)
        expire_ms = shared.now_ms + request.ttl_ms if request.ttl_ms else 0
        if not view.expire_ms and not expire_ms:
            return Minted(None, packed.without_members(record), reply)
        if view.collection:
            relived = self.writer.mint_life(route, prepared.partition, request.key, view.collection, expire_ms)
            assert relived.replica is not None, "a collection that is visible has members"
            return Minted(relived.local, relived.replica, reply)
        is_many, extends = record[1] == packed.MANY, longest(view.expire_ms, expire_ms) == expire_ms
        if is_many or (extends and expire_ms):
            if is_many and shared.cluster_version >= 2:
                touched = packed.set_expiry(record, expire_ms, shared.clock.last, shared.now_ms)
            elif extends:
                touched = packed.touch(record, expire_ms)
            else:
                raise WrongType("touch: upgrade every node to shorten the TTL of a counter or of concurrent values")
            held = self.writer.held(route, prepared.partition, request.key)
            local = touched if held is None else packed.merge(held, packed.strip_local(touched))
            return Minted(local, packed.without_members(touched), reply)
        key_print = fingerprint(request.key)
        context = parse_context(make_context(record, key_print), key_print)
        flags, payload = view.flags & _VALUE_FLAGS, view.attached + view.payload
        return self._write(prepared, route, flags, payload, expire_ms, context, view.time)
