# cython: binding=False, auto_pickle=False, cdivision=True
"""Writes the metadata of a hit, with the bytes that ``coordinator.read.local`` and the Python encoder produce."""

import cython
from cython import Py_ssize_t, bint
from cython.cimports.dynacache.server.compiled.buffers import Output, Span, big_endian_at, bytes_of, constant, part_of
from cython.cimports.dynacache.server.compiled.keys import Outcome, fingerprint_of, p_Found
from cython.cimports.libc.stdint import uint8_t, uint64_t

from dynacache.common.versioning import attachments, hybrid_clock, kernel, layout, marks
from dynacache.common.wire import metadata
from dynacache.common.wire.codec import pack_message
from dynacache.core.versioning.records.context import make_context

_HEADER_BYTES = cython.declare(Py_ssize_t, layout.HEADER_BYTES)
_KIND_AT = cython.declare(Py_ssize_t, layout.KIND_AT)
_TIME_AT = cython.declare(Py_ssize_t, layout.TIME_AT)
_EXPIRY_AT = cython.declare(Py_ssize_t, layout.EXPIRY_AT)
_CREATED_AT = cython.declare(Py_ssize_t, layout.CREATED_AT)
_COUNTER_BITS = cython.declare(uint8_t, hybrid_clock.COUNTER_BITS)
_TAGGED = cython.declare(uint8_t, kernel.TAGGED)
_MARK_BYTES = cython.declare(Py_ssize_t, marks.MARK_BYTES)
_CONTEXT_PREFIX_BYTES = cython.declare(Py_ssize_t, len(make_context(None, 0)))
_CONTEXT_FORMAT = cython.declare(uint8_t, make_context(None, 0)[0])
_FIXMAP = cython.declare(uint8_t, pack_message({})[0])
_COMMON_COUNT = cython.declare(uint8_t, 6)
"""The entries that are always there: those of `_write_version`, the size, and the node's time or the session mark."""

_CONTEXT = cython.declare(Span, constant(pack_message(metadata.META_CONTEXT)))
_UPDATED_MS = cython.declare(Span, constant(pack_message(metadata.META_UPDATED_MS)))
_CREATED_MS = cython.declare(Span, constant(pack_message(metadata.META_CREATED_MS)))
_EXPIRE_MS = cython.declare(Span, constant(pack_message(metadata.META_EXPIRE_MS)))
_NODE_TIME_MS = cython.declare(Span, constant(pack_message(metadata.META_NODE_TIME_MS)))
_SIZE_BYTES = cython.declare(Span, constant(pack_message(metadata.META_SIZE_BYTES)))
_TAGS = cython.declare(Span, constant(pack_message(metadata.META_TAGS)))
_SESSION_MARK = cython.declare(Span, constant(pack_message(metadata.META_SESSION_MARK)))
_NO_LEASE = cython.declare(Span, constant(pack_message(metadata.META_LEASE) + pack_message(False)))


def write_for_get(reply: Output, found: p_Found, now_ms: uint64_t) -> cython.void:
    """Write the map of ``reply.metadata_of``."""
    _write_version(reply, found, 0)
    _write_number(reply, _NODE_TIME_MS, now_ms)
    _write_size_and_tags(reply, found)


def write_for_load(reply: Output, found: p_Found, timestamp: uint64_t, grants_leases: bint) -> cython.void:
    """Write the map for a loader that needs no lease. ``timestamp`` is the latest of the node's hybrid clock."""
    _write_version(reply, found, 1 if grants_leases else 0)
    _write_size_and_tags(reply, found)
    reply.put(_SESSION_MARK)  # as ``sessions.mark_of``
    reply.binary_length(_MARK_BYTES)
    reply.big_endian(max(timestamp, big_endian_at(found.record, _TIME_AT, 8)), 8)
    reply.big_endian(fingerprint_of(part_of(found.record, _KIND_AT, found.clock_end)), 8)
    if grants_leases:
        reply.put(_NO_LEASE)


def description_of(found: p_Found, now_ms: uint64_t) -> tuple:
    """Return the age, whole TTL and tags of a hit, or None."""
    if found.outcome != Outcome.HIT:
        return None
    time: uint64_t = big_endian_at(found.record, _TIME_AT, 8)
    written_ms = cython.cast(object, time >> _COUNTER_BITS)  # the differences may be negative
    expire_ms: uint64_t = big_endian_at(found.record, _EXPIRY_AT, 8)
    tags = attachments.tags_of(found.flags, bytes_of(found.record), found.clock_end) if found.flags & _TAGGED else ()
    return now_ms - written_ms, expire_ms - written_ms if expire_ms else 0, tags


@cython.cfunc
@cython.exceptval(check=False)
def _write_version(reply: Output, found: p_Found, extra_count: uint8_t) -> cython.void:
    """Begin the map with the context and the times."""
    record: Span = found.record
    reply.big_endian(_FIXMAP + _COMMON_COUNT + extra_count + (1 if found.flags & _TAGGED else 0), 1)
    clock: Span = part_of(record, _HEADER_BYTES, found.clock_end)
    reply.put(_CONTEXT)  # as ``make_context``
    reply.binary_length(_CONTEXT_PREFIX_BYTES + clock.size)
    reply.big_endian(_CONTEXT_FORMAT, 1)
    reply.big_endian(fingerprint_of(found.key), 8)
    reply.put(clock)
    written_ms: uint64_t = big_endian_at(record, _TIME_AT, 8) >> _COUNTER_BITS
    _write_number(reply, _UPDATED_MS, written_ms)
    _write_number(reply, _CREATED_MS, min(big_endian_at(record, _CREATED_AT, 8), written_ms))
    _write_number(reply, _EXPIRE_MS, big_endian_at(record, _EXPIRY_AT, 8))


@cython.cfunc
@cython.exceptval(check=False)
def _write_size_and_tags(reply: Output, found: p_Found) -> cython.void:
    _write_number(reply, _SIZE_BYTES, found.key.size + found.record.size)
    if not found.flags & _TAGGED:
        return
    start: Py_ssize_t = found.clock_end + 2  # as ``attachments.tags_of``
    tags: Span = part_of(found.record, start, start + big_endian_at(found.record, found.clock_end, 2))
    count: Py_ssize_t = 0
    at: Py_ssize_t = 0
    while at < tags.size:
        count += 1
        at += 1 + tags.data[at]
    reply.put(_TAGS)
    reply.array(count)
    at = 0
    while at < tags.size:
        reply.binary(part_of(tags, at + 1, at + 1 + tags.data[at]))
        at += 1 + tags.data[at]


@cython.cfunc
@cython.exceptval(check=False)
def _write_number(reply: Output, name: Span, number: uint64_t) -> cython.void:
    reply.put(name)
    reply.integer(number)
