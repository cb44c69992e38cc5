cimport cython
from libc.stdint cimport int64_t, uint64_t

from dynacache.core.storage cimport primitives

cdef int64_t PREFIX_BITS, PREFIX_MASK
cdef object _NONE

@cython.final
cdef class Trees:
    cdef readonly object partition_count, journal, changed, size_bytes, roots, _growth
    cdef readonly list leaves, drops
    cdef public object first_level
    cdef readonly int64_t prefix_shift

    cpdef int64_t prefix(self, int64_t hashed) except -1

    @cython.locals(growth=int64_t, drop=int64_t)
    cpdef int64_t toggle(self, int64_t shard, int64_t prefix, uint64_t difference, bint marked=*) except -1
