cimport cython
from libc.stdint cimport int64_t, uint32_t, uint64_t

from dynacache.core.storage cimport primitives
from dynacache.core.storage.buckets cimport Buckets
from dynacache.core.storage.engine cimport Engine
from dynacache.core.storage.merkle cimport contributions as hashes
from dynacache.core.storage.segments cimport Segment

cdef int64_t HEADER_BYTES, KIND_AT, LOCAL_AT

@cython.final
cdef class BulkLoader:
    cdef Engine engine
    cdef int64_t partition_shift
    cdef object now_ms, uses, general

    @cython.locals(index=Buckets, largest_bytes=int64_t)
    cdef list _apply_others(self, records)

    @cython.locals(offset=int64_t, hashed=int64_t, index=Buckets)
    cdef _append(self, Segment segment, list run)

    @cython.locals(hashed=uint32_t, growth=int64_t, returned=uint64_t)
    cdef _add_to_trees(self, list run)
