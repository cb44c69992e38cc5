cimport cython
from libc.stdint cimport int64_t, uint64_t

from dynacache.core.storage cimport primitives
from dynacache.core.storage.segments cimport Log, Segment

cdef uint64_t OFFSET_BITS, _NEVER_S

cdef uint64_t _timer(uint64_t offset, uint64_t expire_ms) except 0

@cython.final
cdef class ExpiryWheel:
    cdef public int64_t count
    cdef Log _log
    cdef list _firsts, _ready
    cdef object _backlog, _next_s

    cdef add(self, Segment segment, int64_t offset, uint64_t expire_ms)
    cdef move(self, Segment segment, int64_t offset, uint64_t before_ms, uint64_t after_ms)
