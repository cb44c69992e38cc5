cimport cython
from libc.stdint cimport uint8_t, uint64_t

from dynacache.server.compiled.buffers cimport Input, Output, Span
from dynacache.server.compiled.http_request cimport HttpGet
from dynacache.server.compiled.http_response cimport HttpHit
from dynacache.server.compiled.keys cimport Found, KeyLog
from dynacache.server.compiled.lookup cimport Lookup, Permit

@cython.final
cdef class RemoteGet:
    cdef bytes sent_key, stored_key
    cdef Py_ssize_t partition
    cdef tuple options  # the fields of its request behind the key
    cdef object shortcut  # this and the next are for HTTP
    cdef bytes path_key

@cython.final
cdef class Read:
    cdef object _direct
    cdef Lookup lookup
    cdef RemoteGet remote
    cdef KeyLog _log
    cdef Input _input
    cdef Output _output, _metadata
    cdef Permit _permit
    cdef HttpGet _http_get
    cdef HttpHit _http_hit
    cdef uint64_t _longest_timeout_ms
    cdef Py_ssize_t _miss_count
    cdef double _now_s
    cdef long long _wall_ms
    cdef bint _has_begun

    cpdef int forget(self) except -1
    cdef Py_ssize_t take(self, Permit permit, Span data, double now_s, long long wall_ms, Py_ssize_t room_bytes) except -1
    cdef Span replies(self) noexcept
    cdef bint is_report_due(self, object meter) except -1
    cpdef bint report(self, object meter, object clock) except -1
    cdef int _meter(self, object meter, object clock) except -1
    cdef Found* _find(self, Span head, Span rest, uint64_t level, bint may_miss) except? NULL
    cdef int _count_pending(self) except -1
    cdef list reply_for(self, Found* found, object rid, bint has_metadata)
    cdef bint _note_remote(self, tuple options) except -1
    cdef bint _request(self) except -1
    cdef bint _frame(self) except -1
    cdef bint _get(self, Py_ssize_t field_count) except -1
    cdef bint _claims_only_if_missing(self) noexcept
    cdef bint _get_hits(self, Py_ssize_t field_count) except -1
    cdef int _write_hits(self, uint64_t rid, Found* results, Py_ssize_t count, bint describes) except -1
    cdef void _begin_reply(self, Py_ssize_t field_count, uint8_t kind, uint64_t rid) noexcept
    cdef bint _command(self) except -1
    cdef bint _string(self) except -1
    cdef bint _http(self) except -1
