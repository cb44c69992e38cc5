cimport cython

from dynacache.common.versioning.encoding cimport part, read_counts, with_part
from dynacache.core.storage cimport primitives
from dynacache.core.versioning.collections.packed_pages cimport is_packed

cdef Py_ssize_t COLLECTED, ENTRY_BYTES, EXPIRY_END, HEADER_BYTES, _COUNTS_BYTES, _HASH_BYTES
cdef bytes _MARK, _NO_BASE, _NOT_OWN

cpdef bint is_whole(record) except -1
cpdef bytes as_whole(old, bytes record)
cpdef adopted(old, bytes arrived)
cpdef opened(record)
cdef bint _is_intact(bytes record) except -1
cdef bytes _hash_of(bytes text)
cdef bytes _base_of(record)
cdef Py_ssize_t _own_at(record) except -1
cdef bytes _with_local_fields(bytes body, old)
