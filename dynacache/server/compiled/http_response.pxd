cimport cython

from dynacache.server.compiled.buffers cimport Output

@cython.final
cdef class HttpHit:
    cdef Output _body

    cdef bint write(self, Output response, object shortcut, bytes key, list reply, bytes date) except -1
    cdef int _write_entry(self, bytes key, int flags, bytes payload, dict metadata, bytes version) except -1
