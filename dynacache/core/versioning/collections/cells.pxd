from dynacache.common.versioning.encoding cimport read_stamp_time

cdef object _digest

cpdef bint is_cell(cell) except -1
cpdef listed(cells)
cpdef cells_digest(member, cells)
cpdef digest_of(members)
cpdef oldest_of(members)
cpdef oldest_cell_time(cells)
