cimport cython
from libc.stdint cimport int64_t

from dynacache.core.storage cimport primitives

cdef int64_t HEADER_BYTES

cdef class Queue

@cython.final
cdef class Segment:
    cdef public int64_t number, room, front, hand
    cdef public object data, timers, offsets
    cdef public Queue queue

    cdef int64_t append(self, int64_t shard, key, record) except -1
    cpdef tuple entry(self, int64_t offset)
    cpdef tuple first(self)

@cython.final
cdef class Queue:
    cdef public object table
    cdef public int64_t listed_bytes, count, size_bytes
    cdef public list segments
    cdef public Segment head

@cython.final
cdef class Budget:
    cdef public object limit_bytes
    cdef public int64_t used_bytes

@cython.final
cdef class Log:
    cdef public int64_t segment_bytes, dead_bytes, large_bytes
    cdef public list segments, dead, _free_numbers, _spare
    cdef dict _oversized
    cdef public object on_mapped, on_refused

    cdef bint resize(self, Segment segment, int64_t offset, int64_t end, int64_t growth) except -1

    @cython.locals(dead=int64_t)
    cdef kill(self, Segment segment, int64_t offset, int64_t size)
