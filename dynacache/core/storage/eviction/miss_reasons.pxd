cimport cython
from libc.stdint cimport uint64_t

from dynacache.core.storage cimport primitives

cdef uint64_t _NEWER_MASK, _PLACE_BITS, _PRINT_MASK, _PRINT_SHIFT

@cython.final
cdef class MissReasons:
    cdef readonly object cells, _cells

    @cython.locals(mask=uint64_t, code=uint64_t, number=uint64_t)
    cpdef add_numbers(self, numbers, reason)
