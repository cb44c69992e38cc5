"""The entry point of every client request, whether it comes from a client or is forwarded by a peer.

Plain gets and sets are validated inline and go straight to the reader and the writer. Other requests are parsed into
a ``Request`` first. A request waits for earlier ones on its key (``key_order``) and is forwarded if another node
must coordinate it (``forward``).

Every message gets exactly one reply. A malformed one gets an error, or closes the connection if it has no request
id. A write is refused once its timeout has passed, because the client may have retried it elsewhere; any request is
refused after ``max_message_age_ms``.
"""

from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass, field, replace
from functools import partial
from typing import Final

from dynacache.cluster.metadata.namespaces import Namespaces
from dynacache.cluster.placement.partitions import factor_in, fingerprint, key_hash, layout_in, partition_of_key
from dynacache.config.coordination import CoordinationConfig
from dynacache.coordinator.cluster_view import ClusterView
from dynacache.coordinator.dispatch.batches import Batcher
from dynacache.coordinator.dispatch.forward import LOOPBACK, Forwarder
from dynacache.coordinator.dispatch.key_order import FORWARDED, READING, WRITING, KeyOrder, Queued
from dynacache.coordinator.dispatch.many import ManyWriter
from dynacache.coordinator.dispatch.requests import (
    NOTHING_SLIDES,
    OPERATION_ID_LIMIT_BYTES,
    TTL_LIMIT_MS,
    Request,
    parse,
    timeout_of_write_ms,
)
from dynacache.coordinator.local_store import LocalStore
from dynacache.coordinator.quorum.routes import Route
from dynacache.coordinator.read.collection_calls import Caller
from dynacache.coordinator.read.operation import FLAG_UPDATE, Then
from dynacache.coordinator.read.ranges import reply_with_part
from dynacache.coordinator.read.reader import Reader
from dynacache.coordinator.read.reply import reply_to_read
from dynacache.coordinator.read.sessions import FLAG_MARK, follow, level_for
from dynacache.coordinator.turn import Turn
from dynacache.coordinator.update.coalescing import Coalescer
from dynacache.coordinator.update.read_policy import needs_first_owner
from dynacache.coordinator.update.updater import Updater
from dynacache.coordinator.write.group import BULK_BYTES
from dynacache.coordinator.write.writer import Writer
from dynacache.errors import (
    ClockUnsafe,
    DynacacheError,
    InvalidRequest,
    NotReady,
    Overloaded,
    error_from_code,
)
from dynacache.events import Close, ConnectionId, Message
from dynacache.namespaces.names import with_factor
from dynacache.namespaces.settings import DEFAULTS, NEVER_MS, NamespaceSettings
from dynacache.types import Level
from dynacache.versioning.attachments import attach_life, pack_tags
from dynacache.versioning.context import Context, parse_context
from dynacache.versioning.packed import COMPRESSED, RAW, SLIDING, TAGGED
from dynacache.wire.codec import SKIPPED
from dynacache.wire.messages import (
    BATCH,
    CALL,
    COMMAND,
    DENIED,
    FLAG_METADATA,
    FLAG_RETRY,
    GET,
    LEASE,
    PING,
    PONG,
    SET,
    STAMP,
    TIME,
    TRANSACT,
    USER_KEY_LIMIT_BYTES,
    WRITE_MANY,
)
from dynacache.wire.requests import ACCUMULATING, KEYED, only_reads, positions

Handler = Callable[[ConnectionId, Message, int], None]
"""Serves one kind of request, given the connection, the message and how often it was forwarded."""

_HIGHEST_LEVEL: Final = int(max(Level))
_QUORUM: Final = int(Level.QUORUM)
_PLAIN_FLAGS: Final = frozenset(
    raw | packed | slides for raw in (0, RAW) for packed in (0, COMPRESSED) for slides in (0, SLIDING)
)
"""The payload flags of a plain set."""
_LASTING_FLAGS: Final = frozenset(flags for flags in _PLAIN_FLAGS if not flags & SLIDING)
_Terms = tuple[int, Message, int, int, int]
"""Of a plain get or set in the default namespace: its kind, its options as sent, and the level, timeout and TTL that
they came to. The next request of a batch usually has the same, and is not checked for them again."""
_GET_TAIL, _SET_TAIL = (0, 0, 0), (0, 0, 0, 0, 0, None, None)
"""What stands for the fields that a plain get or set leaves out."""
_WITH_TTL: Final = frozenset(positions("ttl_ms"))
_LARGE_BYTES: Final = BULK_BYTES // 2
_AGE_SLACK_MS: Final = 250
"""A request this young is never late, because a client only estimates this node's time."""


@dataclass(eq=False, slots=True)
class Gate:
    """Checks and dispatches client requests."""

    turn: Turn
    cluster: ClusterView
    local: LocalStore
    settings: CoordinationConfig
    namespaces: Namespaces
    key_order: KeyOrder
    reader: Reader
    writer: Writer
    updater: Updater
    caller: Caller
    forwarder: Forwarder
    handlers: Mapping[int, Handler]
    """For the requests that name no key, by kind."""
    command: Callable[[ConnectionId, Message], None]
    """Runs an admin command."""
    strong: Callable[[ConnectionId, Message, int, bool, NamespaceSettings, Request | None], None]
    """Serves a request on a key of a strong namespace. A plain set comes already parsed."""
    batcher: Batcher = field(init=False)
    coalescer: Coalescer = field(init=False)
    is_pinned: Callable[[ConnectionId, bytes], bool] | None = field(default=None, init=False)
    """Says which requests go to the key's first owner, for clients that cannot route them there themselves."""

    def __post_init__(self) -> None:
        self.batcher = Batcher(
            self.updater.site, self.updater.programs, self.settings, self.namespaces, self.forwarder, self._read_one,
            self.strong,
        )  # fmt: skip
        self.coalescer = Coalescer(self.updater, self.forwarder, self._read_one)
        many = ManyWriter(self.cluster, self.writer.in_flight, self.key_order, self.serve)
        self.handlers = {**self.handlers, WRITE_MANY: many.serve}

    def serve(self, connection: ConnectionId, messages: list[Message], hops: int = 0) -> None:
        """Serve a batch of requests from one connection."""
        reads = writes = 0
        order = self.key_order
        lanes, gathered = order.lanes, self.coalescer.gathered
        left = iter(messages)
        terms: _Terms | None = None
        for message in left:
            try:
                kind = message[0]
                if (
                    gathered
                    and (kind in ACCUMULATING or connection in lanes)
                    and self.coalescer.offer(connection, message, hops)
                ):
                    continue
                if (
                    connection in lanes
                    and (kind != GET or message[2] in lanes[connection])
                    and order.enqueue(connection, message, hops, self.turn.now_s)
                ):
                    reads += kind == GET
                    writes += kind == SET
                elif kind == GET:
                    reads += 1
                    if terms is None or not self._get_again(connection, message, terms):
                        terms = self._get(connection, message, hops)
                elif kind == SET:
                    writes += 1
                    if terms is None or not self._set_again(connection, message, terms):
                        terms = self._set(connection, message, hops)
                elif kind == STAMP:
                    age_ms = self._age_ms(connection, message)
                    if age_ms > _AGE_SLACK_MS:
                        self.serve(connection, self._in_time(connection, age_ms, left), hops)
                else:
                    terms = None  # a command may change what they depend on
                    self._serve_general(connection, message, hops)
            except DynacacheError as error:
                self.turn.fail(connection, message[1], error)
            except (IndexError, TypeError, ValueError):
                self._malformed(connection, message)
        if reads:
            self.turn.counters.reads += reads
            self.reader.asker.earn(reads)
        self.turn.counters.writes += writes

    def advance(self) -> bool:
        """Serve the requests that this turn has unblocked; return whether there were any."""
        forwarder = self.forwarder
        progressed = bool(self.key_order.lanes) and self.key_order.advance(self.turn.effects.sends, self._dequeued)
        if forwarder.loopback:
            messages, forwarder.loopback = forwarder.loopback, []
            self.serve(LOOPBACK, messages, self.settings.forward_hops)
            return True
        if LOOPBACK in self.turn.effects.sends and not progressed:
            forwarder.take_replies(LOOPBACK, self.turn.effects.sends.pop(LOOPBACK))
            return True
        return progressed

    def _dequeued(self, connection: ConnectionId, queued: Queued, follows: bool) -> None:
        message, hops = queued.message, queued.hops
        try:
            if (self.turn.now_s - queued.arrived_s) * 1000 > self._patience_ms(message):
                raise Overloaded("the request timed out behind earlier requests on its key and was not run")
            if follows or message[0] not in (GET, SET):
                self._serve_general(connection, message, hops, follows)
            elif message[0] == GET:
                self._get(connection, message, hops)
            else:
                self._set(connection, message, hops)
        except DynacacheError as error:
            self.turn.fail(connection, message[1], error)
        except (IndexError, TypeError, ValueError):
            self._malformed(connection, message)

    def _get(self, connection: ConnectionId, message: Message, hops: int) -> _Terms | None:
        cluster = self.cluster
        count = len(message)
        _, rid, key, level, timeout_ms, flags = message if count == 6 else (*message, *_GET_TAIL[count - 3 :])[:6]
        level, timeout_ms = level or self.settings.default_read_level, timeout_ms or self.settings.read_timeout_ms
        if (
            type(key) is not bytes
            or not 0 < len(key) <= USER_KEY_LIMIT_BYTES
            or type(rid) is not int
            or type(level) is not int
            or not 0 < level <= _HIGHEST_LEVEL
            or type(timeout_ms) is not int
            or not 0 < timeout_ms <= self.settings.longest_timeout_ms
            or (flags and (type(flags) is not int or flags != FLAG_METADATA))
            or count > 6
            or cluster.is_stopping
            or not self.turn.clock_safe
        ):
            self._serve_general(connection, message, hops)
            return None
        partition = key_hash(key) >> cluster.partition_shift
        if not key[0] or self.namespaces.default is not None:
            namespace = self.namespaces.of(key)
            if namespace.is_strong:
                self.strong(connection, message, hops, False, namespace, None)
                return None
            if namespace.read_level and not (count > 3 and message[3]):
                level = namespace.read_level
            if not key[0]:
                if namespace.layout:
                    key = self._placed(message, namespace, hops)[2]
                partition = partition_of_key(key, cluster.partition_shift)
        route = cluster.routes.table[partition] or cluster.routes.route(partition)
        if cluster.is_lagging and level == Level.ONE:
            level = Level.QUORUM
        if not route.coordinates:
            self._forward(connection, message, key, timeout_ms, hops)
        elif (
            self.reader.fetch(connection, rid, key, partition, route, level, timeout_ms)
            if flags
            else self.reader.get(connection, rid, key, partition, route, level, timeout_ms)
        ):
            self.key_order.begin(connection, rid, (message[2],), READING)
        return (GET, message[3:], level, timeout_ms, 0) if key[0] and not flags else None

    def _get_again(self, connection: ConnectionId, message: Message, terms: _Terms) -> bool:
        """Serve a get that differs from the previous request only in its key. Return False for any other."""
        kind, options, level, timeout_ms, _ = terms
        rid, key, cluster = message[1], message[2], self.cluster
        if kind != GET or message[3:] != options or type(rid) is not int or type(key) is not bytes:
            return False
        partition = key_hash(key) >> cluster.partition_shift
        route = cluster.routes.table[partition]
        if not (0 < len(key) <= USER_KEY_LIMIT_BYTES and key[0] and route is not None and route.coordinates):
            return False
        if self.reader.get(connection, rid, key, partition, route, level, timeout_ms):
            self.key_order.begin(connection, rid, (key,), READING)
        return True

    def _set(self, connection: ConnectionId, message: Message, hops: int) -> _Terms | None:
        cluster = self.cluster
        count = len(message)
        fields = message if count == 12 else (*message, *_SET_TAIL[count - 5 :])[:12]
        _, rid, key, payload_flags, payload, level, timeout_ms, ttl_ms, flags, condition, context, operation_id = fields
        level, timeout_ms = level or self.settings.default_write_level, timeout_ms or self.settings.write_timeout_ms
        if (
            type(key) is not bytes
            or not 0 < len(key) <= USER_KEY_LIMIT_BYTES
            or type(rid) is not int
            or type(payload) is not bytes
            or len(payload) > self.turn.value_limit_bytes
            or payload_flags not in _PLAIN_FLAGS
            or type(level) is not int
            or not 0 < level <= _HIGHEST_LEVEL
            or type(timeout_ms) is not int
            or not 0 < timeout_ms <= self.settings.longest_timeout_ms
            or type(ttl_ms) is not int
            or not NEVER_MS <= ttl_ms <= TTL_LIMIT_MS
            or (
                operation_id is not None
                and (type(operation_id) is not bytes or len(operation_id) > OPERATION_ID_LIMIT_BYTES)
            )
            or (flags and flags != FLAG_RETRY and (type(flags) is not int or flags != FLAG_METADATA))
            or condition
            or context is not None
            or count > 13
            or cluster.is_stopping
            or not self.turn.clock_safe
        ):
            self._serve_general(connection, message, hops)
            return None
        partition = key_hash(key) >> cluster.partition_shift
        if ttl_ms < 0 or not key[0] or self.namespaces.default is not None:
            namespace = self.namespaces.of(key)
            if namespace.is_strong:
                checked = Request(SET, rid, key, level, timeout_ms, flags or 0, payload_flags, payload, ttl_ms)
                checked.operation_id = operation_id
                self.strong(connection, message, hops, False, namespace, checked if count < 13 else None)
                return None
            ttl_ms = namespace.lifetime_ms(ttl_ms)
            if namespace.sliding:
                payload_flags |= SLIDING
            if namespace.write_level and not (count > 5 and message[5]):
                level = namespace.write_level
            if not key[0]:
                if namespace.layout:
                    key = self._placed(message, namespace, hops)[2]
                partition = partition_of_key(key, cluster.partition_shift)
        route = cluster.routes.table[partition] or cluster.routes.route(partition)
        if level > _QUORUM:  # reads first
            self._serve_general(connection, message, hops)
        elif route.coordinates:
            if count > 12 and message[12]:
                payload_flags, payload = payload_flags | TAGGED, pack_tags(message[12]) + payload
            if payload_flags & SLIDING:
                if not ttl_ms and message[3] & SLIDING:
                    raise InvalidRequest(NOTHING_SLIDES)
                payload_flags, payload = attach_life(payload_flags, payload, ttl_ms)
            self.writer.set(
                connection, rid, key, partition, route, payload_flags, payload, level, timeout_ms, ttl_ms, operation_id,
                flags == FLAG_METADATA,
            )  # fmt: skip
            if len(key) + len(payload) > _LARGE_BYTES:  # later requests could overtake it on the other connection
                self.key_order.begin(connection, rid, (message[2],), WRITING)
            if key[0] and count <= 12 and flags != FLAG_METADATA and not payload_flags & SLIDING:
                return SET, message[5:11], level, timeout_ms, ttl_ms
        else:
            self._forward(connection, message, key, timeout_ms, hops)
        return None

    def _set_again(self, connection: ConnectionId, message: Message, terms: _Terms) -> bool:
        """Serve a set that differs from the previous request only in key, value and id. Return False for any other."""
        kind, options, level, timeout_ms, ttl_ms = terms
        if kind != SET or len(message) > 12 or message[5:11] != options:
            return False
        rid, key, flags, payload = message[1:5]
        op_id = message[11] if len(message) == 12 else None
        if not (type(key) is type(payload) is bytes and type(rid) is type(flags) is int and flags in _LASTING_FLAGS):
            return False
        if op_id is not None and (type(op_id) is not bytes or len(op_id) > OPERATION_ID_LIMIT_BYTES):
            return False
        partition = key_hash(key) >> self.cluster.partition_shift
        route = self.cluster.routes.table[partition]
        if not (0 < len(key) <= USER_KEY_LIMIT_BYTES and key[0] and route is not None and route.coordinates):
            return False
        if len(payload) > self.turn.value_limit_bytes or len(key) + len(payload) > _LARGE_BYTES:
            return False
        self.writer.set(connection, rid, key, partition, route, flags, payload, level, timeout_ms, ttl_ms, op_id)
        return True

    def _forward(self, connection: ConnectionId, message: Message, key: bytes, timeout_ms: int, hops: int) -> None:
        """Forward a request under the key that nodes use."""
        forwarded = self.forwarder.forward(connection, (*message[:2], key, *message[3:]), timeout_ms, hops)
        self.key_order.begin(connection, message[1], (message[2],), FORWARDED)
        if message[0] in ACCUMULATING:
            self.coalescer.note_forward(message[2], forwarded)

    def _serve_general(self, connection: ConnectionId, message: Message, hops: int, follows: bool = False) -> None:
        """Serve any request. ``follows``: the previous one on its key was forwarded, so this one is too."""
        kind, rid = message[0], message[1]
        if type(rid) is not int:
            raise TypeError("request id")
        if kind == PING:
            self.turn.effects.send(connection, (PONG, rid))
            return
        if kind == SKIPPED:
            raise self.turn.too_large("the request", int(message[2]))
        if kind == DENIED:
            raise error_from_code(message[2], message[3])
        if kind == COMMAND and connection > 0:  # commands are never forwarded
            self.command(connection, message)
            return
        serve = self.handlers.get(kind)
        if serve is None and kind not in KEYED and kind not in (BATCH, TRANSACT):
            raise InvalidRequest(f"message kind: got {kind!r}, expected a client request")
        if self.cluster.is_stopping:
            raise NotReady(self.cluster.why_replaced or "this node is stopping or drained; try another node")
        if not self.turn.clock_safe:
            self.turn.counters.clock_refusals += 1
            raise ClockUnsafe("this node refuses requests until its clock agrees with its peers' clocks")
        if serve is not None:
            serve(connection, message, hops)
            return
        if kind not in KEYED:
            self.batcher.serve(connection, message, hops, follows)
            return
        reading = only_reads(message)
        namespace = self._namespace_of(message)
        if namespace.is_strong and kind != LEASE:
            self.strong(connection, message, hops, follows, namespace, None)
            return
        placed = self._placed(message, namespace, hops) if namespace.layout else message
        request = self._parsed(placed, reading, namespace)
        partition = partition_of_key(request.key, self.cluster.partition_shift)
        route = self.cluster.routes.route(partition)
        is_exclusive = not reading and needs_first_owner(request)
        is_exclusive = is_exclusive or (self.is_pinned is not None and self.is_pinned(connection, message[2]))
        if request.lease is not None and route.coordinates:
            request, is_elsewhere = self._with_lease(request, partition, hops)
            follows, is_exclusive = follows or is_elsewhere, False
        if follows or not route.coordinates or (is_exclusive and self.forwarder.earlier_owners(partition, hops)):
            self._forward(connection, message, request.key, request.timeout_ms, hops)
            return
        if not reading and kind != LEASE:
            self.turn.counters.writes += int(kind != SET)
            if request.seen is not None:
                follow(self.turn, request.seen)
            self.coalescer.start(connection, message, request, partition)
            return
        self.key_order.begin(connection, rid, (message[2],), READING if reading else WRITING)
        if reading and self.cluster.is_lagging and request.level == Level.ONE:
            request = replace(request, level=Level.QUORUM)
        if kind == CALL and reading:
            self.caller.read(connection, request, partition, route)
        elif reading:
            self._read(connection, request, partition, route)
        else:
            self.updater.leases.serve(connection, request)

    def _with_lease(self, request: Request, partition: int, hops: int) -> tuple[Request, bool]:
        """Return a request with a lease, and whether another node grants it. Any owner may serve a fresh value."""
        if self.cluster.version < 2 or not self.forwarder.earlier_owners(partition, hops, has_lease=True):
            return request, False
        if request.operation != GET or self.updater.leases.is_needed(request, partition):
            return request, True
        return replace(request, lease=None), False

    def _read_one(self, message: Message, hops: int) -> tuple[Message, Request]:
        """Parse a request outside strong namespaces. Also return its message with the key that nodes use."""
        namespace = self._namespace_of(message)
        if namespace.layout:
            message = self._placed(message, namespace, hops)
        return message, self._parsed(message, only_reads(message), namespace)

    def _namespace_of(self, message: Message) -> NamespaceSettings:
        key = message[2] if len(message) > 2 else None
        return self.namespaces.of(key) if type(key) is bytes and key else DEFAULTS

    def _placed(self, message: Message, namespace: NamespaceSettings, hops: int) -> Message:
        """Put the namespace's layout into a request's key, unless a forwarding peer has done so."""
        key = message[2]
        if not layout_in(key):
            key = with_factor(key, namespace.layout)
            message = (*message[:2], key, *message[3:])
        elif not hops:
            raise InvalidRequest(f"key: got {key!r:.80}, expected the name of a namespace without a replication factor")
        if not self.cluster.routes.placement.has(partition_of_key(key, self.cluster.partition_shift)):
            raise NotReady(f"key: no partitions of replication factor {factor_in(key)} are known here yet")
        return message

    def _parsed(self, message: Message, reading: bool, namespace: NamespaceSettings) -> Request:
        """Parse a request and fill in its namespace's defaults."""
        settings = self.settings
        request = parse(
            message,
            namespace.read_level or settings.default_read_level
            if reading
            else namespace.write_level or settings.default_write_level,
            settings.read_timeout_ms if reading else settings.write_timeout_ms,
            settings.longest_timeout_ms,
        )
        if len(request.payload) > self.turn.value_limit_bytes:
            raise self.turn.too_large("the value", len(request.payload))
        if request.operation == CALL:
            ttl_ms = namespace.lifetime_ms(request.ttl_ms)
            if not ttl_ms:
                return request
            return replace(request, first_ttl_ms=ttl_ms, payload_flags=SLIDING if namespace.sliding else 0)
        asks_to_slide = request.payload_flags & SLIDING
        if request.ttl_ms < 0 or (namespace.touches_writes and request.operation in _WITH_TTL):
            flags = request.payload_flags | (SLIDING if namespace.sliding and request.operation == SET else 0)
            ttl_ms = namespace.lifetime_ms(request.ttl_ms)
            request = replace(request, ttl_ms=ttl_ms, payload_flags=flags)
        if asks_to_slide and not request.ttl_ms:
            raise InvalidRequest(NOTHING_SLIDES)
        return request

    def _read(self, connection: ConnectionId, request: Request, partition: int, route: Route) -> None:
        minimum: Context | None = None
        if request.context is not None:
            minimum = parse_context(request.context, fingerprint(request.key))
        then: Then = partial(reply_with_part, request) if request.wants_part else reply_to_read
        level, flags = request.level, request.flags
        if request.lease is not None:  # a fill follows a miss
            then, flags = self.updater.leases.begin_read(request), flags | FLAG_UPDATE
        if request.seen is not None:
            digest = follow(self.turn, request.seen)
            level, flags = level_for(self.local, route, partition, request.key, digest, level), flags | FLAG_MARK
        self.reader.start(
            connection, request.rid, request.key, partition, route, level, request.timeout_ms, then, flags, minimum
        )

    def _age_ms(self, connection: ConnectionId, stamp: Message) -> int:
        """Return how long ago the requests after a stamp were sent, or 0 if that is unknown."""
        now_ms = int(self.turn.now_s * 1000)
        if len(stamp) > 3 and stamp[3]:
            self.turn.effects.send(connection, (TIME, 0, now_ms))
        sent_ms = stamp[2] if len(stamp) > 2 else None
        return now_ms - sent_ms if type(sent_ms) is int else 0

    def _in_time(self, connection: ConnectionId, age_ms: int, left: Iterator[Message]) -> list[Message]:
        """Return the requests after an old stamp that have not timed out, and refuse the others.

        A late write could undo a newer one. The client is sent this node's time, in case its estimate was wrong.
        """
        turn = self.turn
        served: list[Message] = []
        refused = 0
        for message in left:
            if message and message[0] == STAMP:
                age_ms = self._age_ms(connection, message)
            elif age_ms <= self._patience_ms(message):
                served.append(message)
            else:
                refused += 1
                if len(message) > 1 and type(message[1]) is int:
                    turn.fail(connection, message[1], NotReady("the request arrived too late and was not run"))
        if refused:
            turn.counters.late_requests += refused
            turn.effects.send(connection, (TIME, 0, int(turn.now_s * 1000)))
        return served

    def _patience_ms(self, message: Message) -> int:
        """Return the age at which a request is too old to be served."""
        longest_ms = self.settings.max_message_age_ms
        timeout_ms = timeout_of_write_ms(message)
        return min(max(timeout_ms, _AGE_SLACK_MS), longest_ms) if timeout_ms > 0 else longest_ms

    def _malformed(self, connection: ConnectionId, message: Message) -> None:
        """Answer a malformed message, or close the connection if it has no request id."""
        self.turn.counters.malformed_messages += 1
        if len(message) > 1 and type(message[1]) is int:
            error = InvalidRequest(f"message {message[0]!r}: got {len(message)} fields of the wrong number or type")
            self.turn.fail(connection, message[1], error)
        else:
            self.turn.effects.others.append(Close(connection, "a message without a request id"))
