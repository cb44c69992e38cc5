"""Receives the requests for strong namespaces and locks.

A request goes to its key's first reachable owner in the ring, as clients route anyway. Any node could propose, but a
single proposer per key avoids conflicts and can skip the prepare. Consistency levels have no effect here.

A retried write is never forwarded, and neither is a request for a lock: its client has given up on the first owner,
and this node may not have noticed yet. Reads carry no such mark, so a forwarded read is taken back if it is slow.
"""

from collections.abc import Callable

import attrs

from dynacache.common.namespaces.names import prefix, split
from dynacache.common.namespaces.settings import NamespaceSettings
from dynacache.common.placement.partitions import partition_of_key
from dynacache.common.wire.cursors import pack_cursor, unpack_cursor
from dynacache.common.wire.fields import checked_bytes
from dynacache.common.wire.messages import (
    CALL,
    DELETE,
    FLAG_ONE_PARTITION,
    FLAG_RECORD,
    FLAG_RETRY,
    GET,
    PAYLOAD_SLIDING,
    SCANNED,
    TRANSACT,
    USER_KEY_LIMIT_BYTES,
)
from dynacache.common.wire.patterns import compile_pattern
from dynacache.common.wire.requests import REQUESTS, fields_of
from dynacache.config.coordination import CoordinationConfig
from dynacache.core.coordinator.request.forward import Forwarder
from dynacache.core.coordinator.request.key_order import FORWARDED, PROPOSED, KeyOrder
from dynacache.core.coordinator.request.parse import OPERATION_ID_LIMIT_BYTES, TTL_LIMIT_MS, Request, parse
from dynacache.core.coordinator.request.routing import Router
from dynacache.core.coordinator.request.ticket import Ticket
from dynacache.core.coordinator.scan.scanner import scan_fields
from dynacache.core.coordinator.transaction.programs import Program, Programs
from dynacache.core.events import ConnectionId, Message
from dynacache.core.strong.acceptor import KEY_AT, LOCK_FORM, PAGE_COUNT
from dynacache.core.strong.group import Group
from dynacache.core.strong.operations import KeyOperation, LockOperation, check_request
from dynacache.core.strong.programs import ONE_KEY, ProgramOperation
from dynacache.core.strong.proposer import Operation, Proposer
from dynacache.core.strong.walks import Visit, Walk
from dynacache.errors import CrossPartition, DynacacheError, InvalidRequest, LevelNotAvailable, TimedOut
from dynacache.types import Level

Finished = Callable[[DynacacheError | None], None]


def unsupported(what: str) -> LevelNotAvailable:
    """Return the error for a feature that strong namespaces lack."""
    return LevelNotAvailable(f"a strong namespace does not support {what}; use a namespace of another mode")


@attrs.define(eq=False)
class Service:
    """The entry points for clients. They raise ``DynacacheError`` with nothing changed."""

    group: Group
    proposer: Proposer
    settings: CoordinationConfig
    router: Router
    forwarder: Forwarder
    key_order: KeyOrder
    programs: Programs

    def serve(self, ticket: Ticket, namespace: NamespaceSettings) -> None:
        """Serve a request on one key."""
        connection = ticket.connection
        message = ticket.message
        program = self._program(message) if message[0] == TRANSACT else None
        if program is None:
            request = self._parse(message)
        else:  # it is routed like a write of its key
            request = self._parse((DELETE, message[1], program.keys[0], 0, program.timeout_ms))
        key = request.key
        is_read = message[0] == GET
        partition = partition_of_key(key, self.group.cluster.partition_shift)
        is_retry = not is_read and bool(request.flags & FLAG_RETRY)
        is_elsewhere = ticket.follows_forwarded or self.router.forwards_proposal(
            partition, ticket.hops, is_retry=is_retry
        )
        if is_elsewhere and not self.key_order.is_proposing(connection, key):
            slow_ms = self.settings.replica_timeout_ms // 2 if is_read else None
            forwarded = self.forwarder.forward(ticket, message, request.timeout_ms, slow_ms)
            self.key_order.begin(connection, request.rid, (key,), FORWARDED, forwarded.is_read)
            return
        self.key_order.begin(connection, request.rid, (key,), PROPOSED)
        self.group.wake()
        operation: Operation
        if program is None:
            operation = KeyOperation(self.group, connection, request.rid, request, namespace)
        else:
            operation = ProgramOperation(self.group, connection, request.rid, program, namespace, self._parse)
        left_ms = self._left_ms(ticket, request.timeout_ms)
        self.proposer.submit(pack_cursor(partition, key), operation, is_read, left_ms)

    def _left_ms(self, ticket: Ticket, timeout_ms: int) -> float:
        """Return the part of a timeout that lies before the request's deadline."""
        deadline_s = self.forwarder.lateness.deadline_s(ticket.message, ticket.origin)
        return min(timeout_ms, (deadline_s - self.group.turn.now_s) * 1000)

    def _parse(self, message: Message) -> Request:
        kind = message[0]
        settings = self.settings
        if not REQUESTS[kind].in_strong:
            raise unsupported("collections" if kind == CALL else "this request")
        timeout_ms = settings.read_timeout_ms if kind == GET else settings.write_timeout_ms
        return _supported(parse(message, Level.STRONG, timeout_ms, settings.longest_timeout_ms, is_strong=True))

    def _program(self, message: Message) -> Program:
        program = self.programs.parse(message, self.settings.longest_timeout_ms)
        if len(program.keys) > 1:
            raise CrossPartition(ONE_KEY)
        return program

    def lock(self, ticket: Ticket) -> None:
        """Serve ``LOCK``. A lease lasts longer by the allowed clock skew, so that it never ends early."""
        settings = self.settings
        key, owner, ttl_ms, timeout_ms, is_renewal, only_asks = _lock_fields(
            ticket.message, settings.longest_timeout_ms
        )
        timeout_ms = timeout_ms or settings.write_timeout_ms
        partition = partition_of_key(key, self.group.cluster.partition_shift)
        self.group.wake()
        lease_ms = ttl_ms and ttl_ms + settings.max_clock_skew_ms
        operation = LockOperation(
            self.group, ticket.connection, ticket.message[1], owner, lease_ms, is_renewal, only_asks
        )
        left_ms = self._left_ms(ticket, timeout_ms)
        self.proposer.submit(LOCK_FORM + pack_cursor(partition, key)[1:], operation, False, left_ms)

    def scan(self, connection: ConnectionId, message: Message) -> None:
        """Serve ``SCAN`` for a strong namespace."""
        turn = self.group.turn
        partitions = self.group.table().partition_count
        rid, cursor, wanted, pattern, count, _, flags = scan_fields(message)
        partition, after = unpack_cursor(cursor)
        if partition >= partitions:
            raise InvalidRequest(f"cursor: got partition {partition}, expected 0 to {partitions - 1}; restart the scan")
        stop = partition + 1 if flags & FLAG_ONE_PARTITION else partitions
        walk = Walk(self.proposer, pack_cursor(partition, after), pack_cursor(stop), wanted, count=count or PAGE_COUNT)
        if pattern is not None:
            walk.is_wanted = _matcher(pattern)

        def finished(error: DynacacheError | None) -> None:
            if error is not None:
                turn.fail(connection, rid, error)
                return
            turn.counters.scans += 1
            following = b"" if walk.after == pack_cursor(partitions) else walk.after
            turn.effects.send(connection, (SCANNED, rid, following, [name[KEY_AT:] for name in walk.found]))

        walk.step(finished)

    def clear(self, namespace: str, pattern: bytes | None, timeout_ms: int, finished: Finished) -> None:
        """Delete a namespace's keys, or those that match a pattern, one by one until the timeout."""
        walk = self._walk(namespace)
        walk.deletes = True
        if pattern is not None:
            walk.is_wanted = _matcher(pattern)
        text = "not all keys of the strong namespace were deleted; repeat the request ({})"
        self._run(walk, timeout_ms, lambda: None, lambda error: finished(error and TimedOut(text.format(error))))

    def require_empty(self, namespace: str, timeout_ms: int, refusal: DynacacheError, finished: Finished) -> None:
        """Finish with ``refusal`` if a namespace has a key."""
        walk = self._walk(namespace)
        self._run(walk, timeout_ms, lambda: refusal if walk.found else None, finished)

    def probe(self, timeout_ms: int, finished: Finished) -> None:
        """Read a register that is never written, which creates the first configuration if there is none."""
        self.group.wake()
        visit = Visit(LOCK_FORM, False, lambda _, result: finished(None if isinstance(result, bool) else result))
        self.proposer.submit(visit.name, visit, True, timeout_ms)

    def _walk(self, namespace: str) -> Walk:
        return Walk(self.proposer, pack_cursor(0), pack_cursor(self.group.table().partition_count), prefix(namespace))

    def _run(self, walk: Walk, timeout_ms: int, check: Callable[[], DynacacheError | None], finished: Finished) -> None:
        """Walk to the end, one page per turn, unless a page fails or ``check`` objects to it."""
        turn = self.group.turn
        deadline_s = turn.now_s + timeout_ms / 1000

        def stepped(error: DynacacheError | None) -> None:
            error = error or check()
            if error is not None or walk.is_finished:
                finished(error)
            elif turn.now_s >= deadline_s:
                finished(TimedOut("the namespace has too many keys for one request"))
            else:
                turn.call_at(turn.now_s, lambda: walk.step(stepped))

        walk.step(stepped)


def _supported(request: Request) -> Request:
    """Raise ``RequestError`` unless a strong namespace can serve a request."""
    if request.operation == GET and request.flags & FLAG_RECORD:
        raise unsupported("the export of records")
    if request.tags or request.fill is not None or request.payload_flags & PAYLOAD_SLIDING:
        raise unsupported("tags" if request.tags else "fill tokens" if request.fill else "sliding TTLs")
    check_request(request)
    return request


def _matcher(pattern: bytes) -> Callable[[bytes], object]:
    match = compile_pattern(pattern)
    return lambda name: match(name[KEY_AT + 2 + name[KEY_AT + 1] :])


def _lock_fields(message: Message, longest_timeout_ms: int) -> tuple[bytes, bytes, int, int, bool, bool]:
    key, owner, ttl_ms, timeout_ms, is_renewal, only_asks = fields_of(message)
    lock_name = split(key)[1] if type(key) is bytes and key else key
    checked_bytes("lock: name", lock_name, 1, USER_KEY_LIMIT_BYTES)
    checked_bytes("lock: owner", owner, 1, OPERATION_ID_LIMIT_BYTES)
    for name, value, most in (("ttl_ms", ttl_ms, TTL_LIMIT_MS), ("timeout_ms", timeout_ms, longest_timeout_ms)):
        if type(value) is not int or not 0 <= value <= most:
            raise InvalidRequest(f"lock: {name}: got {value!r:.80}, expected a whole number from 0 to {most}")
    return key, owner, ttl_ms, timeout_ms, bool(is_renewal), bool(only_asks)
