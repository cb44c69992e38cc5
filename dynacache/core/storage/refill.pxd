cimport cython
from libc.stdint cimport int64_t, uint64_t

from dynacache.core.storage cimport primitives
from dynacache.core.storage.engine cimport Engine
from dynacache.core.storage.eviction.ghosts cimport Ghosts
from dynacache.core.storage.store cimport Store
from dynacache.core.storage.tables cimport Table

cdef int64_t ENTRY_BYTES, GHOST_FINGERPRINT_AT, GHOST_TIME_AT, KIND_AT, VALUE

@cython.final
cdef class Refill:
    cdef readonly Engine _engine
    cdef object _limit_bytes

    @cython.locals(engine=Engine)
    cpdef merge(self, partition, key, record, now_ms, uses=*)

    @cython.locals(engine=Engine, store=Store, number=Py_ssize_t)
    cpdef merge_unknown(self, partition, list records, bytes uses, Py_ssize_t first, bint confirmed, now_ms, announce)

    @cython.locals(ghosts=Ghosts)
    cdef bint _remembers(self, partition, uint64_t fingerprint) except -1

    @cython.locals(engine=Engine, store=Store, table=Ghosts, held=set, left=list)
    cdef list _keep_new_ghosts(self, partition, list ghosts)

    @cython.locals(engine=Engine, store=Store, table=Table, done=int64_t)
    cdef _evict_unlisted_between(self, partition, first, end, watermark, set listed, skipped)
