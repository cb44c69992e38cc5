cimport cython
from libc.stdint cimport int64_t, uint32_t, uint64_t

from dynacache.core.storage cimport primitives

cdef int64_t ENTRY_BYTES, HEADER_BYTES, KIND_AT, MAY_BE_OUTLIVED, TAGGED, VALUE
cdef uint64_t _LEAVES_TOMBSTONE, _MASK, _REST_BITS, _REST_MASK

@cython.locals(kind=int64_t, flags=int64_t, count=int64_t)
cpdef uint64_t contribution(record, uint32_t seed) except? 0

cpdef uint64_t fingerprint(key, uint64_t prefix) except? 0
