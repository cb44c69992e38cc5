cimport cython
from libc.stdint cimport uint8_t, uint32_t, uint64_t

from dynacache.server.compiled.buffers cimport Output, Span
from dynacache.core.storage.primitives cimport digest_bytes, hash_bytes

cdef enum Outcome:
    HIT
    MISSED
    DELETED
    ABSENT  # another replica may have the key

cdef struct Found:
    Outcome outcome
    uint32_t hashed, partition
    uint8_t flags
    Span sent, key  # as the client sent it, and as it is stored
    Span record, value  # in their segment
    Py_ssize_t clock_end  # in the record
    Py_ssize_t reason_at  # where the reply has the reason of a miss, or 0

ctypedef Found* p_Found

cdef inline uint32_t hash_of(Span key) noexcept:
    return hash_bytes(key.data, key.size)

cdef inline uint64_t fingerprint_of(Span text) noexcept:
    return digest_bytes(text.data, text.size, 0)

cdef uint32_t partition_of(Span key, Py_ssize_t start, uint32_t hashed, int shift) noexcept

@cython.final
cdef class KeyLog:
    cdef Found* entries
    cdef Py_ssize_t counted, size, _counted_bytes
    cdef Output _text

    cdef Found* reserve(self) noexcept
    cdef Span join(self, Span head, Span rest) noexcept
    cdef void keep_pending(self) noexcept
    cdef void drop_pending(self) noexcept
    cdef void clear(self) noexcept
