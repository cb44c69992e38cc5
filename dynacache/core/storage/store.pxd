cimport cython
from libc.stdint cimport int64_t, uint64_t

from dynacache.core.storage cimport primitives
from dynacache.core.storage.eviction.ghosts cimport Ghosts
from dynacache.core.storage.eviction.policy cimport EvictionPolicy
from dynacache.core.storage.expiry.wheel cimport ExpiryWheel
from dynacache.core.storage.merkle cimport contributions as hashes
from dynacache.core.storage.merkle.index cimport MerkleIndex
from dynacache.core.storage.merkle.trees cimport Trees
from dynacache.core.storage.segments cimport Budget, Log
from dynacache.core.storage.tables cimport Table

cdef int64_t ENTRY_BYTES, GHOST_BYTES, KIND_AT

@cython.final
cdef class Store:
    cdef readonly Budget budget
    cdef readonly Log log
    cdef readonly Table live, tombstones
    cdef readonly ExpiryWheel wheel
    cdef readonly Trees trees
    cdef readonly MerkleIndex index
    cdef readonly dict hidden
    cdef readonly Ghosts ghosts
    cdef readonly object partition_count, random, ceiling, tombstone_queue, census, key_orders, reaper
    cdef readonly object gone_keys, groups, on_change
    cdef public object settings, hooks, now_ms, tombstone_limit_bytes, viewed, forget_views
    cdef object _listeners, _cleaned, _factors, _unchecked_bytes
    cdef EvictionPolicy _sole_policy

    cdef EvictionPolicy policy_of(self, key)

    @cython.locals(growth=int64_t, difference=uint64_t, returned=uint64_t)
    cpdef insert(self, shard, key, record, cause, room, bint buried=*)

    cpdef replace(self, shard, key, old, record, cause, room)
    cpdef drop_live(self, tuple entry, record)
    cdef _clean_for(self, int64_t size)
    cdef _resize(self, key, int64_t growth)
    cdef int64_t _reserved_dead_bytes(self) except -1
    cdef bint _needs_cleaning(self) except -1

    @cython.locals(added=uint64_t, second=uint64_t)
    cpdef finish_eviction(self, list victims)
