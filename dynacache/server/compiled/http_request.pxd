cimport cython

from dynacache.server.compiled.buffers cimport Input, Output

@cython.final
cdef class HttpGet:
    cdef bytes key, query, fields
    cdef Output _text
    cdef bint _has_length

    cdef bint parse(self, Input request, frozenset kept_names) except -1
    cdef bint _read_key(self, Input request) except -1
    cdef bint _read_header(self, Input request, frozenset kept_names) except -1
    cdef bint _is_harmless(self, bytes name, bytes value) except -1
