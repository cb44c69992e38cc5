cimport cython
from libc.stdint cimport int64_t

from dynacache.core.storage cimport primitives
from dynacache.core.storage.eviction.policy cimport EvictionPolicy
from dynacache.core.storage.segments cimport Queue, Segment

cdef double _PERIOD_SHARE, _SLACK

cdef class S3Fifo(EvictionPolicy):
    cdef readonly object _most_uses, _tables, _probes, _fruitful
    cdef bytes _ranks, _reset
    cdef bint _was_full
    cdef int64_t _patience
    cdef double _period_bytes, _first_small_bytes

    cpdef Queue admit(self, int64_t hashed, int64_t size, bint returned)

    @cython.locals(front=Segment, queue=Queue, closed=Queue, cell=int64_t)
    cpdef tuple victim(self, spared)
