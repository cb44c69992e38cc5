cimport cython
from libc.stdint cimport int64_t

from dynacache.core.storage cimport primitives

cdef int64_t SLOT_BYTES

@cython.final
cdef class Buckets:
    cdef readonly int64_t span, shift, end, count
    cdef readonly list slots
    cdef readonly dict spilled

    cpdef int64_t number_of(self, int64_t hashed) except -1
    cpdef add(self, int64_t hashed, key, slot)
    cdef remove(self, int64_t hashed, key, slot)
    cdef swap(self, int64_t hashed, key, old, slot)

    @cython.locals(bucket=bytes, at=int64_t)
    cdef _grow(self)
