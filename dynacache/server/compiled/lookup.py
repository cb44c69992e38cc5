# cython: binding=False, auto_pickle=False, cdivision=True
"""Finds keys in the local replica, and counts their reads, as ``coordinator.read.local`` does.

Finding counts nothing, so a request can still be left to Python after some of its keys have been found. Only single
values with a fixed TTL, tombstones and absent keys are answered. A record is read in its segment, so it must be used
before its request is counted. A plain hit creates no object unless it is sampled.
"""

import math

import cython
from cython import Py_ssize_t, bint, double, longlong
from cython.cimports.dynacache.core.storage.buckets import Buckets
from cython.cimports.dynacache.core.storage.segments import Segment
from cython.cimports.dynacache.core.storage.tables import Table
from cython.cimports.dynacache.server.compiled.buffers import (
    Output,
    Span,
    are_equal,
    big_endian_at,
    bytes_of,
    little_endian_at,
    memory_of,
    part_of,
    span_of,
)
from cython.cimports.dynacache.server.compiled.fields import Field, field_of, read_field
from cython.cimports.dynacache.server.compiled.keys import (
    KeyLog,
    Outcome,
    fingerprint_of,
    hash_of,
    p_Found,
    partition_of,
)
from cython.cimports.dynacache.server.compiled.metadata import write_for_get, write_for_load
from cython.cimports.libc.math import INFINITY
from cython.cimports.libc.stdint import uint8_t, uint32_t, uint64_t

from dynacache.common.versioning import attachments, kernel, layout
from dynacache.common.wire import messages
from dynacache.core.node.direct.reads import ROOM_BYTES, DirectReads
from dynacache.core.redis.replies import ENCODED_NULL
from dynacache.core.runtime.routes import Route
from dynacache.core.storage import formats
from dynacache.types import Instant, Level

_ONE = cython.declare(uint8_t, Level.ONE)
_KEY_LIMIT_BYTES = cython.declare(Py_ssize_t, messages.USER_KEY_LIMIT_BYTES)
_RECORD_LIMIT_BYTES = cython.declare(Py_ssize_t, ROOM_BYTES)
_SLOT_BYTES = cython.declare(Py_ssize_t, formats.SLOT_BYTES)
_ENTRY_HEADER_BYTES = cython.declare(Py_ssize_t, formats.HEADER_BYTES)
_HEADER_BYTES = cython.declare(Py_ssize_t, layout.HEADER_BYTES)
_KIND_AT = cython.declare(Py_ssize_t, layout.KIND_AT)
_FLAGS_AT = cython.declare(Py_ssize_t, layout.RECORD_FLAGS_AT)
_ENTRY_COUNT_AT = cython.declare(Py_ssize_t, layout.ENTRY_COUNT_AT)
_EXPIRY_AT = cython.declare(Py_ssize_t, layout.EXPIRY_AT)
_CLOCK_ENTRY_BYTES = cython.declare(Py_ssize_t, layout.ENTRY_BYTES)
_STAMP_BYTES = cython.declare(Py_ssize_t, attachments.STAMP_BYTES)
_VALUE = cython.declare(uint8_t, layout.VALUE)
_TOMBSTONE = cython.declare(uint8_t, layout.TOMBSTONE)
_SLIDING = cython.declare(uint8_t, kernel.SLIDING)
_TAGGED = cython.declare(uint8_t, kernel.TAGGED)
_MAY_BE_OUTLIVED = cython.declare(uint8_t, kernel.MAY_BE_OUTLIVED)
_HAS_STAMP = cython.declare(uint8_t, attachments.HAS_STAMP)

_ROUTE_IS_CURRENT = cython.declare(Field, field_of(Route, "is_current"))
_ROUTE_FIRST = cython.declare(Field, field_of(Route, "first"))
_ROUTE_NEAREST = cython.declare(Field, field_of(Route, "nearest"))
_ROUTE_LEADS = cython.declare(Field, field_of(Route, "leads"))


class Permit:
    """What a connection that is in order may read. It is valid until the next turn."""

    def issue(self, router: object, number: object, session: object, covers: object) -> cython.int:
        """``session`` is None unless it speaks Redis. ``covers`` is its grant's, or None if it may read any key."""
        self.number = number
        self.session = session
        self.covers = covers
        if session is not None:
            client = session.client
            self.head = client.head
            self.null = ENCODED_NULL[client.protocol]
            self.is_cluster = client.is_cluster
        self.routing = routing = router.policies.get(number)
        self.diverts_until_s = -INFINITY
        if routing is None:
            return 0
        if routing.uses_first_owner and not router.cluster.routes.has_local_reads:
            self.diverts_until_s = INFINITY
        elif routing.pins is not None:
            self.diverts_until_s = routing.pins.last_until_s

    def hand_back_commands(self) -> cython.int:
        """Add the answered commands to the count of the session or of the HTTP connection."""
        if self.commands and self.session is not None:
            self.session.commands += self.commands
        elif self.commands and self.http is not None:
            self.http.count_hits(self.commands)
        self.commands = 0


class Lookup:
    """The lookups of one node. Each key that is found becomes a pending entry of ``log``."""

    def __init__(self, direct: DirectReads) -> None:
        self.log = KeyLog()
        self._direct = direct
        self._local = direct.local
        self._turn = direct.turn
        self._engine = direct.local.store
        self._node_id = direct.local.cluster.node_id
        self._live = self._engine.store.live
        self._tombstones = self._engine.store.tombstones
        self._segments = self._live.log.segments
        self._stored_heads = ({}, {})  # by level, the stored prefix of each namespace that is read at ``one``
        self.forget()

    def forget(self) -> cython.int:
        """Drop what is known about the node."""
        self._routes = None
        self._until_s = -INFINITY

    def begin(self, now_s: double, wall_ms: longlong) -> bint:
        """Prepare for reads at this time, as ``DirectReads.read`` does. Return False if the node is not current."""
        self._now_s = now_s
        if wall_ms == self._wall_ms and now_s < self._until_s:
            return True
        direct = self._direct
        self._until_s = -INFINITY
        is_checked: bint = now_s < cython.cast(double, direct.until_s) and wall_ms == self._turn.wall_ms
        if not is_checked and not direct.advance(Instant(now_s, wall_ms)):
            return False
        if self._routes is None:
            self._renew()
        self._until_s = direct.until_s
        self._wall_ms = wall_ms
        self.now_ms = self._turn.now_ms
        return True

    def _renew(self) -> cython.int:
        """Read what only a turn changes."""
        local = self._local
        cluster = local.cluster
        self._routes = cluster.routes.table
        self._shift = cluster.partition_shift
        self._is_unswept = self._engine.invalidation.unswept
        heads: dict
        for heads in self._stored_heads:
            heads.clear()
        self._head_level = -1
        if local.namespaces.default is None and local.settings.default_read_level == _ONE:
            self._stored_heads[0][b""] = self._stored_heads[_ONE][b""] = b""

    def find(self, permit: Permit, head: Span, rest: Span, level: uint64_t, may_miss: bint) -> p_Found:
        """Look up the qualified key that ``head`` and ``rest`` form. Return NULL if its read needs Python."""
        self.remote = cython.NULL
        found: p_Found = self.log.reserve()
        if not found:
            return cython.NULL
        found.sent = self.log.join(head, rest)
        found.reason_at = 0
        if not found.sent.size or level > _ONE:
            return cython.NULL
        if permit.covers is not None and not permit.covers(bytes_of(found.sent)):
            return cython.NULL
        if not self._place(permit, found, level):
            return cython.NULL
        if not self._is_local(permit, found):
            self.remote = found
            return cython.NULL
        if not self._classify(found):
            return cython.NULL
        if found.outcome != Outcome.HIT:
            if not may_miss or (found.outcome == Outcome.MISSED and not self._misses_alone(found)):
                found.outcome = Outcome.ABSENT
            else:
                self._pending_misses += 1
        return found

    def _place(self, permit: Permit, found: p_Found, level: cython.int) -> bint:
        """Set the stored key and its partition. Return False unless the key is valid and is read at ``one``."""
        sent: Span = found.sent
        start: Py_ssize_t = 0 if sent.data[0] else 2 + big_endian_at(sent, 1, 1)
        if not 0 < sent.size - start <= _KEY_LIMIT_BYTES:
            return False
        is_entered: bint = level == self._head_level and are_equal(part_of(sent, 0, start), span_of(self._head))
        if not is_entered and not self._enter_namespace(permit, sent, start, level):
            return False
        head: Span = span_of(self._stored_head)
        found.key = sent if head.size == start else self.log.join(head, part_of(sent, start, sent.size))
        found.hashed = hash_of(found.key)
        found.partition = partition_of(found.key, head.size, found.hashed, self._shift)
        return found.key.size > 0

    def _enter_namespace(self, permit: Permit, sent: Span, start: Py_ssize_t, level: cython.int) -> bint:
        """Remember the prefix of a key, and what it is stored as. Return False if Python declines the key."""
        head: bytes = bytes_of(part_of(sent, 0, start))
        heads: dict = self._stored_heads[level]
        stored_head: bytes = heads.get(head)
        if stored_head is None:
            key: bytes = self._local.stored_key(permit.number, bytes_of(sent), level)
            if not key:
                return False
            stored_head = heads[head] = key[: start + len(key) - sent.size]
        self._head = head
        self._stored_head = stored_head
        self._head_level = level
        return True

    def _is_local(self, permit: Permit, found: p_Found) -> bint:
        """Return whether this replica answers for a key, so that the read is neither diverted nor redirected."""
        route = self._routes[found.partition] if found.partition < len(self._routes) else None
        if route is None or not read_field(route, _ROUTE_IS_CURRENT):
            return False
        if permit.is_cluster and read_field(route, _ROUTE_FIRST) != self._node_id:
            return False
        if permit.http is not None and read_field(route, _ROUTE_NEAREST) != self._node_id:
            return False
        if self._now_s >= permit.diverts_until_s or read_field(route, _ROUTE_LEADS):
            return True
        if permit.routing.pins is not None:
            permit.routing.pins.now_s = self._now_s
        return not self._local.router.diverts(permit.routing, bytes_of(found.sent), found.partition, 0)

    @cython.nonecheck(True)
    def _search(self, table: Table, found: p_Found) -> bint:
        """Set the record as ``Table.get`` would. Return False if the table does not have the key.

        The record stays empty if it is large, on the heap, or may have spilled.
        """
        index: Buckets = table.shards[found.partition]
        held: bytes = index.slots[index.number_of(found.hashed)]
        bucket: Span = span_of(held)
        at: Py_ssize_t = 0
        while at < bucket.size:
            if little_endian_at(bucket, at) == found.hashed:  # a ``formats.SLOT``
                segment: Segment = self._segments[little_endian_at(bucket, at + 4)]
                data: Span = memory_of(segment.data)
                entry: Span = part_of(data, little_endian_at(bucket, at + 8), data.size)
                key_end: Py_ssize_t = _ENTRY_HEADER_BYTES + big_endian_at(entry, 3, 2)  # see ``formats.HEADER``
                record_bytes: Py_ssize_t = big_endian_at(entry, 5, 4)
                if are_equal(part_of(entry, _ENTRY_HEADER_BYTES, key_end), found.key):
                    if record_bytes <= _RECORD_LIMIT_BYTES:
                        found.record = part_of(entry, key_end, key_end + record_bytes)
                    return True
            at += _SLOT_BYTES
        return index.spilled is not None

    def _classify(self, found: p_Found) -> bint:
        """Set the record and the outcome. Return False for any other form of record, or one that a read changes."""
        found.outcome = Outcome.MISSED
        found.record = found.value = Span(cython.NULL, 0)
        if not (self._search(self._live, found) or (self._tombstones.count and self._search(self._tombstones, found))):
            return True
        record: Span = found.record
        kind: uint8_t = big_endian_at(record, _KIND_AT, 1)
        found.flags = big_endian_at(record, _FLAGS_AT, 1)
        found.clock_end = _HEADER_BYTES + _CLOCK_ENTRY_BYTES * big_endian_at(record, _ENTRY_COUNT_AT, 1)
        value_at: Py_ssize_t = found.clock_end
        if found.flags & _TAGGED:
            value_at += 2 + big_endian_at(record, value_at, 2)
        if found.flags & _HAS_STAMP:
            value_at += _STAMP_BYTES
        if record.size < _HEADER_BYTES:
            return False
        if 0 < big_endian_at(record, _EXPIRY_AT, 8) <= self.now_ms:
            return kind == _VALUE and not found.flags & _MAY_BE_OUTLIVED
        if kind == _TOMBSTONE:
            found.outcome = Outcome.DELETED
        elif kind == _VALUE and not found.flags & _SLIDING and value_at <= record.size:
            found.outcome = Outcome.HIT
            found.value = part_of(record, value_at, record.size)
            if not self._is_unswept:
                return True
        else:
            return False
        copy: bytes = bytes_of(record)
        return self._engine.invalidation.without_invalidated(bytes_of(found.key), copy) is copy

    def _misses_alone(self, found: p_Found) -> bint:
        route = self._routes[found.partition]
        counters = self._turn.counters
        counters.misses += self._pending_misses  # they bring the next probe of other replicas closer
        is_final: bint = self._local.reader.misses_alone(route, found.partition, bytes_of(found.key))
        counters.misses -= self._pending_misses
        return is_final or route.is_alone

    def write_metadata(self, reply: Output, found: p_Found, is_load: bint) -> bint:
        """Write the metadata of a hit. Return False for a load that may have to release a lease."""
        local = self._local
        if is_load and fingerprint_of(found.key) in local.leases.held:
            return False
        if is_load:
            route = self._routes[found.partition]
            grants_leases: bint = route.leads or local.router.grants_leases(route, found.partition)
            write_for_load(reply, found, self._turn.clock.last, grants_leases)
        else:
            write_for_get(reply, found, self.now_ms)
        if self._is_unswept:  # it is valid, but checks hurry the sweep
            self._engine.invalidation.check(found.partition, bytes_of(found.key), bytes_of(found.record))
        return True

    def count(self, permit: Permit, found: p_Found) -> cython.int:
        """Count a pending hit or miss, and return the reason of a miss. The caller counts reads and hits."""
        if found.outcome == Outcome.HIT:
            return self._count_use(found)
        if found.outcome == Outcome.DELETED:
            self.hand_back_hits()
            if permit.routing is not None and permit.routing.pins is not None:
                permit.routing.pins.now_s = self._now_s  # or Python would see pins that have ended
            request = (messages.GET, 0, bytes_of(found.sent), _ONE, 0, 0)
            _, _, reason = self._local.get(permit.number, request, math.inf)
            return reason
        self._engine.misses += 1
        return self._local.reader.note_miss(bytes_of(found.key), found.partition, _ONE)

    def _count_use(self, found: p_Found) -> cython.int:
        """As ``Engine.count_hit``. The engine's count is behind until `hand_back_hits`."""
        engine = self._engine
        if self._policy is None or self._has_groups:
            if self._policy is None:
                self._hits = engine.hits
                self._next_sample = engine.next_sample
            groups = engine.groups
            self._has_groups = bool(groups.routed)
            is_named: bint = self._has_groups and found.key.data[0] == 0
            policy = groups.policy_of(bytes_of(found.key)) if is_named else groups.default
            self._cells = policy.cells
            self._cell_mask = policy.mask
            self._steps = policy.steps
            self._news = policy.news
            self._policy = policy
        slot: uint32_t = found.hashed & self._cell_mask
        cell: uint8_t = self._cells[slot]
        self._cells[slot] = self._steps[cell]
        self._hits += 1
        is_sampled: bint = self._hits >= self._next_sample
        if is_sampled or self._news[cell] != 0:
            self._policy.reads.append(cython.cast(uint64_t, found.partition) << 32 | found.hashed)
        if is_sampled:
            self._next_sample = engine.sample(found.partition, bytes_of(found.key), self._hits, True)

    def yield_to_writes(self) -> cython.int:
        """Drop what a direct write may change: the eviction policy's tables, and the time."""
        self.hand_back_hits()
        self._until_s = -INFINITY

    def hand_back_hits(self) -> cython.int:
        """Update the engine's count of hits, and let go of its eviction policy."""
        if self._policy is not None:
            self._policy = self._cells = None
            self._engine.hits = self._hits

    def end_request(self, is_answered: bint) -> cython.void:
        """Keep the pending keys for the report, or drop them."""
        self._pending_misses = 0
        if is_answered:
            self.log.keep_pending()
        else:
            self.log.drop_pending()
