cimport cython
from libc.stdint cimport int64_t

from dynacache.core.storage cimport primitives
from dynacache.core.storage.buckets cimport Buckets
from dynacache.core.storage.expiry.wheel cimport ExpiryWheel
from dynacache.core.storage.segments cimport Log, Queue, Segment

cdef int64_t ATTACHED, ENTRY_BYTES, HEADER_BYTES, SLOT_BYTES, VALUE, _CLOCK_AT, _CLOCK_ENTRY_BYTES, _PAYLOAD_FLAGS
cdef int64_t _GAP_ABOVE_BYTES

@cython.final
cdef class Table:
    cdef readonly Log log
    cdef readonly ExpiryWheel wheel
    cdef readonly list shards
    cdef readonly object partition_count, span, _heap, _heap_keys
    cdef public int64_t count, size_bytes, hashed
    cdef list _segments
    cdef object _key, _found
    cdef Segment _segment
    cdef int64_t _shard, _offset, _size

    cpdef get(self, int64_t shard, key)

    @cython.locals(index=Buckets, segment=Segment)
    cdef int64_t _locate(self, int64_t shard, key, int64_t hashed) except -1

    @cython.locals(index=Buckets)
    cpdef insert(self, int64_t shard, key, record, Queue queue)

    cpdef replace(self, int64_t shard, key, record)

    @cython.locals(segment=Segment, offset=int64_t, size=int64_t)
    cpdef record(self, tuple entry)

    @cython.locals(segment=Segment, offset=int64_t, size=int64_t)
    cpdef abridged(self, tuple entry)

    @cython.locals(index=Buckets, segment=Segment, offset=int64_t, length=int64_t)
    cpdef int64_t drop(self, tuple entry, record) except -1

    @cython.locals(segment=Segment, length=int64_t)
    cpdef move(self, tuple entry, Queue queue)

    @cython.locals(index=Buckets, segment=Segment, offset=int64_t, length=int64_t)
    cdef _rewrite(self, tuple entry, old, record, Queue queue)

    @cython.locals(segment=Segment, offset=int64_t)
    cdef bytes _append(self, int64_t shard, key, int64_t hashed, record, Queue queue)
