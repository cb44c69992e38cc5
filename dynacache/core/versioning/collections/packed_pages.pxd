cimport cython

from dynacache.core.versioning.collections.cells cimport cells_digest, listed, oldest_cell_time
from dynacache.core.versioning.collections.columns cimport column_of, from_fields, index_of, rows_of, spliced, to_fields
from dynacache.common.versioning.encoding cimport pack_raw, part, read_counts, read_header, unpack_raw

cdef Py_ssize_t CELL_BYTES, COLLECTED, ENTRY_BYTES, HEADER_BYTES, MANY, PAGE_BYTES, _COUNTS_BYTES
cdef bytes IN_ORDER
cdef dict _PAGES_BY_TYPE

@cython.final
cdef class MemberTable:
    cdef readonly bytes body, code
    cdef readonly object names, stamps, tails, digest, oldest
    cdef readonly Py_ssize_t count

    cpdef bint are_many(self, Py_ssize_t count) except -1
    @cython.locals(table=MemberTable)
    cpdef changed(self, members, change)
    @cython.locals(start=Py_ssize_t, stop=Py_ssize_t)
    cdef bint _change(self, bytes member, change) except -1
    @cython.locals(start=Py_ssize_t, stop=Py_ssize_t)
    cpdef tuple span(self, bytes member)
    cdef bint _encode(self) except -1

@cython.locals(table=MemberTable)
cdef MemberTable _table(bytes code, names, stamps, tails, Py_ssize_t count, digest, oldest)
cpdef Py_ssize_t members_at(record) except -1
cpdef bint is_packed(record) except -1
cpdef Py_ssize_t packed_limit(code) except -1
cpdef MemberTable open_table(bytes body, Py_ssize_t count, digest, oldest)
