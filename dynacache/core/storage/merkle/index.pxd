cimport cython
from libc.stdint cimport int64_t, uint32_t, uint64_t

from dynacache.core.storage cimport primitives
from dynacache.core.storage.merkle cimport contributions as hashes
from dynacache.core.storage.merkle.trees cimport Trees
from dynacache.core.storage.segments cimport Budget
from dynacache.core.storage.tables cimport Table

cdef uint64_t _COARSE_SHIFT

@cython.final
cdef class MerkleIndex:
    cdef readonly Trees trees
    cdef readonly Table live
    cdef readonly Budget budget
    cdef readonly dict pending
    cdef public int64_t pending_limit
    cdef public uint32_t hash_seed
    cdef public bint is_awaited

    cpdef int64_t prefix(self, key) except -1
    cpdef uint64_t fingerprint(self, key) except? 0
    cpdef uint64_t contribution(self, key, record) except? 0
    cpdef toggle(self, int64_t shard, key, uint64_t difference, bint marked=*)
    cdef replace(self, shard, key, old, record)
    cpdef settle_key(self, key, record=*)
