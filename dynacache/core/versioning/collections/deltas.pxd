from dynacache.core.versioning.collections.cells cimport digest_of, oldest_of
from dynacache.common.versioning.encoding cimport pack, pack_counts, pack_header

cdef Py_ssize_t ENTRY_BYTES, MANY

cpdef bytes pack_delta(flags, newest, expire_ms, bytes versions, dict members)
