cimport cython

from dynacache.server.compiled.buffers cimport Span
from dynacache.server.compiled.lookup cimport Permit
from dynacache.server.compiled.sets cimport SetReader
from dynacache.core.node.direct.writes cimport DirectWrites

@cython.final
cdef class Write:
    cdef DirectWrites direct
    cdef SetReader _sets
    cdef object _loop, _admission, _pacing, _transport, _encoder, _monotonic
    cdef dict _by_number, _flows, _paced
    cdef Py_ssize_t _room

    cdef bint take(self, Permit permit, Span data, double now_s, long long wall_ms) except -1
    cdef bint take_updates(self, Permit permit, Span data, double now_s, long long wall_ms) except -1
    cdef bint _take_commands(self, Permit permit, Span data, double now_s, long long wall_ms) except -1
    cdef bint has_rest(self, Permit permit) except -1
    cdef list _add(self, Permit permit, list requests, double now_s, long long wall_ms)
    cdef bint take_http(self, Permit permit, Span data, double now_s, long long wall_ms) except -1
    cdef bint _has_room(self, Span data) except -1
    cdef bint _serve(self, Permit permit, list requests, double now_s, long long wall_ms) except -1
    cdef int _meter(self, object number, list requests, double now_s) except -1
    cdef int end_round(self) except -1
    cdef int send_all(self) except -1
    cdef bint deliver(self, object connection, list messages) except -1
    cdef int send(self, object connection, bytes data) except -1
