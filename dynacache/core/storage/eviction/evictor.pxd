cimport cython

from dynacache.core.storage cimport primitives
from dynacache.core.storage.eviction.policy cimport EvictionPolicy
from dynacache.core.storage.store cimport Store

@cython.final
cdef class Evictor:
    cdef public object evicted, expired
    cdef Store _store
    cdef object _purges, _expirer, _invalidation

    @cython.locals(policy=EvictionPolicy, entry=tuple)
    cpdef evict(self, spared, goal_bytes, most_count=*, writer=*, within=*)

    cdef _finish(self, list victims)
    cdef bint _remove_if_dead(self, tuple entry, record) except -1
