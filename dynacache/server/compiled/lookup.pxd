cimport cython
from libc.stdint cimport uint32_t, uint64_t

from dynacache.server.compiled.buffers cimport Output, Span
from dynacache.server.compiled.keys cimport Found, KeyLog
from dynacache.core.storage.tables cimport Table

cdef class Permit:
    cdef object number, covers, session, routing
    cdef object http  # the ``HttpConnection`` of an HTTP client, or None
    cdef bytes head, null
    cdef double diverts_until_s
    cdef bint is_cluster
    cdef Py_ssize_t commands

    cdef int issue(self, object router, object number, object session, object covers) except -1
    cdef int hand_back_commands(self) except -1

@cython.final
cdef class Lookup:
    cdef KeyLog log
    cdef Found* remote  # the latest key, if `find` has declined it only because of its route
    cdef object _direct, _local, _turn, _engine, _node_id, _policy
    cdef Table _live, _tombstones
    cdef list _routes, _segments
    cdef tuple _stored_heads
    cdef bytes _head, _stored_head, _steps, _news
    cdef bytearray _cells
    cdef double _now_s, _until_s
    cdef long long _wall_ms, _hits, _next_sample
    cdef uint64_t now_ms
    cdef uint32_t _cell_mask
    cdef int _shift, _head_level, _pending_misses
    cdef bint _is_unswept, _has_groups

    cdef int forget(self) except -1
    cdef bint begin(self, double now_s, long long wall_ms) except -1
    cdef int _renew(self) except -1
    cdef Found* find(self, Permit permit, Span head, Span rest, uint64_t level, bint may_miss) except? NULL
    cdef bint _place(self, Permit permit, Found* found, int level) except -1
    cdef bint _enter_namespace(self, Permit permit, Span sent, Py_ssize_t start, int level) except -1
    cdef bint _is_local(self, Permit permit, Found* found) except -1
    cdef bint _search(self, Table table, Found* found) except -1
    cdef bint _classify(self, Found* found) except -1
    cdef bint _misses_alone(self, Found* found) except -1
    cdef bint write_metadata(self, Output reply, Found* found, bint is_load) except -1
    cdef int count(self, Permit permit, Found* found) except -1
    cdef int _count_use(self, Found* found) except -1
    cdef int yield_to_writes(self) except -1
    cdef int hand_back_hits(self) except -1
    cdef void end_request(self, bint is_answered) noexcept
