cimport cython
from libc.stdint cimport int64_t

from dynacache.core.storage.store cimport Store
from dynacache.core.storage.tables cimport Table

cdef int64_t GHOST_CONTRIBUTION_AT, GHOST_FINGERPRINT_AT, KIND_AT, LOCAL_AT, MANY
cdef int64_t _PAIR_BYTES

cpdef list fingerprints_of(Store store, keys)

@cython.locals(table=Table)
cpdef inventory_of(Store store, partition, first, count)

@cython.final
cdef class _Page:
    cdef list records, ghosts
    cdef int64_t looks_left, _bytes_left
    cdef object _has_room

    cdef bint add_ghost(self, ghost) except -1

    @cython.locals(size=int64_t)
    cdef bint add_record(self, Table table, tuple entry) except -1

    cdef bint _spend(self, int64_t size_bytes) except -1

@cython.final
cdef class Snapshot:
    cdef Store _store
    cdef object _partition, _settle_range
    cdef list _starts
    cdef public object is_wanted, inventory
    cdef readonly list known

    @cython.locals(page=_Page)
    cpdef tuple page(self, cursor, int64_t limit_bytes, has_room)

    @cython.locals(table=Table)
    cdef _fill(self, _Page page, cursor)

    cdef bint _examine(self, _Page page, number, Table table, item) except -1

    cdef bint _is_in(self, inventory, Table table, tuple item) except -1

    @cython.locals(store=Store, table=Table, found=list)
    cdef list _between(self, first, end, start)
